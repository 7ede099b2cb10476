//! Producer ids in blocks (Kafka's `ProducerIdControlManager`).
//!
//! Kafka begins with 0. After a restore of the metadata log from a backup, that would reassign the
//! IDs of running producers. If two share an ID, the records of one are dropped as duplicates. The
//! logs cannot prevent this, because an assigned ID need not be in any log. So a block is numbered
//! by the current millisecond, and later blocks differ whatever the metadata has lost.

use ringlog_protocol::types::{KafkaErrorCode, Timestamp};
use ringlog_state::metadata::{MetadataRecord, ProducerIdsRecord};

use super::machine::Controller;
use super::request::{ControllerResponse, Decision, ProducerIdBlock};

/// Ids in a block: a shard asks the controller once for this many producers.
pub const PRODUCER_ID_BLOCK_SIZE: i64 = 1000;

impl Controller {
    /// A block is spent when its record is durable, whether the shard uses it or not: an id is
    /// never handed out twice. `now` is the wall clock. If it has gone back, the metadata's next ID
    /// applies.
    pub(super) fn allocate_producer_ids(&self, now: Timestamp) -> Decision {
        let of_now = now.checked_mul(PRODUCER_ID_BLOCK_SIZE).unwrap_or(0);
        let first = self.image.next_producer_id().max(of_now);
        let Some(next_producer_id) = first.checked_add(PRODUCER_ID_BLOCK_SIZE) else {
            let exhausted = Err(KafkaErrorCode::UNKNOWN_SERVER_ERROR);
            return Controller::answer(ControllerResponse::AllocateProducerIds(exhausted));
        };
        let block = ProducerIdBlock {
            first,
            count: PRODUCER_ID_BLOCK_SIZE,
        };
        Decision {
            records: vec![MetadataRecord::ProducerIds(ProducerIdsRecord {
                next_producer_id,
            })],
            reply: ControllerResponse::AllocateProducerIds(Ok(block)),
        }
    }
}
