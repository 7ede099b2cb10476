//! Describes share groups (KIP-932), and reads and changes their start offsets.

use std::collections::BTreeMap;

use ringlog_protocol::Api;
use ringlog_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use ringlog_protocol::messages::share_group_describe_response::Member;
use ringlog_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequest, ShareGroupDescribeRequest,
    delete_share_group_offsets_request as delete_request,
    describe_share_group_offsets_request as offsets_request,
};
use ringlog_protocol::types::{KafkaErrorCode, Offset, TopicPartition};

use super::describe::{GroupDescription, GroupMember, flatten};
use super::error::GroupError;
use super::groups::non_empty;
use super::offsets::{GroupOffset, PartitionResults};
use crate::admin::{Admin, topic_name};
use crate::coordinator::Coordinator;

const SHARE: &str = "share";

/// A share group's progress in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareProgress {
    /// The oldest unfinished record.
    pub start_offset: Offset,
    /// The unfinished offsets below the high watermark (KIP-1226). `None` if the broker does not
    /// report them.
    pub lag: Option<u64>,
}

impl GroupDescription {
    /// Returns whether this is a share group.
    pub fn is_share(&self) -> bool {
        self.group_type == SHARE
    }
}

impl Admin {
    /// Describes a share group. Fails with [`GroupError::NotFound`] also if the group has another
    /// type, or the broker has no share groups.
    pub async fn describe_share_group(
        &self,
        group_id: &str,
    ) -> Result<GroupDescription, GroupError> {
        let coordinator = Coordinator::shared(&self.client, group_id);
        let not_found = || GroupError::NotFound(group_id.to_owned());
        let request =
            |_| ShareGroupDescribeRequest::default().with_group_ids(vec![coordinator.group_id()]);
        let group = match coordinator.call(request).await {
            Err(error) if error.is_unsupported(Api::ShareGroupDescribe) => return Err(not_found()),
            response => response?.groups.pop(),
        };
        let group = group.ok_or_else(|| GroupError::omitted(coordinator.subject()))?;
        if group.error_code == KafkaErrorCode::UNSUPPORTED_VERSION.code() {
            return Err(not_found());
        }
        GroupError::check(group.error_code, group_id)?;
        let mut members: Vec<GroupMember> = group.members.iter().map(share_member).collect();
        members.sort_by(|a, b| a.member_id.cmp(&b.member_id));
        let link = coordinator.find().await?;
        Ok(GroupDescription {
            group_id: group_id.to_owned(),
            state: group.group_state.to_string(),
            group_type: SHARE.to_owned(),
            protocol_type: Some(SHARE.to_owned()),
            assignor: non_empty(&group.assignor_name),
            epoch: Some(group.group_epoch),
            coordinator: link.node,
            coordinator_address: link.address,
            members,
        })
    }

    /// Returns a share group's start offsets: the oldest unfinished record of each partition.
    /// Partitions that have no start offset yet are omitted.
    pub async fn share_group_offsets(
        &self,
        group_id: &str,
    ) -> Result<BTreeMap<TopicPartition, GroupOffset>, GroupError> {
        let progress = self.share_group_progress(group_id).await?.into_iter();
        let offsets = progress.map(|(key, it)| (key, GroupOffset::new(it.start_offset)));
        Ok(offsets.collect())
    }

    /// As [`Admin::share_group_offsets`], with the lag of each partition.
    pub async fn share_group_progress(
        &self,
        group_id: &str,
    ) -> Result<BTreeMap<TopicPartition, ShareProgress>, GroupError> {
        let coordinator = Coordinator::shared(&self.client, group_id);
        let request = |_| {
            let group = offsets_request::DescribeShareGroupOffsetsRequestGroup::default()
                .with_group_id(coordinator.group_id())
                .with_topics(None);
            DescribeShareGroupOffsetsRequest::default().with_groups(vec![group])
        };
        let group = coordinator.call(request).await?.groups.pop();
        let group = group.ok_or_else(|| GroupError::omitted(coordinator.subject()))?;
        GroupError::check(group.error_code, group_id)?;
        let mut offsets = BTreeMap::new();
        for topic in &group.topics {
            let name = topic.topic_name.0.as_str();
            for partition in &topic.partitions {
                let index = partition.partition_index;
                GroupError::check_partition(partition.error_code, group_id, name, index)?;
                if partition.start_offset >= 0 {
                    let progress = ShareProgress {
                        start_offset: partition.start_offset,
                        lag: u64::try_from(partition.lag).ok(),
                    };
                    offsets.insert(TopicPartition::new(name, index), progress);
                }
            }
        }
        Ok(offsets)
    }

