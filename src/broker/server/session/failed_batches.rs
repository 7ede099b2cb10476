//! Gives a retriable error to the batches that were in flight when an earlier batch got one.
//!
//! Kafka responds to them with OUT_OF_ORDER_SEQUENCE_NUMBER. librdkafka then bumps its epoch, and
//! sends the unacknowledged batches of all its partitions again with new sequences. Those that were
//! already stored, such as before a leader's crash, become duplicates.
//!
//! # Non-obvious
//! - A batch that is sent again without its predecessor does get that error. The producer has then
//!   given up on the predecessor, and needs a new epoch.
//! - Successes are not recorded, so an entry can be stale. That costs at most one retry.

use std::collections::VecDeque;

use ringlog_protocol::types::{KafkaErrorCode, TopicIdPartition};

use crate::shard::{ProduceResult, Sequences};

/// Beyond it the oldest partition is forgotten. An idempotent producer has at most five requests in
/// flight, and one of librdkafka has a single partition.
const PARTITIONS_MAX: usize = 256;

const MESSAGE: &str = "The producer's previous batch has failed; retry both in order.";

/// A connection's partitions whose last failure was retriable, oldest first, each with the sequence
/// that follows the failed batch.
#[derive(Default)]
pub(in crate::server) struct FailedBatches(VecDeque<(TopicIdPartition, i32)>);

impl FailedBatches {
    /// Records a failure, and makes it retriable if it only results from the previous one. Call it
    /// in the order of the connection's requests.
    pub(in crate::server) fn review(
        &mut self,
        partition: TopicIdPartition,
        sequences: Sequences,
        result: &mut ProduceResult,
    ) {
        let index = self.0.iter().position(|it| it.0 == partition);
        let previous = index.and_then(|index| self.0.remove(index));
        let is_successor = previous.is_some_and(|(_, next)| next == sequences.first);
        if is_successor && result.error == KafkaErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER {
            // Clients take this error to mean that nothing was stored, and keep their metadata.
            let error = KafkaErrorCode::NOT_ENOUGH_REPLICAS;
            *result = ProduceResult::failed(error, Some(MESSAGE.to_owned()));
        }
        if result.error.is_retriable() {
            if self.0.len() == PARTITIONS_MAX {
                self.0.pop_front();
            }
            let next = sequences.last.wrapping_add(1) & i32::MAX;
            self.0.push_back((partition, next));
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlog_protocol::types::TopicId;

    use super::*;

    const GAP: KafkaErrorCode = KafkaErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;
    const RETRY: KafkaErrorCode = KafkaErrorCode::NOT_ENOUGH_REPLICAS;
    const MOVED: KafkaErrorCode = KafkaErrorCode::NOT_LEADER_OR_FOLLOWER;
    const FENCED: KafkaErrorCode = KafkaErrorCode::INVALID_PRODUCER_EPOCH;

    /// Returns the error of the response to a batch of one record.
    fn review(
        batches: &mut FailedBatches,
        partition: i32,
        sequence: i32,
        error: KafkaErrorCode,
    ) -> KafkaErrorCode {
        let partition = TopicIdPartition {
            topic_id: TopicId([1; 16]),
            partition,
        };
        let sequences = Sequences {
            first: sequence,
            last: sequence,
        };
        let mut result = ProduceResult::failed(error, None);
        batches.review(partition, sequences, &mut result);
        result.error
    }

    #[test]
    fn only_the_direct_successor_of_a_retriable_failure_is_retried() {
        for (case, earlier, partition, sequence, error, expected) in [
            ("successor", (7, MOVED), 0, 8, GAP, RETRY),
            ("wrapped sequence", (i32::MAX, MOVED), 0, 0, GAP, RETRY),
            ("the same batch", (7, MOVED), 0, 7, GAP, GAP),
            ("another gap", (7, MOVED), 0, 9, GAP, GAP),
            ("another partition", (7, MOVED), 1, 8, GAP, GAP),
            ("another error", (7, MOVED), 0, 8, FENCED, FENCED),
            ("after a real gap", (7, GAP), 0, 8, GAP, GAP),
            ("after a permanent error", (7, FENCED), 0, 8, GAP, GAP),
        ] {
            let batches = &mut FailedBatches::default();
            assert_eq!(review(batches, 0, earlier.0, earlier.1), earlier.1);
            let found = review(batches, partition, sequence, error);
            assert_eq!(found, expected, "{case}");
        }
    }

    #[test]
    fn the_oldest_partition_is_forgotten_at_the_limit() {
        let batches = &mut FailedBatches::default();
        for partition in 0..=PARTITIONS_MAX as i32 {
            review(batches, partition, 0, MOVED);
        }
        assert_eq!(review(batches, 0, 1, GAP), GAP);
        assert_eq!(review(batches, 1, 1, GAP), RETRY);
    }
}
