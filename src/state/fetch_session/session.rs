//! One session: its partitions, and the state that the client last received for each.

use std::collections::BTreeMap;

use ringlog_protocol::messages::TopicName;
use ringlog_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use ringlog_protocol::types::{Offset, TopicId};
use ringlog_protocol::{StrBytes, from_uuid, to_uuid};

/// A topic as the session's requests name it: by id from Fetch v13 on, by name before.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum SessionTopic {
    Id(TopicId),
    Name(StrBytes),
}

/// A partition within one request or session.
type PartitionKey = (SessionTopic, i32);

/// One partition of a session.
#[derive(Clone, Debug, Default)]
struct CachedPartition {
    /// Its entry in `FetchSession::slots`, if it has been parked.
    slot: Option<u32>,
    /// Lower ranks are read first.
    rank: u64,
    is_listed: bool,
    partition_max_bytes: i32,
    fetch_offset: Offset,
    current_leader_epoch: i32,
    last_fetched_epoch: i32,
    /// The start of a follower's own log.
    follower_start_offset: Offset,
    /// The value last sent to the client; -1 if none was, or after an error.
    high_watermark: Offset,
    log_start_offset: Offset,
}

/// A summary of one partition's response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionSummary {
    pub has_records: bool,
    pub is_error: bool,
    /// The client's log diverges from the leader's, which the response must report.
    pub is_diverging: bool,
    /// -1 with an error.
    pub high_watermark: Offset,
    /// -1 with an error.
    pub log_start_offset: Offset,
}

/// A session. Lives on the shard whose connection used it last.
#[derive(Clone, Debug)]
pub struct FetchSession {
    /// The principal that opened it. No other may use or close it.
    pub(super) owner: String,
    /// The epoch that the next request must have.
    pub(super) epoch: i32,
    /// Whether its requests name topics by id.
    pub(super) uses_topic_ids: bool,
    /// In any order. The other fields hold indexes into it, so that a request searches only once.
    partitions: Vec<(PartitionKey, CachedPartition)>,
    indexes: BTreeMap<PartitionKey, usize>,
    next_rank: u64,
    /// The partitions that are not parked. During a request, they are in its order.
    listed: Vec<usize>,
    /// Those that `watcher` has ever parked, by their slots there.
    slots: BTreeMap<u32, usize>,
    watcher: Option<u64>,
}

impl FetchSession {
    /// Creates a session from a full request and a response for each partition. If a partition is
    /// named twice, its last entry applies.
    pub(super) fn new(
        owner: &str,
        topics: &[FetchTopic],
        uses_topic_ids: bool,
        mut responses: impl Iterator<Item = PartitionSummary>,
    ) -> FetchSession {
        let mut session = FetchSession {
            owner: owner.to_owned(),
            epoch: next_epoch(0),
            uses_topic_ids,
            partitions: Vec::new(),
            indexes: BTreeMap::new(),
            next_rank: 0,
            listed: Vec::new(),
            slots: BTreeMap::new(),
            watcher: None,
        };
        for topic in topics {
            let name = SessionTopic::new(from_uuid(topic.topic_id), &topic.topic);
            for partition in &topic.partitions {
                let cached = session.set(&name, partition);
                if let Some(response) = responses.next() {
                    cached.high_watermark = response.high_watermark;
                    cached.log_start_offset = response.log_start_offset;
                }
            }
        }
        session
    }

    pub fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// Applies a request's added, changed and forgotten partitions.
    pub(super) fn update(&mut self, topics: &[FetchTopic], forgotten: &[ForgottenTopic]) {
        for topic in topics {
            let name = SessionTopic::new(from_uuid(topic.topic_id), &topic.topic);
            for partition in &topic.partitions {
                self.set(&name, partition);
            }
        }
        if forgotten.is_empty() {
            return;
        }
        let listed = self.listed.iter().map(|&it| self.partitions[it].0.clone());
        let listed: Vec<_> = listed.collect();
        for topic in forgotten {
            let name = SessionTopic::new(from_uuid(topic.topic_id), &topic.topic);
            for &partition in &topic.partitions {
                self.remove(&(name.clone(), partition));
            }
        }
        self.listed = listed
            .iter()
            .filter_map(|it| self.indexes.get(it).copied())
            .collect();
        if self.partitions.capacity() > 4 * self.partitions.len() {
            self.partitions.shrink_to_fit();
        }
    }