    /// Sets start offsets of a share group that has no members. This discards the acknowledgements
    /// and delivery counts of those partitions. A group that does not exist is created.
    pub async fn alter_share_group_offsets(
        &self,
        group_id: &str,
        offsets: &BTreeMap<TopicPartition, GroupOffset>,
    ) -> Result<PartitionResults, GroupError> {
        let mut by_topic: BTreeMap<&str, Vec<AlterShareGroupOffsetsRequestPartition>> =
            BTreeMap::new();
        for (key, start) in offsets {
            let partition = AlterShareGroupOffsetsRequestPartition::default()
                .with_partition_index(key.partition)
                .with_start_offset(start.offset);
            by_topic.entry(&key.topic).or_default().push(partition);
        }
        let topics = by_topic.into_iter().map(|(name, partitions)| {
            AlterShareGroupOffsetsRequestTopic::default()
                .with_topic_name(topic_name(name))
                .with_partitions(partitions)
        });
        let coordinator = Coordinator::shared(&self.client, group_id);
        let request = AlterShareGroupOffsetsRequest::default()
            .with_group_id(coordinator.group_id())
            .with_topics(topics.collect());
        let response = coordinator.call(|_| request.clone()).await?;
        GroupError::check(response.error_code, group_id)?;
        let mut results = PartitionResults::new();
        for topic in &response.responses {
            let name = topic.topic_name.0.as_str();
            for partition in &topic.partitions {
                let (code, index) = (partition.error_code, partition.partition_index);
                let result = GroupError::check_partition(code, group_id, name, index);
                results.insert(TopicPartition::new(name, index), result);
            }
        }
        for key in offsets.keys() {
            let omitted = || Err(GroupError::omitted(key.to_string()));
            results.entry(key.clone()).or_insert_with(omitted);
        }
        Ok(results)
    }

    /// Deletes the state of whole topics from a share group that has no members. Returns one result
    /// for each topic, in order.
    pub async fn delete_share_group_offsets(
        &self,
        group_id: &str,
        topics: &[&str],
    ) -> Result<Vec<Result<(), GroupError>>, GroupError> {
        let wanted = topics.iter().map(|name| {
            delete_request::DeleteShareGroupOffsetsRequestTopic::default()
                .with_topic_name(topic_name(name))
        });
        let coordinator = Coordinator::shared(&self.client, group_id);
        let request = DeleteShareGroupOffsetsRequest::default()
            .with_group_id(coordinator.group_id())
            .with_topics(wanted.collect());
        let response = coordinator.call(|_| request.clone()).await?;
        GroupError::check(response.error_code, group_id)?;
        let results = topics.iter().map(|&name| {
            let subject = format!("topic `{name}` in group `{group_id}`");
            let mut responses = response.responses.iter();
            let found = responses.find(|it| it.topic_name.0.as_str() == name);
            match found.map(|it| it.error_code) {
                Some(0) => Ok(()),
                Some(code) => Err(GroupError::Rejected { subject, code }),
                None => Err(GroupError::omitted(subject)),
            }
        });
        Ok(results.collect())
    }
}

fn share_member(member: &Member) -> GroupMember {
    let topics = member.assignment.topic_partitions.iter();
    GroupMember {
        member_id: member.member_id.to_string(),
        instance_id: None,
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        epoch: Some(member.member_epoch),
        assignment: flatten(topics.map(|it| (it.topic_name.0.as_str(), &it.partitions[..]))),
        target_assignment: None,
    }
}
