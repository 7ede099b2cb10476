//! Producer ids in blocks (Kafka's `ProducerIdControlManager`).
//!
//! Kafka begins with 0. Whoever restores the metadata log from an older copy would have the ids
//! given out again that were since, to producers that still run: one of two that share an id has
//! its records taken for repeated ones, and nobody stores them. No log needs to know of an id that
//! was given out. So a block has the number of its millisecond: what is given out later has another
//! one, whatever the metadata have forgotten.

use ringlog_base::types::{KafkaErrorCode, Timestamp};
use ringlog_machines::metadata::{MetadataRecord, ProducerIdsRecord};

use super::machine::Controller;
use super::request::{BaseDecision, ControllerResponse, ProducerIdBlock};

/// Ids in a block: a shard asks the controller once for so many producers.
pub const PRODUCER_ID_BLOCK_SIZE: i64 = 1000;

impl Controller {
    /// A block is spent when its record is durable, whether the shard uses it or not: an id is
    /// never handed out twice. `now` is the wall clock: where it has gone back, the metadata know.
    pub(super) fn allocate_producer_ids(&self, now: Timestamp) -> BaseDecision {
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
        BaseDecision {
            records: vec![MetadataRecord::ProducerIds(ProducerIdsRecord {
                next_producer_id,
            })],
            reply: ControllerResponse::AllocateProducerIds(Ok(block)),
        }
    }
}
