//! Tracks topics by name and ID. A created topic exists with all its partitions until a client
//! deletes it, and a deleted one never returns with the same ID.

use std::collections::BTreeMap;

use ringlog_protocol::types::{Offset, PartitionIndex, TopicId};

use super::invariant::{Invariant, Violation};
use super::partition::{PartitionChecker, Survives};
use super::records::{Guarantee, Record};

/// A topic's state, as far as clients know.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Lifecycle {
    Alive,
    /// A deletion was sent and has no response yet.
    Deleting,
    Deleted,
}

/// One topic under one id.
#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) lifecycle: Lifecycle,
    /// The topic is certainly power-safe: no change of its mode is or may be pending.
    pub(crate) is_power_safe: bool,
    /// Incremented when the mode changes, so that earlier requests are not judged by the new one.
    pub(crate) class_changes: u64,
    /// The topic's certain partitions, followed by those that it may have.
    pub(crate) partitions: Vec<PartitionChecker>,
    /// The number of partitions that a client has seen confirmed.
    pub(crate) partition_count: usize,
}

/// The state of one topic name.
#[derive(Clone, Debug, Default)]
struct Name {
    current: Option<TopicId>,
    /// Goes up with each creation and deletion.
    generation: u64,
    /// A creation was sent and has no response, so the topic may appear.
    may_appear: bool,
    /// A deletion of the records before this offset has an unknown outcome, and may still be
    /// applied to whichever topic then has the name.
    stray_deletion: Offset,
    /// An increase to this many partitions has an unknown outcome, and may still be applied to
    /// whichever topic then has the name.
    stray_partition_count: usize,
    /// A change to kill-safe mode has an unknown outcome, and may still be applied to whichever
    /// topic then has the name.
    stray_class_change: bool,
    /// The last broker incarnation in which a creation or deletion got no response. Until that
    /// broker ends, the request may be applied to whichever topic then has the name.
    no_response_in: Option<u64>,
    /// Retention was requested, so it may delete any record of any topic with this name.
    has_retention: bool,
}

/// A topic as a Metadata response lists it.
#[derive(Clone, Debug)]
pub(crate) struct TopicListing {
    pub(crate) name: String,
    pub(crate) topic_id: TopicId,
    pub(crate) partition_count: usize,
}

/// A name's state when a client sent a request by name. It distinguishes the response from one
/// about an earlier or later topic of that name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct NameState {
    generation: u64,
    pub(crate) topic_id: TopicId,
}

/// All topics that ever existed.
#[derive(Debug, Default)]
pub(crate) struct Topics {
    by_id: BTreeMap<TopicId, Topic>,
    names: BTreeMap<String, Name>,
}