    /// Moves the last partition into the position of `key`. The caller must correct `listed`.
    fn remove(&mut self, key: &PartitionKey) {
        let Some(index) = self.indexes.remove(key) else {
            return;
        };
        if let Some(slot) = self.partitions.swap_remove(index).1.slot {
            self.slots.remove(&slot);
        }
        if let Some((key, moved)) = self.partitions.get(index) {
            self.indexes.insert(key.clone(), index);
            self.slots.extend(moved.slot.map(|slot| (slot, index)));
        }
    }

    /// Adds or changes a partition, and lists it.
    fn set(&mut self, topic: &SessionTopic, asked: &FetchPartition) -> &mut CachedPartition {
        self.next_rank += 1;
        let entry = self.indexes.entry((topic.clone(), asked.partition));
        let index = *entry.or_insert_with_key(|key| {
            let cached = CachedPartition {
                rank: self.next_rank,
                high_watermark: -1,
                log_start_offset: -1,
                ..CachedPartition::default()
            };
            self.partitions.push((key.clone(), cached));
            self.partitions.len() - 1
        });
        let cached = &mut self.partitions[index].1;
        cached.partition_max_bytes = asked.partition_max_bytes;
        cached.fetch_offset = asked.fetch_offset;
        cached.current_leader_epoch = asked.current_leader_epoch;
        cached.last_fetched_epoch = asked.last_fetched_epoch;
        cached.follower_start_offset = asked.log_start_offset;
        if !std::mem::replace(&mut cached.is_listed, true) {
            self.listed.push(index);
        }
        cached
    }

    /// Lists all partitions, unless `watcher` is the one that has parked them.
    pub(super) fn watch_with(&mut self, watcher: Option<u64>) {
        if std::mem::replace(&mut self.watcher, watcher) != watcher {
            self.slots.clear();
            self.listed = (0..self.partitions.len()).collect();
            for (_, cached) in &mut self.partitions {
                (cached.is_listed, cached.slot) = (true, None);
            }
        }
    }

    /// Lists the partition that is parked in `slot`, and returns whether there is one.
    pub(super) fn unpark(&mut self, slot: u32) -> bool {
        let Some(&index) = self.slots.get(&slot) else {
            return false;
        };
        let was_parked = !std::mem::replace(&mut self.partitions[index].1.is_listed, true);
        self.listed.extend(was_parked.then_some(index));
        was_parked
    }

    /// Returns the listed partitions by rank, as a full request would name them.
    pub(super) fn topics(&mut self) -> Vec<FetchTopic> {
        self.listed
            .sort_unstable_by_key(|&it| self.partitions[it].1.rank);
        let mut topics = Vec::new();
        (0..self.listed.len()).for_each(|index| self.list(index, &mut topics));
        topics
    }

    pub(super) fn list_last(&self, topics: &mut Vec<FetchTopic>) {
        self.list(self.listed.len() - 1, topics);
    }

    /// Appends a listed partition to `topics`, which has those before it.
    fn list(&self, index: usize, topics: &mut Vec<FetchTopic>) {
        let (key, cached) = &self.partitions[self.listed[index]];
        let previous = self.listed[..index]
            .last()
            .map(|&it| &self.partitions[it].0);
        if previous.is_none_or(|(topic, _)| *topic != key.0) {
            topics.push(match &key.0 {
                SessionTopic::Id(id) => FetchTopic::default().with_topic_id(to_uuid(*id)),
                SessionTopic::Name(name) => {
                    FetchTopic::default().with_topic(TopicName(name.clone()))
                }
            });
        }
        let topic = topics.last_mut().expect("one was pushed");
        topic.partitions.push(
            FetchPartition::default()
                .with_partition(key.1)
                .with_partition_max_bytes(cached.partition_max_bytes)
                .with_fetch_offset(cached.fetch_offset)
                .with_current_leader_epoch(cached.current_leader_epoch)
                .with_log_start_offset(cached.follower_start_offset)
                .with_last_fetched_epoch(cached.last_fetched_epoch),
        );
    }

