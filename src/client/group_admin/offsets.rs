//! Fetches, alters and deletes a group's committed offsets.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ringlog_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use ringlog_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ringlog_protocol::messages::{OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest};
use ringlog_protocol::types::{LeaderEpoch, Offset, TopicPartition};

use super::error::GroupError;
use crate::admin::{Admin, topic_name};
use crate::coordinator::Coordinator;

/// The first version of OffsetFetch that takes a list of groups (KIP-709).
const BATCHED_FETCH_FROM: i16 = 8;

/// The first version of OffsetCommit that has leader epochs (KIP-320).
const LEADER_EPOCH_FROM: i16 = 6;

/// The outcome of a change for each requested partition.
pub type PartitionResults = BTreeMap<TopicPartition, Result<(), GroupError>>;

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupOffset {
    /// The offset of the next record to consume.
    pub offset: Offset,
    /// The leader epoch of the last consumed record.
    pub leader_epoch: Option<LeaderEpoch>,
    pub metadata: String,
}

impl GroupOffset {
    /// Returns an offset without a leader epoch or metadata.
    pub fn new(offset: Offset) -> GroupOffset {
        GroupOffset {
            offset,
            leader_epoch: None,
            metadata: String::new(),
        }
    }
}

/// Adds the offsets of an OffsetFetch response's topics. Version 8 only renames the types.
macro_rules! collect_offsets {
    ($topics:expr, $group_id:expr, $offsets:expr) => {
        for topic in $topics {
            let name = topic.name.0.as_str();
            for partition in topic.partitions {
                let (index, epoch) = (partition.partition_index, partition.committed_leader_epoch);
                GroupError::check_partition(partition.error_code, $group_id, name, index)?;
                let committed = GroupOffset {
                    offset: partition.committed_offset,
                    leader_epoch: (epoch >= 0).then_some(epoch),
                    metadata: partition.metadata.unwrap_or_default().to_string(),
                };
                if committed.offset >= 0 {
                    $offsets.insert(TopicPartition::new(name, index), committed);
                }
            }
        }
    };
}

impl Admin {
    /// Returns all committed offsets of a group. An unknown group has none.
    pub async fn group_offsets(
        &self,
        group_id: &str,
    ) -> Result<BTreeMap<TopicPartition, GroupOffset>, GroupError> {
        let coordinator = Coordinator::shared(&self.client, group_id);
        let request = |version| {
            let (request, id) = (OffsetFetchRequest::default(), coordinator.group_id());
            if version < BATCHED_FETCH_FROM {
                return request.with_group_id(id).with_topics(None);
            }
            let group = OffsetFetchRequestGroup::default().with_group_id(id);
            request.with_groups(vec![group.with_topics(None)])
        };
        let response = coordinator.call(request).await?;
        let mut offsets = BTreeMap::new();
        GroupError::check(response.error_code, group_id)?;
        collect_offsets!(response.topics, group_id, offsets);
        for group in response.groups {
            GroupError::check(group.error_code, group_id)?;
            collect_offsets!(group.topics, group_id, offsets);
        }
        Ok(offsets)
    }

    /// Commits offsets for a group that has no members, and creates the group if necessary. In a
    /// group with members, the partitions fail with [`GroupError::Active`].
    pub async fn alter_group_offsets(
        &self,
        group_id: &str,
        offsets: &BTreeMap<TopicPartition, GroupOffset>,
    ) -> Result<PartitionResults, GroupError> {
        let coordinator = Coordinator::shared(&self.client, group_id);
        let request = |version| {
            let topics = by_topic(offsets.iter()).into_iter().map(|(name, entries)| {
                let partitions = entries.into_iter().map(|(index, committed)| {
                    let epoch = committed.leader_epoch;
                    let epoch = epoch.filter(|_| version >= LEADER_EPOCH_FROM);
                    let metadata = StrBytes::from_string(committed.metadata.clone());
                    OffsetCommitRequestPartition::default()
                        .with_partition_index(index)
                        .with_committed_offset(committed.offset)
                        .with_committed_leader_epoch(epoch.unwrap_or(-1))
                        .with_committed_metadata(Some(metadata))
                });
                OffsetCommitRequestTopic::default()
                    .with_name(topic_name(name))
                    .with_partitions(partitions.collect())
            });
            OffsetCommitRequest::default()
                .with_group_id(coordinator.group_id())
                .with_generation_id_or_member_epoch(-1)
                .with_topics(topics.collect())
        };
        let response = coordinator.call(request).await?;
        let codes = response.topics.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|it| ((topic.name.0.as_str(), it.partition_index), it.error_code))
        });
        Ok(results(group_id, offsets.keys(), &codes.collect()))
    }

    /// Deletes a group's offsets for these partitions. Those of a topic that a member subscribes to
    /// fail with [`GroupError::Subscribed`].
    pub async fn delete_group_offsets(
        &self,
        group_id: &str,
        partitions: &BTreeSet<TopicPartition>,
    ) -> Result<PartitionResults, GroupError> {
        let coordinator = Coordinator::shared(&self.client, group_id);
        let request = |_| {
            let topics = by_topic(partitions.iter().map(|partition| (partition, ())));
            let topics = topics.into_iter().map(|(name, entries)| {
                let partitions = entries.into_iter().map(|(index, ())| {
                    OffsetDeleteRequestPartition::default().with_partition_index(index)
                });
                OffsetDeleteRequestTopic::default()
                    .with_name(topic_name(name))
                    .with_partitions(partitions.collect())
            });
            OffsetDeleteRequest::default()
                .with_group_id(coordinator.group_id())
                .with_topics(topics.collect())
        };
        let response = coordinator.call(request).await?;
        GroupError::check(response.error_code, group_id)?;
        let codes = response.topics.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|it| ((topic.name.0.as_str(), it.partition_index), it.error_code))
        });
        Ok(results(group_id, partitions.iter(), &codes.collect()))
    }
}

fn by_topic<'a, T>(
    entries: impl Iterator<Item = (&'a TopicPartition, T)>,
) -> BTreeMap<&'a str, Vec<(i32, T)>> {
    let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for (key, value) in entries {
        let partitions = topics.entry(&key.topic).or_default();
        partitions.push((key.partition, value));
    }
    topics
}

fn results<'a>(
    group_id: &str,
    requested: impl Iterator<Item = &'a TopicPartition>,
    codes: &BTreeMap<(&'a str, i32), i16>,
) -> PartitionResults {
    let results = requested.map(|key| {
        let result = match codes.get(&(&*key.topic, key.partition)) {
            Some(&code) => GroupError::check_partition(code, group_id, &key.topic, key.partition),
            None => Err(GroupError::omitted(key.to_string())),
        };
        (key.clone(), result)
    });
    results.collect()
}
