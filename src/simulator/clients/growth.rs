//! Adds partitions while clients write and read.

use ringlog_client::client::{Admin, ClientError};
use ringlog_protocol::types::KafkaErrorCode;

use super::cast::Cast;
use crate::checker::Invariant;
use crate::tally::State;

/// The most partitions of a topic, which keeps the simulation small.
pub(super) const PARTITION_COUNT_MAX: usize = 6;

/// Adds one partition to the named topic. After a failed call, the partition may exist, appear
/// later or never appear.
pub(super) async fn grow(cast: &Cast, admin: &Admin, name: &str) {
    let ledger = &cast.ledger;
    let Some(state) = ledger.name_state(name) else {
        return;
    };
    let growing = {
        let mut topics = ledger.topics.borrow_mut();
        topics.growing(state.topic_id, PARTITION_COUNT_MAX)
    };
    let Some(wanted) = growing else { return };
    let count = wanted as i32;
    let called = admin.create_partitions(&[(name, count)], false).await;
    let result = called.and_then(|mut results| results.remove(0).result);
    cast.note(|| format!("grows {name} to {count} partitions: {result:?}"));
    let code = result.as_ref().err().and_then(ClientError::broker_code);
    let mut topics = ledger.topics.borrow_mut();
    match result {
        Ok(_) => {
            topics.has_partitions(state.topic_id, wanted);
            ledger.reached(State::PartitionsAdded);
        }
        Err(_) if code == Some(KafkaErrorCode::INVALID_PARTITIONS) => {
            if !topics.may_have_grown(name, wanted) {
                ledger.violated(Invariant::Topics.broken(format!(
                    "{name} has {count} partitions, but no client added them"
                )));
            }
            topics.has_partitions(state.topic_id, wanted);
        }
        Err(_) => {
            topics.growth_strayed(name, wanted);
            ledger.reached(State::GrowthUnknown);
        }
    }
}