impl Topics {
    pub(crate) fn get(&self, topic_id: TopicId) -> Option<&Topic> {
        self.by_id.get(&topic_id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (TopicId, &Topic)> {
        self.by_id.iter().map(|(id, topic)| (*id, topic))
    }

    pub(crate) fn partitions_mut(&mut self) -> impl Iterator<Item = &mut PartitionChecker> {
        self.by_id
            .values_mut()
            .flat_map(|topic| &mut topic.partitions)
    }

    pub(crate) fn partition_mut(
        &mut self,
        topic_id: TopicId,
        partition: PartitionIndex,
    ) -> Result<&mut PartitionChecker, Violation> {
        let topic = self.by_id.get_mut(&topic_id);
        let topic = topic
            .ok_or_else(|| Invariant::Topics.broken(format!("topic {topic_id} never existed")))?;
        let index = usize::try_from(partition).unwrap_or(usize::MAX);
        let name = &topic.name;
        let found = topic.partitions.get_mut(index);
        found
            .ok_or_else(|| Invariant::Topics.broken(format!("{name} has no partition {partition}")))
    }

    /// Returns a name's current topic, or `None` if it has none or that is unknown.
    pub(crate) fn state_of(&self, name: &str) -> Option<NameState> {
        let name = self.names.get(name)?;
        Some(NameState {
            generation: name.generation,
            topic_id: name.current?,
        })
    }

    pub(crate) fn generation(&self, name: &str) -> u64 {
        self.names.get(name).map_or(0, |name| name.generation)
    }

    /// A creation of this name is sent.
    pub(crate) fn creating(&mut self, name: &str) {
        self.names.entry(name.to_owned()).or_default().may_appear = true;
    }

    /// Records that a creation or deletion of this name got no response in this broker incarnation.
    pub(crate) fn got_no_response(&mut self, name: &str, incarnation: u64) {
        let known = self.names.entry(name.to_owned()).or_default();
        known.no_response_in = Some(incarnation);
    }

    /// Returns whether the name's topic may change without a new request.
    pub(crate) fn may_change_by_itself(&self, name: &str, incarnation: u64) -> bool {
        let known = self.names.get(name);
        known.is_some_and(|known| known.no_response_in == Some(incarnation))
    }

    /// Records that a topic exists: its creation was acknowledged, or it was listed after one was
    /// sent.
    pub(crate) fn created(
        &mut self,
        listing: &TopicListing,
        wanted_partition_count: usize,
        is_power_safe: bool,
    ) -> Result<(), Violation> {
        let TopicListing {
            name,
            topic_id,
            partition_count,
        } = listing;
        let stray = self.names.get(name).map_or(0, |n| n.stray_partition_count);
        let may_have = stray.max(wanted_partition_count);
        if !(wanted_partition_count..=may_have).contains(partition_count) {
            return Err(Invariant::Topics.broken(format!(
                "{name} was created with {wanted_partition_count} partitions but has \
                 {partition_count}"
            )));
        }
        if self.by_id.contains_key(topic_id) {
            return Err(Invariant::Topics.broken(format!(
                "{name} was created with a previously used id: {topic_id}"
            )));
        }
        let known = self.names.entry(name.clone()).or_default();
        if let Some(current) = known.current {
            return Err(Invariant::Topics.broken(format!(
                "{name} has id {topic_id}, but previously had {current}"
            )));
        }
        known.current = Some(*topic_id);
        known.generation += 1;
        known.may_appear = false;
        let stray_deletion = if known.has_retention {
            Offset::MAX
        } else {
            known.stray_deletion
        };
        let is_power_safe = is_power_safe && !known.stray_class_change;
        let partitions = (0..may_have).map(|_| {
            let mut partition = PartitionChecker::default();
            partition.deleting(stray_deletion);
            partition
        });
        let topic = Topic {
            name: name.clone(),
            lifecycle: Lifecycle::Alive,
            is_power_safe,
            class_changes: 0,
            partitions: partitions.collect(),
            partition_count: *partition_count,
        };
        self.by_id.insert(*topic_id, topic);
        Ok(())
    }

    /// Records that a deletion of records has an unknown outcome.
    pub(crate) fn deletion_strayed(&mut self, name: &str, before: Offset) {
        let known = self.names.entry(name.to_owned()).or_default();
        known.stray_deletion = known.stray_deletion.max(before);
    }

    /// Records that a change of the topic's mode is sent, or that one to power-safe mode
    /// (`is_power_safe`) was acknowledged. Clients with earlier requests detect that by the
    /// generation.
    pub(crate) fn class_changed(&mut self, name: &str, is_power_safe: bool) {
        let known = self.names.entry(name.to_owned()).or_default();
        known.generation += 1;
        let is_power_safe = is_power_safe && !known.stray_class_change;
        if let Some(topic) = known.current.and_then(|id| self.by_id.get_mut(&id)) {
            topic.is_power_safe = is_power_safe;
            topic.class_changes += 1;
        }
    }

    /// Records that a change to kill-safe mode has an unknown outcome.
    pub(crate) fn class_change_strayed(&mut self, name: &str) {
        let known = self.names.entry(name.to_owned()).or_default();
        known.stray_class_change = true;
    }

    /// Retention is asked for: from now on anything may be deleted.
    pub(crate) fn retention_begins(&mut self, name: &str) {
        let known = self.names.entry(name.to_owned()).or_default();
        known.has_retention = true;
        if let Some(topic) = known.current.and_then(|id| self.by_id.get_mut(&id)) {
            let partitions = topic.partitions.iter_mut();
            partitions.for_each(|partition| partition.deleting(Offset::MAX));
        }
    }

    /// A deletion of this name is sent.
    pub(crate) fn deleting(&mut self, name: &str) {
        let known = self.names.entry(name.to_owned()).or_default();
        known.generation += 1;
        if let Some(topic) = known.current.and_then(|id| self.by_id.get_mut(&id)) {
            topic.lifecycle = Lifecycle::Deleting;
        }
    }

    /// Records an acknowledged deletion, and returns the deleted topic's ID.
    pub(crate) fn deleted(&mut self, name: &str) -> Option<TopicId> {
        let known = self.names.entry(name.to_owned()).or_default();
        known.generation += 1;
        let topic_id = known.current.take()?;
        let topic = self
            .by_id
            .get_mut(&topic_id)
            .expect("a name's topic is known");
        topic.lifecycle = Lifecycle::Deleted;
        // The topic gets no more facts, and dropping its old ones saves memory.
        topic
            .partitions
            .iter_mut()
            .for_each(PartitionChecker::forget_facts);
        Some(topic_id)
    }

    /// Records that a request for one more partition is sent, and returns the new count. Returns
    /// `None` if the topic is at the limit.
    pub(crate) fn growing(
        &mut self,
        topic_id: TopicId,
        partition_count_max: usize,
    ) -> Option<usize> {
        let topic = self.by_id.get_mut(&topic_id)?;
        let wanted = topic.partition_count + 1;
        if wanted > partition_count_max {
            return None;
        }
        if topic.partitions.len() < wanted {
            let mut partition = PartitionChecker::default();
            if self.names.get(&topic.name).is_some_and(|n| n.has_retention) {
                partition.deleting(Offset::MAX);
            }
            topic.partitions.push(partition);
        }
        Some(wanted)
    }

    /// Records that the topic has this many partitions, by an acknowledgement or a listing.
    pub(crate) fn has_partitions(&mut self, topic_id: TopicId, partition_count: usize) {
        if let Some(topic) = self.by_id.get_mut(&topic_id) {
            topic.partition_count = topic.partition_count.max(partition_count);
        }
    }

    /// Records that an increase of the partition count has an unknown outcome.
    pub(crate) fn growth_strayed(&mut self, name: &str, partition_count: usize) {
        let known = self.names.entry(name.to_owned()).or_default();
        known.stray_partition_count = known.stray_partition_count.max(partition_count);
    }

    /// Returns whether an abandoned request may still raise this name's topic to `partition_count`.
    pub(crate) fn may_have_grown(&self, name: &str, partition_count: usize) -> bool {
        let known = self.names.get(name);
        known.is_some_and(|known| known.stray_partition_count >= partition_count)
    }

    /// Returns the topics that the response to a request sent now must list.
    pub(crate) fn alive(&self) -> Vec<TopicId> {
        let alive = self
            .iter()
            .filter(|(_, topic)| topic.lifecycle == Lifecycle::Alive);
        alive.map(|(id, _)| id).collect()
    }

    /// Returns the topics that must not be listed.
    pub(crate) fn gone(&self) -> Vec<TopicId> {
        let gone = self
            .iter()
            .filter(|(_, topic)| topic.lifecycle == Lifecycle::Deleted);
        gone.map(|(id, _)| id).collect()
    }

    /// Checks a list of all topics against the results of [`Topics::alive`] and [`Topics::gone`]
    /// from when it was requested. Returns the listed topics that are new and allowed to exist.
    pub(crate) fn check_list(
        &self,
        list: &[TopicListing],
        alive: &[TopicId],
        gone: &[TopicId],
    ) -> Result<Vec<TopicListing>, Violation> {
        let mut new = Vec::new();
        for listing in list {
            let TopicListing { name, topic_id, .. } = listing;
            if gone.contains(topic_id) {
                return Err(Invariant::Topics
                    .broken(format!("{name} ({topic_id}) reappeared after its deletion")));
            }
            match self.by_id.get(topic_id) {
                Some(topic) => topic.check_listing(listing)?,
                None if self.names.get(name).is_some_and(|name| name.may_appear) => {
                    new.push(listing.clone());
                }
                None => {
                    return Err(
                        Invariant::Topics.broken(format!("{name} ({topic_id}) was never created"))
                    );
                }
            }
        }
        for topic_id in alive {
            let topic = &self.by_id[topic_id];
            let is_listed = list.iter().any(|listing| listing.topic_id == *topic_id);
            if topic.lifecycle == Lifecycle::Alive && !is_listed {
                return Err(Invariant::Topics.broken(format!(
                    "{} ({topic_id}) is missing, but was never deleted",
                    topic.name
                )));
            }
        }
        Ok(new)
    }

    /// A record was acknowledged or read under an id.
    pub(crate) fn observe(
        &mut self,
        topic_id: TopicId,
        partition: PartitionIndex,
        offset: Offset,
        (record, guarantee): (Record, Guarantee),
        seen: Seen,
    ) -> Result<(), Violation> {
        let survives = self.survives(topic_id, seen);
        let is_visible = seen != Seen::AcknowledgedByLeader;
        let topic = self.by_id.get(&topic_id);
        if topic.is_some_and(|topic| topic.lifecycle == Lifecycle::Deleted) {
            return Ok(());
        }
        let checker = self.partition_mut(topic_id, partition)?;
        let observed = checker.observe(offset, record, guarantee, survives, is_visible);
        observed.map_err(|fault| self.named(topic_id, partition, fault))
    }

    /// Returns the failures that a fact of this kind survives.
    pub(crate) fn survives(&self, topic_id: TopicId, seen: Seen) -> Survives {
        let is_power_safe = self.by_id.get(&topic_id).is_some_and(|t| t.is_power_safe);
        if is_power_safe && seen != Seen::AcknowledgedByLeader {
            Survives::PowerCut
        } else {
            Survives::Kill
        }
    }

    /// Adds the partition's name and mode to a violation.
    pub(crate) fn named(
        &self,
        topic_id: TopicId,
        partition: PartitionIndex,
        fault: Violation,
    ) -> Violation {
        let topic = self.by_id.get(&topic_id);
        let (name, class) = match topic {
            Some(topic) if topic.is_power_safe => (topic.name.as_str(), "power-safe mode"),
            Some(topic) => (topic.name.as_str(), "kill-safe mode"),
            None => ("?", "unknown"),
        };
        let text = &fault.text;
        let text = format!("{name}-{partition} ({topic_id}, {class}): {text}");
        fault.invariant.broken(text)
    }
}

/// How a client came to know where a record is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Seen {
    /// acks=1
    AcknowledgedByLeader,
    /// acks=all
    AcknowledgedByAll,
    Read,
}

impl Topic {
    fn check_listing(&self, listing: &TopicListing) -> Result<(), Violation> {
        let TopicListing {
            name,
            topic_id,
            partition_count,
        } = listing;
        if self.name != *name {
            return Err(Invariant::Topics.broken(format!(
                "{topic_id} is named {name}, but was previously named {}",
                self.name
            )));
        }
        if !(self.partition_count..=self.partitions.len()).contains(partition_count) {
            return Err(Invariant::Topics.broken(format!(
                "{name} has {partition_count} partitions, expected between {} and {}",
                self.partition_count,
                self.partitions.len()
            )));
        }
        Ok(())
    }
}
