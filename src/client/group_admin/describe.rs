//! Describes classic and KIP-848 groups in one form.

use std::sync::Arc;

use ringlog_protocol::Api;
use ringlog_protocol::consumer_protocol::{Assignment, PROTOCOL_TYPE};
use ringlog_protocol::messages::consumer_group_describe_response::Member;
use ringlog_protocol::messages::describe_groups_response::DescribedGroupMember;
use ringlog_protocol::messages::{ConsumerGroupDescribeRequest, DescribeGroupsRequest};
use ringlog_protocol::types::{KafkaErrorCode, NodeId, TopicPartition};

use super::error::GroupError;
use super::groups::non_empty;
use crate::admin::Admin;
use crate::cluster_view::BrokerAddress;
use crate::coordinator::Coordinator;

/// A group and its members.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupDescription {
    pub group_id: String,
    /// Kafka's name of the state, such as `Stable` or `Empty`.
    pub state: String,
    /// `classic`, `consumer` for KIP-848, `share` or `streams`.
    pub group_type: String,
    /// Such as `consumer` or `connect`. `None` for a group that only stores offsets.
    pub protocol_type: Option<String>,
    /// The protocol that a stable classic group selected, or a KIP-848 group's assignor.
    pub assignor: Option<String>,
    /// The group epoch of a KIP-848 group.
    pub epoch: Option<i32>,
    pub coordinator: NodeId,
    pub coordinator_address: BrokerAddress,
    /// Sorted by member ID.
    pub members: Vec<GroupMember>,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupMember {
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
    /// The member epoch in a KIP-848 group.
    pub epoch: Option<i32>,
    /// The member's partitions, sorted. Empty if its assignment is not in the consumer protocol.
    pub assignment: Vec<TopicPartition>,
    /// In a KIP-848 group, the partitions that the member will have after reconciliation.
    pub target_assignment: Option<Vec<TopicPartition>>,
}

impl Admin {
    /// Describes a classic or KIP-848 group. See also [`Admin::describe_share_group`] and
    /// [`Admin::describe_streams_group`].
    pub async fn describe_group(&self, group_id: &str) -> Result<GroupDescription, GroupError> {
        let coordinator = Coordinator::shared(&self.client, group_id);
        let mut group = match describe_consumer_group(&coordinator, group_id).await? {
            Some(group) => group,
            None => describe_classic_group(&coordinator, group_id).await?,
        };
        group.members.sort_by(|a, b| a.member_id.cmp(&b.member_id));
        Ok(group)
    }
}

/// Returns `None` if the broker has no KIP-848 group with this ID, or does not support KIP-848.
async fn describe_consumer_group(
    coordinator: &Coordinator,
    group_id: &str,
) -> Result<Option<GroupDescription>, GroupError> {
    let request =
        |_| ConsumerGroupDescribeRequest::default().with_group_ids(vec![coordinator.group_id()]);
    let group = match coordinator.call(request).await {
        Err(error) if error.is_unsupported(Api::ConsumerGroupDescribe) => return Ok(None),
        response => response?.groups.pop(),
    };
    let group = group.ok_or_else(|| GroupError::omitted(coordinator.subject()))?;
    if let Some(KafkaErrorCode::GROUP_ID_NOT_FOUND | KafkaErrorCode::UNSUPPORTED_VERSION) =
        KafkaErrorCode::error_of(group.error_code)
    {
        return Ok(None);
    }
    GroupError::check(group.error_code, group_id)?;
    let link = coordinator.find().await?;
    Ok(Some(GroupDescription {
        group_id: group_id.to_owned(),
        state: group.group_state.to_string(),
        group_type: "consumer".to_owned(),
        protocol_type: Some(PROTOCOL_TYPE.to_owned()),
        assignor: non_empty(&group.assignor_name),
        epoch: Some(group.group_epoch),
        coordinator: link.node,
        coordinator_address: link.address,
        members: group.members.iter().map(consumer_member).collect(),
    }))
}

async fn describe_classic_group(
    coordinator: &Coordinator,
    group_id: &str,
) -> Result<GroupDescription, GroupError> {
    let request = |_| DescribeGroupsRequest::default().with_groups(vec![coordinator.group_id()]);
    let group = coordinator.call(request).await?.groups.pop();
    let group = group.ok_or_else(|| GroupError::omitted(coordinator.subject()))?;
    GroupError::check(group.error_code, group_id)?;
    // Before version 6, an unknown group has this state and no error.
    if group.group_state.as_str() == "Dead" {
        return Err(GroupError::NotFound(group_id.to_owned()));
    }
    let is_consumer = group.protocol_type.as_str() == PROTOCOL_TYPE;
    let members = group.members.iter();
    let link = coordinator.find().await?;
    Ok(GroupDescription {
        group_id: group_id.to_owned(),
        state: group.group_state.to_string(),
        group_type: "classic".to_owned(),
        protocol_type: non_empty(&group.protocol_type),
        assignor: non_empty(&group.protocol_data),
        epoch: None,
        coordinator: link.node,
        coordinator_address: link.address,
        members: members.map(|it| classic_member(it, is_consumer)).collect(),
    })
}

fn consumer_member(member: &Member) -> GroupMember {
    let [assignment, target] = [&member.assignment, &member.target_assignment].map(|assignment| {
        let topics = assignment.topic_partitions.iter();
        flatten(topics.map(|topic| (topic.topic_name.0.as_str(), &topic.partitions[..])))
    });
    GroupMember {
        member_id: member.member_id.to_string(),
        instance_id: member.instance_id.as_ref().map(ToString::to_string),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        epoch: Some(member.member_epoch),
        assignment,
        target_assignment: Some(target),
    }
}

fn classic_member(member: &DescribedGroupMember, is_consumer: bool) -> GroupMember {
    // The bytes come from the group's leader, and are empty during a rebalance.
    let decoded = is_consumer.then(|| Assignment::decode(&member.member_assignment));
    let topics = decoded.and_then(Result::ok).unwrap_or_default().partitions;
    let topics = topics.iter().map(|(name, list)| (&name[..], &list[..]));
    GroupMember {
        member_id: member.member_id.to_string(),
        instance_id: member.group_instance_id.as_ref().map(ToString::to_string),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        epoch: None,
        assignment: flatten(topics),
        target_assignment: None,
    }
}

pub(super) fn flatten<'a>(
    topics: impl Iterator<Item = (&'a str, &'a [i32])>,
) -> Vec<TopicPartition> {
    let mut all = Vec::new();
    for (name, partitions) in topics {
        let name: Arc<str> = name.into();
        let named = |&partition: &i32| TopicPartition::new(Arc::clone(&name), partition);
        all.extend(partitions.iter().map(named));
    }
    all.sort();
    all.dedup();
    all
}
