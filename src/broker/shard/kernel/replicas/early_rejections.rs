//! Remembers the batches that a node has rejected before their partition's leader saw them: they
//! were too large or corrupt, or the partition did not exist yet, was closed or led elsewhere.
//!
//! If such a batch was its producer's first, the leader must not accept the following ones, for the
//! reason in [`super::rejected_producers`]. Any shard can reject a batch, so all share this state.
//!
//! # Non-obvious
//! - A rejection is recorded before the connection's next batch goes to its owner, or on that
//!   owner, so the owner always finds it.
//! - The rejecting shard may not know whether the partition has the producer. The leader decides.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringlog_protocol::batch::{BatchHeader, Producer};
use ringlog_protocol::types::{
    KafkaErrorCode, Monotonic, PartitionIndex, TopicId, TopicIdPartition,
};

use super::rejected_producers::comes_after;
use crate::shard::kernel::core::{Core, Shard};

/// A node remembers at most the product of these. A full bucket forgets its oldest batch.
const BUCKET_COUNT: usize = 64;
const BUCKET_SIZE_MAX: usize = 256;

/// Twice the default `request.timeout.ms`, after which a client no longer waits for the batches
/// that it had in flight. It then sends the rejected batch first.
const RETENTION: Duration = Duration::from_secs(60);

/// The topic of a rejected batch. Before Produce v13, an unknown topic has only a name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Topic {
    Id(TopicId),
    NameChecksum(u32),
}

impl Topic {
    fn named(name: &str) -> Topic {
        Topic::NameChecksum(crc32c::crc32c(name.as_bytes()))
    }
}

struct Rejected {
    topic: Topic,
    partition: PartitionIndex,
    producer: Producer,
    expires_at: Monotonic,
}

impl Rejected {
    fn is_from(&self, producer: &Producer, partition: PartitionIndex) -> bool {
        self.producer.id == producer.id && self.partition == partition
    }
}

#[derive(Default)]
struct Bucket {
    /// Lets nearly all appends skip the lock.
    is_used: AtomicBool,
    batches: Mutex<VecDeque<Rejected>>,
}

impl Bucket {
    fn unexpired(&self, now: Monotonic) -> MutexGuard<'_, VecDeque<Rejected>> {
        let mut batches = self.batches.lock().unwrap_or_else(PoisonError::into_inner);
        batches.retain(|it| it.expires_at > now);
        batches
    }
}

/// The earliest rejected batch of each producer and partition. All shards of a node share it.
#[derive(Clone)]
pub(in crate::shard) struct EarlyRejections(Arc<[Bucket; BUCKET_COUNT]>);

impl Default for EarlyRejections {
    fn default() -> EarlyRejections {
        EarlyRejections(Arc::new(std::array::from_fn(|_| Bucket::default())))
    }
}

impl EarlyRejections {
    fn bucket(&self, producer: &Producer, partition: PartitionIndex) -> &Bucket {
        let sum = (producer.id as usize).wrapping_add(partition as usize);
        &self.0[sum % BUCKET_COUNT]
    }

    fn add(&self, now: Monotonic, topic: Topic, partition: PartitionIndex, producer: Producer) {
        let bucket = self.bucket(&producer, partition);
        let mut batches = bucket.unexpired(now);
        let is_same = |it: &Rejected| it.is_from(&producer, partition) && it.topic == topic;
        if let Some(index) = batches.iter().position(is_same) {
            if comes_after(&batches[index].producer, &producer) {
                return;
            }
            batches.remove(index);
        } else if batches.len() == BUCKET_SIZE_MAX {
            batches.pop_front();
        }
        batches.push_back(Rejected {
            topic,
            partition,
            producer,
            expires_at: now + RETENTION,
        });
        bucket.is_used.store(true, Ordering::Release);
    }

    /// Returns whether [`EarlyRejections::has_gap`] needs to be asked.
    #[inline]
    pub(super) fn may_have(&self, producer: &Producer, partition: PartitionIndex) -> bool {
        let bucket = self.bucket(producer, partition);
        bucket.is_used.load(Ordering::Acquire)
    }

    /// Returns whether a batch follows a rejected first batch of its producer. Otherwise the leader
    /// has taken over, and the rejection is forgotten.
    #[cold]
    pub(super) fn has_gap(
        &self,
        now: Monotonic,
        partition: TopicIdPartition,
        topic_name: &str,
        producer: &Producer,
        is_known: bool,
    ) -> bool {
        let topics = [Topic::Id(partition.topic_id), Topic::named(topic_name)];
        let is_same =
            |it: &Rejected| it.is_from(producer, partition.partition) && topics.contains(&it.topic);
        let bucket = self.bucket(producer, partition.partition);
        let mut batches = bucket.unexpired(now);
        let is_earlier = |it: &Rejected| is_same(it) && comes_after(&it.producer, producer);
        if !is_known && batches.iter().any(is_earlier) {
            return true;
        }
        batches.retain(|it| !is_same(it));
        bucket.is_used.store(!batches.is_empty(), Ordering::Release);
        false
    }
}

