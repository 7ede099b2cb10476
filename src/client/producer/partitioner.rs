//! Which partition a record goes to.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_protocol::types::PartitionIndex;

use super::producer_handle::ProducerRecord;
use crate::cluster_view::TopicView;

/// From this many partitions on, sampling is cheaper than weighing all of them.
pub(super) const SAMPLED_PARTITION_COUNT_MIN: usize = 64;
const SAMPLE_COUNT_MAX: usize = 16;

/// Chooses the partition of each record that names none. Closures implement it too.
pub trait Partitioner {
    /// Returns the partition, or `None` to use the built-in partitioner. Runs once for each record
    /// on the producer's shard, and must not block. `topic` has at least one partition. A partition
    /// that it does not have fails the `send`.
    fn partition(&self, topic: &TopicView, record: &ProducerRecord<'_>) -> Option<PartitionIndex>;
}

impl<F: Fn(&TopicView, &ProducerRecord<'_>) -> Option<PartitionIndex>> Partitioner for F {
    fn partition(&self, topic: &TopicView, record: &ProducerRecord<'_>) -> Option<PartitionIndex> {
        self(topic, record)
    }
}

/// Sends a topic's consecutive records to consecutive partitions, regardless of their keys. Skips
/// partitions without a leader, like Kafka's `RoundRobinPartitioner`.
#[derive(Debug, Default)]
pub struct RoundRobinPartitioner {
    next: RefCell<BTreeMap<Arc<str>, usize>>,
}

impl Partitioner for RoundRobinPartitioner {
    fn partition(&self, topic: &TopicView, _: &ProducerRecord<'_>) -> Option<PartitionIndex> {
        let mut by_topic = self.next.borrow_mut();
        let next = by_topic.entry(Arc::clone(&topic.name)).or_default();
        let count = topic.partitions.len();
        let first = next.checked_rem(count)?;
        let mut candidates = (first..count).chain(0..first);
        let available = candidates.find(|&index| topic.partitions[index].leader.is_some());
        let chosen = available.unwrap_or(first);
        *next = chosen + 1;
        Some(chosen as PartitionIndex)
    }
}

/// Kafka's 32-bit murmur2 (`Utils.murmur2`), with its seed.
pub fn murmur2(data: &[u8]) -> i32 {
    const SEED: u32 = 0x9747_b28c;
    const MULTIPLIER: u32 = 0x5bd1_e995;
    const SHIFT: u32 = 24;
    let mut hash = SEED ^ data.len() as u32;
    let (words, tail) = data.as_chunks();
    for &word in words {
        let mut mixed = u32::from_le_bytes(word).wrapping_mul(MULTIPLIER);
        mixed ^= mixed >> SHIFT;
        hash = hash.wrapping_mul(MULTIPLIER) ^ mixed.wrapping_mul(MULTIPLIER);
    }
    if !tail.is_empty() {
        for (index, &byte) in tail.iter().enumerate() {
            hash ^= u32::from(byte) << (8 * index);
        }
        hash = hash.wrapping_mul(MULTIPLIER);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(MULTIPLIER);
    (hash ^ (hash >> 15)) as i32
}

/// The partition of a key, as Kafka's default partitioner has it:
/// `toPositive(murmur2(key)) % partition_count`. `partition_count` must be above 0.
pub fn partition_for_key(key: &[u8], partition_count: usize) -> PartitionIndex {
    let positive = (murmur2(key) & i32::MAX) as usize;
    (positive % partition_count) as PartitionIndex
}

/// Chooses partitions for records without a key. It stays with one for about `batch.size` bytes,
/// then picks a random one, preferring shorter queues (KIP-794).
#[derive(Debug)]
pub(super) struct StickyPartitioner {
    batch_size: usize,
    current: Option<PartitionIndex>,
    /// Bytes since the last switch.
    bytes: usize,
}

impl StickyPartitioner {
    pub(super) fn new(batch_size: usize) -> StickyPartitioner {
        StickyPartitioner {
            batch_size,
            current: None,
            bytes: 0,
        }
    }

    /// The partition to stay with, unless it is time to switch. `is_full`: the record would not fit
    /// into the batch that is open there, or none is open.
    pub(super) fn current(
        &self,
        size: usize,
        is_full: impl Fn(PartitionIndex) -> bool,
    ) -> Option<PartitionIndex> {
        let current = self.current?;
        let bytes = self.bytes + size;
        // Fill the open batch even if that exceeds the batch size, up to twice that size.
        let is_due = bytes > self.batch_size && is_full(current);
        (!is_due && bytes <= 2 * self.batch_size).then_some(current)
    }

    /// Switches to a new partition. `queued(index)` returns the batches that wait for a partition,
    /// or 0 for all to ignore queue lengths. It returns `None` for a partition without a leader,
    /// which is avoided while others have one.
    pub(super) fn switch(
        &mut self,
        random: u64,
        partition_count: usize,
        queued: impl Fn(usize) -> Option<usize>,
    ) -> PartitionIndex {
        let longest = (0..partition_count).filter_map(&queued).max();
        let weight = |index| match (longest, queued(index)) {
            (Some(longest), Some(count)) => longest - count + 1,
            (Some(_), None) => 0,
            (None, _) => 1,
        };
        let total: usize = (0..partition_count).map(weight).sum();
        let mut ticket = (random % total as u64) as usize;
        let mut chosen = 0;
        for index in 0..partition_count {
            chosen = index;
            match ticket.checked_sub(weight(index)) {
                Some(rest) => ticket = rest,
                None => break,
            }
        }
        self.bytes = 0;
        self.current = Some(chosen as PartitionIndex);
        chosen as PartitionIndex
    }

    /// Switches with the probabilities of [`StickyPartitioner::switch`], by rejection sampling.
    /// `longest` is the largest result of `queued`. Returns `None` if every sample was rejected.
    pub(super) fn switch_by_sampling(
        &mut self,
        mut random: impl FnMut() -> u64,
        partition_count: usize,
        longest: usize,
        queued: impl Fn(usize) -> Option<usize>,
    ) -> Option<PartitionIndex> {
        let mut below = |limit: usize| (random() % limit as u64) as usize;
        for _ in 0..SAMPLE_COUNT_MAX {
            let index = below(partition_count);
            if queued(index).is_some_and(|count| below(longest + 1) >= count) {
                (self.bytes, self.current) = (0, Some(index as PartitionIndex));
                return self.current;
            }
        }
        None
    }

    /// Counts a record that was appended to the current partition.
    pub(super) fn count(&mut self, size: usize) {
        self.bytes += size;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how often each partition is chosen if every random value occurs once.
    fn chosen(queued: &[Option<usize>]) -> Vec<usize> {
        let mut partitioner = StickyPartitioner::new(100);
        let mut counts = vec![0; queued.len()];
        // A multiple of every sum of weights below.
        for random in 0..60 {
            let index = partitioner.switch(random, queued.len(), |index| queued[index]);
            counts[index as usize] += 1;
        }
        counts
    }

    #[test]
    fn the_less_is_queued_the_likelier() {
        assert_eq!(chosen(&[Some(0), Some(0), Some(0)]), [20, 20, 20]);
        assert_eq!(chosen(&[Some(3), Some(0)]), [12, 48]);
        assert_eq!(chosen(&[Some(2), Some(1), Some(0)]), [10, 20, 30]);
        // A partition without a leader is chosen only if none has one.
        assert_eq!(chosen(&[None, Some(5), None]), [0, 60, 0]);
        assert_eq!(chosen(&[None, None]), [30, 30]);
    }

    #[test]
    fn sampling_has_the_same_probabilities() {
        let queued = [Some(2), None, Some(1), Some(0)];
        let (mut partitioner, mut counts) = (StickyPartitioner::new(100), [0_usize; 4]);
        // Each pair of a partition and a threshold is drawn once. Later draws hit partition 1.
        for ticket in 0..12_u64 {
            let mut draws = [ticket / 3, ticket % 3].into_iter();
            let random = || draws.next().filter(|_| ticket / 3 != 1).unwrap_or(1);
            if let Some(index) = partitioner.switch_by_sampling(random, 4, 2, |it| queued[it]) {
                counts[index as usize] += 10;
            }
        }
        assert_eq!(chosen(&queued), counts);
    }

    #[test]
    fn a_partition_is_kept_for_about_a_batch() {
        let mut partitioner = StickyPartitioner::new(100);
        let never = |_| false;
        let always = |_| true;
        assert_eq!(partitioner.current(10, never), None);
        assert_eq!(partitioner.switch(0, 1, |_| Some(0)), 0);
        partitioner.count(95);
        assert_eq!(partitioner.current(5, always), Some(0));
        assert_eq!(partitioner.current(6, always), None);
        // A batch that has space gets some more, up to twice the size.
        assert_eq!(partitioner.current(105, never), Some(0));
        assert_eq!(partitioner.current(106, never), None);
    }

    #[test]
    fn murmur2_is_kafkas() {
        // Vectors of org.apache.kafka.common.utils.UtilsTest.
        let cases: [(&[u8], i32); 6] = [
            (b"21", -973_932_308),
            (b"foobar", -790_332_482),
            (b"a-little-bit-long-string", -985_981_536),
            (b"a-little-bit-longer-string", -1_486_304_829),
            (
                b"lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8",
                -58_897_971,
            ),
            (b"abc", 479_470_107),
        ];
        for (key, hash) in cases {
            assert_eq!(murmur2(key), hash, "{}", String::from_utf8_lossy(key));
        }
        // The sign bit is dropped, not negated: -973932308 & 0x7fffffff.
        assert_eq!(
            partition_for_key(b"21", 100),
            (-973_932_308i32 & i32::MAX) % 100
        );
        assert_eq!(partition_for_key(b"abc", 7), 479_470_107 % 7);
    }
}
