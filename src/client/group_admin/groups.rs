//! Lists and deletes groups.

use std::collections::BTreeMap;

use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::{DeleteGroupsRequest, ListGroupsRequest};
use ringlog_protocol::types::NodeId;

use super::error::GroupError;
use crate::admin::Admin;
use crate::coordinator::Coordinator;
use crate::error::ClientError;

/// A group as ListGroups reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupListing {
    pub group_id: String,
    /// Such as `Stable` or `Empty`. `None` from brokers older than Kafka 2.6.
    pub state: Option<String>,
    /// Such as `classic` or `consumer` (KIP-848). `None` from brokers older than Kafka 3.8.
    pub group_type: Option<String>,
    /// Such as `consumer` or `connect`. `None` for a group that only stores offsets.
    pub protocol_type: Option<String>,
    pub coordinator: NodeId,
}

impl Admin {
    /// Lists the groups of all brokers, sorted by ID.
    pub async fn list_groups(&self) -> Result<Vec<GroupListing>, GroupError> {
        let listed = self.read(|| async move {
            let mut groups = BTreeMap::new();
            for &node in self.client.refresh().await?.brokers.keys() {
                let connection = self.client.connection(node).await?;
                let version = connection.version_of::<ListGroupsRequest>(i16::MAX)?;
                let request = ListGroupsRequest::default();
                let response = connection.call(version, &request).await?;
                let subject = || format!("ListGroups request to broker {node}");
                ClientError::check(response.error_code, subject, None)?;
                for group in response.groups {
                    let listing = GroupListing {
                        group_id: group.group_id.0.to_string(),
                        state: non_empty(&group.group_state),
                        group_type: non_empty(&group.group_type).map(|it| it.to_lowercase()),
                        protocol_type: non_empty(&group.protocol_type),
                        coordinator: node,
                    };
                    groups.insert(listing.group_id.clone(), listing);
                }
            }
            Ok(groups)
        });
        Ok(listed.await?.into_values().collect())
    }

    /// Deletes an empty group and its offsets.
    pub async fn delete_group(&self, group_id: &str) -> Result<(), GroupError> {
        let coordinator = Coordinator::shared(&self.client, group_id);
        let request =
            |_| DeleteGroupsRequest::default().with_groups_names(vec![coordinator.group_id()]);
        let result = coordinator.call(request).await?.results.pop();
        let result = result.ok_or_else(|| GroupError::omitted(coordinator.subject()))?;
        GroupError::check(result.error_code, group_id)
    }
}

pub(super) fn non_empty(text: &StrBytes) -> Option<String> {
    (!text.is_empty()).then(|| text.to_string())
}
