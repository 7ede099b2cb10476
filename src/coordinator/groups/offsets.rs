//! The committed offsets of one group.

use std::collections::BTreeMap;

use super::context::{Context, own};
use super::limits::{OFFSET_SIZE, STRING_SIZE, TOPIC_OFFSETS_SIZE};
use super::records::Subject;
use crate::protocol::StrBytes;
use crate::types::{LeaderEpoch, Offset, Timestamp, TopicId};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Committed {
    pub(super) offset: Offset,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) metadata: StrBytes,
    pub(super) commit_timestamp: Timestamp,
    /// -1, unless OffsetCommit v2-4 gave a retention time.
    pub(super) expire_timestamp: Timestamp,
    /// Tells a topic from a later one of the same name. Zero in older records.
    pub(super) topic_id: TopicId,
}

pub(super) type TopicOffsets = BTreeMap<i32, Committed>;

#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct Offsets {
    /// No topic's map is empty.
    topics: BTreeMap<StrBytes, TopicOffsets>,
    size: usize,
}

fn offset_size(metadata: &str) -> usize {
    match metadata.len() {
        0 => OFFSET_SIZE,
        size => OFFSET_SIZE + STRING_SIZE + size,
    }
}

fn topic_size(topic: &str) -> usize {
    TOPIC_OFFSETS_SIZE + topic.len()
}

impl Offsets {
    /// The estimated memory in bytes.
    pub(super) fn size(&self) -> usize {
        self.size
    }

    pub(super) fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = (&StrBytes, &TopicOffsets)> {
        self.topics.iter()
    }

    pub(super) fn get(&self, topic: &str, partition: i32) -> Option<&Committed> {
        self.topics.get(topic.as_bytes())?.get(&partition)
    }

    /// Returns the bytes that committing an offset with this metadata would add.
    pub(super) fn growth(&self, topic: &str, partition: i32, metadata: &str) -> usize {
        let Some(offsets) = self.topics.get(topic.as_bytes()) else {
            return topic_size(topic) + offset_size(metadata);
        };
        let before = offsets
            .get(&partition)
            .map(|old| offset_size(&old.metadata));
        offset_size(metadata).saturating_sub(before.unwrap_or(0))
    }

    pub(super) fn insert(&mut self, topic: &str, partition: i32, committed: Committed) {
        self.size += offset_size(&committed.metadata);
        let Some(offsets) = self.topics.get_mut(topic.as_bytes()) else {
            self.size += topic_size(topic);
            self.topics
                .insert(own(topic), [(partition, committed)].into());
            return;
        };
        if let Some(old) = offsets.insert(partition, committed) {
            self.size -= offset_size(&old.metadata);
        }
    }

    /// Returns whether there was such an offset.
    pub(super) fn remove(&mut self, topic: &str, partition: i32) -> bool {
        let Some(offsets) = self.topics.get_mut(topic.as_bytes()) else {
            return false;
        };
        let Some(old) = offsets.remove(&partition) else {
            return false;
        };
        self.size -= offset_size(&old.metadata);
        if offsets.is_empty() {
            self.size -= topic_size(topic);
            self.topics.remove(topic.as_bytes());
        }
        true
    }

    /// Deletes an offset and writes its tombstone.
    pub(super) fn delete(&mut self, context: &mut Context<'_>, topic: &str, partition: i32) {
        if self.remove(topic, partition) {
            let tombstone = Subject::Offset(topic, partition).tombstone(context.group_id);
            context.output.write(tombstone);
            context.output.allow_split();
        }
    }

    /// Deletes offsets by topic. `rule` returns the test for a topic's offsets, or `None` to keep
    /// them all.
    pub(super) fn delete_where<Test: Fn(&Committed) -> bool>(
        &mut self,
        context: &mut Context<'_>,
        rule: impl Fn(&str) -> Option<Test>,
    ) {
        let mut deleted = Vec::new();
        for (topic, offsets) in &self.topics {
            if let Some(test) = rule(topic) {
                let matching = offsets.iter().filter(|(_, committed)| test(committed));
                deleted.extend(matching.map(|(&partition, _)| (topic.clone(), partition)));
            }
        }
        for (topic, partition) in deleted {
            self.delete(context, &topic, partition);
        }
    }
}