    /// Returns which of the listed partitions the client must see: those with records, an error, or
    /// offsets that it does not know. As Kafka's `CachedPartition.maybeUpdateResponseData`.
    pub(super) fn answer(
        &mut self,
        mut responses: impl Iterator<Item = (PartitionSummary, Option<u32>)>,
    ) -> Vec<bool> {
        let mut selected = Vec::with_capacity(self.listed.len());
        self.listed.retain(|&index| {
            let Some((response, slot)) = responses.next() else {
                return true;
            };
            let cached = &mut self.partitions[index].1;
            let is_news = cached.high_watermark != response.high_watermark
                || cached.log_start_offset != response.log_start_offset;
            selected.push(
                is_news || response.has_records || response.is_error || response.is_diverging,
            );
            cached.log_start_offset = response.log_start_offset;
            // When an error ends, the client must get an update.
            cached.high_watermark = if response.is_error {
                -1
            } else {
                response.high_watermark
            };
            if response.has_records {
                self.next_rank += 1;
                cached.rank = self.next_rank;
            }
            if let Some(slot) = slot {
                let before = cached.slot.replace(slot);
                if before != Some(slot) {
                    if let Some(before) = before {
                        self.slots.remove(&before);
                    }
                    self.slots.insert(slot, index);
                }
                cached.is_listed = false;
            }
            cached.is_listed
        });
        selected
    }
}

/// From the largest epoch to 1: 0 opens a session. As Kafka's `FetchMetadata.nextEpoch`.
pub(super) fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

impl SessionTopic {
    /// Copies the name, because the request's own bytes would pin its whole frame.
    fn new(id: TopicId, name: &str) -> SessionTopic {
        match id {
            TopicId::ZERO => SessionTopic::Name(StrBytes::from_string(name.to_owned())),
            id => SessionTopic::Id(id),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: PartitionSummary = PartitionSummary {
        has_records: false,
        is_error: false,
        is_diverging: false,
        high_watermark: 0,
        log_start_offset: 0,
    };

    #[test]
    fn forgetting_a_partition_keeps_the_offsets_and_slots_of_the_others() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut session = FetchSession::new("", &[], false, std::iter::empty());
        // The fetch offset of each partition, and whether it is listed. Its number is its slot.
        let mut model = BTreeMap::<i32, (Offset, bool)>::new();
        for offset in 0..2000 {
            let [changed, forgotten, woken] = [(); 3].map(|()| random.i32(0..12));
            let asked = FetchPartition::default()
                .with_partition(changed)
                .with_fetch_offset(offset);
            session.update(
                &[FetchTopic::default().with_partitions(vec![asked])],
                &[ForgottenTopic::default().with_partitions(vec![forgotten])],
            );
            model.insert(changed, (offset, true));
            model.remove(&forgotten);
            let was_listed = model
                .get_mut(&woken)
                .map(|it| std::mem::replace(&mut it.1, true));
            assert_eq!(session.unpark(woken as u32), was_listed == Some(false));
            let listed = session.topics().into_iter().flat_map(|it| it.partitions);
            let mut listed: Vec<_> = listed.map(|it| (it.partition, it.fetch_offset)).collect();
            let expected = model.iter().filter(|it| it.1.1).map(|it| (*it.0, it.1.0));
            let expected: Vec<_> = expected.collect();
            session.answer(listed.iter().map(|&(partition, offset)| {
                let is_parked = random.bool();
                model.insert(partition, (offset, !is_parked));
                (IDLE, is_parked.then_some(partition as u32))
            }));
            listed.sort_unstable();
            assert_eq!((listed, session.partition_count()), (expected, model.len()));
        }
    }
}
