//! Packs the topics with small batches onto few shards of their log directory.
//!
//! A request costs a message, a flush and a packet for each follower on every shard that it
//! touches, so a topic is split only if no shard can take all of it.
//!
//! **Invariant:** a folded partition moves again only if that halves its directory's targets.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_protocol::types::{ShardId, TopicId};

use super::{FOLDED_COUNT_GOAL, Load, Move, PERCENT, PartitionLoad, Sample};

/// Folding fills a shard up to this load, which leaves capacity for bursts and failovers.
const TARGET_LOAD: Load = 30 * PERCENT;
/// A busier partition stays at home.
const PARTITION_LOAD_MAX: Load = 10 * PERCENT;

/// A topic folds if its mean batch is smaller. The journal always takes such batches.
const SMALL_BATCH_SIZE: u64 = 8 << 10;
/// It returns home after a sample with this mean batch and this many bytes.
const BULK_BATCH_SIZE_MIN: u64 = 12 << 10;
const BULK_SIZE_MIN: u64 = 4 << 20;

/// The partitions of one topic in one log directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct TopicKey {
    log_dir: u16,
    topic_id: TopicId,
}

impl TopicKey {
    pub(super) fn of(it: &PartitionLoad) -> TopicKey {
        TopicKey {
            log_dir: it.log_dir,
            topic_id: it.partition.topic_id,
        }
    }
}

#[derive(Default)]
struct Topic<'a> {
    batch_count: u64,
    appended_size: u64,
    /// Those that are folded or may be.
    partitions: Vec<&'a PartitionLoad>,
    /// The shards with its folded partitions.
    targets: BTreeSet<ShardId>,
}

impl Topic<'_> {
    fn has_small_batches(&self) -> bool {
        self.appended_size < self.batch_count * SMALL_BATCH_SIZE
    }
}

fn topics<'a>(
    partitions: impl Iterator<Item = &'a PartitionLoad>,
) -> BTreeMap<TopicKey, Topic<'a>> {
    let mut topics = BTreeMap::<_, Topic<'a>>::new();
    for it in partitions {
        let topic = topics.entry(TopicKey::of(it)).or_default();
        topic.batch_count += it.batch_count;
        topic.appended_size += it.appended_size;
        topic.targets.extend(it.is_folded().then_some(it.owner));
        if it.is_folded() || (it.load <= PARTITION_LOAD_MAX && !it.is_catching_up) {
            topic.partitions.push(it);
        }
    }
    topics
}

/// Returns the folded topics whose batches have become large.
pub(super) fn bulk_topics(sample: &Sample) -> BTreeSet<TopicKey> {
    let mut folded = topics(sample.partitions().filter(|it| it.is_folded()));
    folded.retain(|_, it| {
        it.appended_size >= BULK_SIZE_MIN.max(it.batch_count * BULK_BATCH_SIZE_MIN)
    });
    folded.into_keys().collect()
}

/// Returns the moves that this sample is in favour of.
pub(super) fn moves(sample: &Sample) -> Vec<(TopicKey, Move)> {
    let mut by_directory = BTreeMap::<_, Vec<Topic<'_>>>::new();
    for (key, topic) in topics(sample.partitions()) {
        if topic.has_small_batches() || !topic.targets.is_empty() {
            by_directory.entry(key.log_dir).or_default().push(topic);
        }
    }
    by_directory.retain(|_, topics| topics.iter().any(Topic::has_small_batches));
    let mut loads = Vec::from_iter(sample.shard_ids().map(|it| sample.total(it)));
    let mut moves = Vec::new();
    for topics in by_directory.values() {
        if let Some(packed) = fold_directory(topics, &loads) {
            loads = packed.loads;
            moves.extend(packed.moves);
        }
    }
    moves
}

/// Returns `None` if the load needs more than half of the shards that it has in the wide layout.
fn fold_directory(topics: &[Topic<'_>], loads: &[Load]) -> Option<Packing> {
    let partitions = || topics.iter().flat_map(|it| &it.partitions);
    let used = BTreeSet::from_iter(topics.iter().flat_map(|it| it.targets.iter().copied()));
    let working = partitions().filter(|it| it.batch_count > 0 || it.is_folded());
    let homes = BTreeSet::from_iter(working.map(|it| it.home));
    let target_count = used.len().max(homes.len() / 2);
    let mut empty = Packing {
        loads: loads.to_vec(),
        counts: vec![0; loads.len()],
        count_max: FOLDED_COUNT_GOAL.max(partitions().count().div_ceil(target_count.max(1))),
        moves: Vec::new(),
    };
    partitions().for_each(|it| empty.loads[it.owner.index()] -= it.load);
    // Shard 0 has the node's serial work, and lower numbers are on separate physical cores.
    let mut shards = Vec::from_iter(homes.union(&used).copied());
    shards.sort_by_key(|it| {
        let has_other_work = empty.loads[it.index()] > TARGET_LOAD / 2;
        (!used.contains(it), has_other_work, it.0 == 0, it.0)
    });
    let halved = empty.clone().repack(topics, &shards[..used.len() / 2]);
    halved.or_else(|| empty.complete(topics, &used, &shards[..target_count]))
}

/// An assignment of one directory's partitions. The vectors are indexed by shard.
#[derive(Clone)]
struct Packing {
    loads: Vec<Load>,
    counts: Vec<usize>,
    count_max: usize,
    moves: Vec<(TopicKey, Move)>,
}

impl Packing {
    /// Places all partitions.
    fn repack(mut self, topics: &[Topic<'_>], targets: &[ShardId]) -> Option<Packing> {
        for topic in topics {
            self.place_together(&topic.partitions, targets)?;
        }
        Some(self)
    }

    /// Leaves folded partitions on the shards in `used`, and places the others.
    fn complete(
        mut self,
        topics: &[Topic<'_>],
        used: &BTreeSet<ShardId>,
        targets: &[ShardId],
    ) -> Option<Packing> {
        let mut unplaced = Vec::new();
        for topic in topics {
            let is_together = topic
                .partitions
                .windows(2)
                .all(|it| it[0].owner == it[1].owner);
            let mut others = Vec::new();
            for &it in &topic.partitions {
                if topic.targets.contains(&it.owner) || (is_together && used.contains(&it.owner)) {
                    self.place(it, it.owner);
                } else {
                    others.push(it);
                }
            }
            unplaced.push(others);
        }
        for (topic, others) in topics.iter().zip(unplaced).filter(|it| !it.1.is_empty()) {
            let own_first = Vec::from_iter(topic.targets.iter().chain(targets).copied());
            self.place_together(&others, &own_first)?;
        }
        Some(self)
    }

    fn place_together(&mut self, partitions: &[&PartitionLoad], targets: &[ShardId]) -> Option<()> {
        let load = partitions.iter().map(|it| it.load).sum();
        let for_all = self.first_fit(targets, load, partitions.len());
        for it in partitions {
            let target = for_all.or_else(|| self.first_fit(targets, it.load, 1))?;
            self.place(it, target);
        }
        Some(())
    }

    fn first_fit(&self, targets: &[ShardId], load: Load, count: usize) -> Option<ShardId> {
        targets.iter().copied().find(|it| {
            self.loads[it.index()] + load <= TARGET_LOAD
                && self.counts[it.index()] + count <= self.count_max
        })
    }

    fn place(&mut self, partition: &PartitionLoad, target: ShardId) {
        self.loads[target.index()] += partition.load;
        self.counts[target.index()] += 1;
        if target != partition.owner {
            self.moves
                .push((TopicKey::of(partition), partition.move_to(target)));
        }
    }
}
