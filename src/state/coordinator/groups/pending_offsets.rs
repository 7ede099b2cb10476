//! The offsets that open transactions have written for one group.

use std::collections::BTreeMap;

use ringlog_protocol::StrBytes;
use ringlog_protocol::types::ProducerId;

use super::context::own;
use super::limits::{PENDING_OFFSET_SIZE, STRING_SIZE, TOPIC_OFFSETS_SIZE};
use super::offsets::Committed;

#[derive(PartialEq, Eq, Debug)]
struct Pending {
    producer_id: ProducerId,
    committed: Committed,
    /// A later record of the partition is committed, so this one can never take effect.
    is_superseded: bool,
}

/// Each partition has at most one entry per producer, in the order of their records in the log.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct PendingOffsets {
    /// No map or list is empty.
    topics: BTreeMap<StrBytes, BTreeMap<i32, Vec<Pending>>>,
    size: usize,
}

fn pending_size(metadata: &str) -> usize {
    PENDING_OFFSET_SIZE + STRING_SIZE + metadata.len()
}

fn topic_size(topic: &str) -> usize {
    TOPIC_OFFSETS_SIZE + topic.len()
}

impl PendingOffsets {
    /// The estimated memory in bytes. It covers what the offsets take after their commit.
    pub(super) fn size(&self) -> usize {
        self.size
    }

    pub(super) fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    fn entries(&self, topic: &str, partition: i32) -> &[Pending] {
        let partitions = self.topics.get(topic.as_bytes());
        let entries = partitions.and_then(|partitions| partitions.get(&partition));
        entries.map_or(&[], Vec::as_slice)
    }

    pub(super) fn contains(&self, topic: &str, partition: i32) -> bool {
        !self.entries(topic, partition).is_empty()
    }

    /// Returns whether a producer other than this one has a pending offset for the partition.
    pub(super) fn has_other(&self, producer_id: ProducerId, topic: &str, partition: i32) -> bool {
        let mut entries = self.entries(topic, partition).iter();
        entries.any(|entry| entry.producer_id != producer_id)
    }

    /// Returns the partitions with the last pending offset of each.
    pub(super) fn latest(&self) -> impl Iterator<Item = (&StrBytes, i32, &Committed)> {
        self.topics.iter().flat_map(|(topic, partitions)| {
            partitions.iter().filter_map(move |(&partition, entries)| {
                Some((topic, partition, &entries.last()?.committed))
            })
        })
    }

    /// Returns the most bytes that a pending offset with this metadata would add.
    pub(super) fn growth(&self, topic: &str, metadata: &str) -> usize {
        if self.topics.contains_key(topic.as_bytes()) {
            pending_size(metadata)
        } else {
            pending_size(metadata) + topic_size(topic)
        }
    }

    pub(super) fn insert(
        &mut self,
        producer_id: ProducerId,
        topic: &str,
        partition: i32,
        committed: Committed,
    ) {
        self.size += self.growth(topic, &committed.metadata);
        let partitions = match self.topics.get_mut(topic.as_bytes()) {
            Some(partitions) => partitions,
            None => self.topics.entry(own(topic)).or_default(),
        };
        let entries = partitions.entry(partition).or_default();
        for old in entries.extract_if(.., |old| old.producer_id == producer_id) {
            self.size -= pending_size(&old.committed.metadata);
        }
        entries.reserve_exact(1);
        entries.push(Pending {
            producer_id,
            committed,
            is_superseded: false,
        });
    }

    /// Records a plain commit, which wins over the pending offsets before it.
    pub(super) fn supersede(&mut self, topic: &str, partition: i32) {
        let partitions = self.topics.get_mut(topic.as_bytes());
        let entries = partitions.and_then(|partitions| partitions.get_mut(&partition));
        for entry in entries.into_iter().flatten() {
            entry.is_superseded = true;
        }
    }

    /// Drops a partition's pending offsets, and returns whether it had any.
    pub(super) fn remove(&mut self, topic: &str, partition: i32) -> bool {
        let Some(partitions) = self.topics.get_mut(topic.as_bytes()) else {
            return false;
        };
        let Some(entries) = partitions.remove(&partition) else {
            return false;
        };
        for entry in entries {
            self.size -= pending_size(&entry.committed.metadata);
        }
        if partitions.is_empty() {
            self.size -= topic_size(topic);
            self.topics.remove(topic.as_bytes());
        }
        true
    }

    /// Drops a producer's pending offsets, and returns those that take effect.
    pub(super) fn end_transaction(
        &mut self,
        producer_id: ProducerId,
        is_commit: bool,
    ) -> Vec<(StrBytes, i32, Committed)> {
        let (mut effective, size) = (Vec::new(), &mut self.size);
        self.topics.retain(|topic, partitions| {
            partitions.retain(|&partition, entries| {
                let Some(index) = entries.iter().position(|it| it.producer_id == producer_id)
                else {
                    return true;
                };
                let entry = entries.remove(index);
                *size -= pending_size(&entry.committed.metadata);
                if is_commit && !entry.is_superseded {
                    for earlier in &mut entries[..index] {
                        earlier.is_superseded = true;
                    }
                    effective.push((topic.clone(), partition, entry.committed));
                }
                !entries.is_empty()
            });
            if partitions.is_empty() {
                *size -= topic_size(topic);
            }
            !partitions.is_empty()
        });
        effective
    }
}
