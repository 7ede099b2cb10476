//! Describes a streams group (KIP-1071) by the partitions that its active tasks read.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_protocol::Api;
use ringlog_protocol::messages::StreamsGroupDescribeRequest;
use ringlog_protocol::messages::streams_group_describe_response::{Assignment, DescribedGroup};
use ringlog_protocol::types::KafkaErrorCode;

use super::describe::{GroupDescription, GroupMember, flatten};
use super::error::GroupError;
use crate::admin::Admin;
use crate::coordinator::Coordinator;

impl Admin {
    /// Describes a streams group. A member's assignment is the input of its active tasks.
    pub async fn describe_streams_group(
        &self,
        group_id: &str,
    ) -> Result<GroupDescription, GroupError> {
        let coordinator = Coordinator::shared(&self.client, group_id);
        let request =
            |_| StreamsGroupDescribeRequest::default().with_group_ids(vec![coordinator.group_id()]);
        let not_found = || GroupError::NotFound(group_id.to_owned());
        let group = match coordinator.call(request).await {
            Err(error) if error.is_unsupported(Api::StreamsGroupDescribe) => {
                return Err(not_found());
            }
            response => response?.groups.pop(),
        };
        let group = group.ok_or_else(|| GroupError::omitted(coordinator.subject()))?;
        if KafkaErrorCode::error_of(group.error_code) == Some(KafkaErrorCode::UNSUPPORTED_VERSION) {
            return Err(not_found());
        }
        GroupError::check(group.error_code, group_id)?;
        let link = coordinator.find().await?;
        Ok(GroupDescription {
            group_id: group_id.to_owned(),
            state: group.group_state.to_string(),
            group_type: "streams".to_owned(),
            protocol_type: Some("streams".to_owned()),
            assignor: group.assignor_name.as_ref().map(ToString::to_string),
            epoch: Some(group.group_epoch),
            coordinator: link.node,
            coordinator_address: link.address,
            members: self.streams_members(&group).await?,
        })
    }

    async fn streams_members(
        &self,
        group: &DescribedGroup,
    ) -> Result<Vec<GroupMember>, GroupError> {
        let mut inputs = BTreeMap::<&str, Vec<&str>>::new();
        for it in group
            .topology
            .iter()
            .flat_map(|it| &it.subtopologies)
            .flatten()
        {
            let names = it.repartition_source_topics.iter().map(|topic| &topic.name);
            let names = names.chain(&it.source_topics).map(|name| name.as_str());
            inputs.insert(it.subtopology_id.as_str(), names.collect());
        }
        // A topic that is merged with a larger one has fewer partitions than there are tasks.
        let merged: BTreeSet<_> = inputs
            .values()
            .filter(|it| it.len() > 1)
            .flatten()
            .copied()
            .collect();
        let mut counts = BTreeMap::new();
        if !merged.is_empty() {
            for topic in self.describe_topics(Some(&Vec::from_iter(merged))).await? {
                counts.insert(topic.name.to_string(), topic.partitions.len() as i32);
            }
        }
        let partitions = |assignment: &Assignment| {
            let mut all = flatten(assignment.active_tasks.iter().flat_map(|tasks| {
                let topics = inputs
                    .get(tasks.subtopology_id.as_str())
                    .into_iter()
                    .flatten();
                topics.map(move |topic| (*topic, &tasks.partitions[..]))
            }));
            all.retain(|it| {
                counts
                    .get(&*it.topic)
                    .is_none_or(|count| it.partition < *count)
            });
            all
        };
        let members = group.members.iter().map(|member| GroupMember {
            member_id: member.member_id.to_string(),
            instance_id: member.instance_id.as_ref().map(ToString::to_string),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            epoch: Some(member.member_epoch),
            assignment: partitions(&member.assignment),
            target_assignment: Some(partitions(&member.target_assignment)),
        });
        let mut members: Vec<_> = members.collect();
        members.sort_by(|a, b| a.member_id.cmp(&b.member_id));
        Ok(members)
    }
}