/// Returns whether clients send a batch's records again with the same sequence numbers. After any
/// other error they are lost, and the following batches need not wait.
fn is_sent_again(header: &BatchHeader, error: KafkaErrorCode) -> bool {
    let is_split = error == KafkaErrorCode::MESSAGE_TOO_LARGE && header.last_offset_delta > 0;
    error.is_retriable() || is_split
}

impl Core {
    /// Remembers a batch that is rejected because its partition's leader is not, or will not stay,
    /// open on this shard.
    #[cold]
    pub(super) fn add_early_rejection(&self, partition: TopicIdPartition, header: &BatchHeader) {
        let Some(producer) = header.producer() else {
            return;
        };
        let replica = self.replica(&partition);
        if replica.is_none_or(|it| it.log().state().producers.get(producer.id).is_none()) {
            let now = self.reactor.now();
            let topic = Topic::Id(partition.topic_id);
            let rejections = &self.replicas.early_rejections;
            rejections.add(now, topic, partition.partition, producer);
        }
    }
}

impl Shard {
    /// Remembers a batch that the connection's shard has rejected. `topic_name` applies if the
    /// topic's ID is [`TopicId::ZERO`].
    #[cold]
    pub(crate) fn add_rejected_batch(
        &self,
        partition: TopicIdPartition,
        topic_name: &str,
        records: &[u8],
        error: KafkaErrorCode,
    ) {
        let header = BatchHeader::parse(records).ok();
        let header = header.filter(|it| is_sent_again(it, error));
        let Some(producer) = header.and_then(|it| it.producer()) else {
            return;
        };
        let topic = if partition.topic_id == TopicId::ZERO {
            Topic::named(topic_name)
        } else {
            Topic::Id(partition.topic_id)
        };
        let rejections = &self.core.replicas.early_rejections;
        rejections.add(
            self.core.reactor.now(),
            topic,
            partition.partition,
            producer,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Monotonic = Monotonic(1);
    const PARTITION: TopicIdPartition = TopicIdPartition {
        topic_id: TopicId([1; 16]),
        partition: 0,
    };

    fn batch(id: i64, base_sequence: i32) -> Producer {
        Producer {
            id,
            epoch: 0,
            base_sequence,
        }
    }

    fn rejected(batches: impl IntoIterator<Item = Producer>) -> EarlyRejections {
        let rejections = EarlyRejections::default();
        for producer in batches {
            rejections.add(NOW, Topic::Id(PARTITION.topic_id), 0, producer);
        }
        rejections
    }

    fn has_gap(rejections: &EarlyRejections, producer: Producer) -> bool {
        rejections.may_have(&producer, 0)
            && rejections.has_gap(NOW, PARTITION, "t", &producer, false)
    }

    #[test]
    fn later_batches_wait_for_the_earliest_rejected_one() {
        let rejections = rejected([batch(7, 0), batch(7, 5)]);
        assert!(has_gap(&rejections, batch(7, 5)));
        assert!(!has_gap(&rejections, batch(7 + BUCKET_COUNT as i64, 5)));
        assert!(!has_gap(&rejections, batch(7, 0)));
        assert!(!rejections.may_have(&batch(7, 5), 0));
    }

    #[test]
    fn a_known_producer_a_new_epoch_and_time_end_the_wait() {
        let next = batch(7, 5);
        for (now, producer, is_known) in [
            (NOW, next, true),
            (NOW, Producer { epoch: 1, ..next }, false),
            (NOW + RETENTION, next, false),
        ] {
            let rejections = rejected([batch(7, 0)]);
            assert!(!rejections.has_gap(now, PARTITION, "t", &producer, is_known));
            assert!(!rejections.may_have(&next, 0));
        }
    }

    #[test]
    fn a_full_bucket_forgets_its_oldest_batch() {
        let ids = (0..=BUCKET_SIZE_MAX as i64).map(|it| it * BUCKET_COUNT as i64);
        let rejections = rejected(ids.map(|id| batch(id, 0)));
        assert!(!has_gap(&rejections, batch(0, 5)));
        assert!(has_gap(&rejections, batch(BUCKET_COUNT as i64, 5)));
    }
}
