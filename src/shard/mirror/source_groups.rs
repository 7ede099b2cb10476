//! Reads the committed offsets of the source's groups, from the brokers that list them.

use super::round::{REPORTED_MAX, Round};
use super::source::{SourceError, call};
use crate::protocol::messages::list_groups_response::ListedGroup;
use crate::protocol::messages::{ListGroupsRequest, OffsetFetchRequest, OffsetFetchResponse};
use crate::types::{NodeId, Offset, TopicPartition};

/// That of Kafka 2.8.
const OFFSET_FETCH_VERSION: i16 = 7;

const REQUESTS_IN_FLIGHT: usize = 5;

/// The estimated memory of all offsets of one round, and of one without its metadata.
const OFFSETS_SIZE_MAX: usize = 128 << 20;
pub(super) const OFFSET_SIZE: usize = 128;

pub(super) struct SourceOffset {
    pub(super) partition: TopicPartition,
    pub(super) offset: Offset,
    pub(super) metadata: String,
}

/// The groups that have offsets of listed topics.
#[derive(Default)]
pub(super) struct SourceGroups {
    pub(super) groups: Vec<(String, Vec<SourceOffset>)>,
    size: usize,
}

impl Round<'_> {
    pub(super) async fn read_groups(&mut self) -> SourceGroups {
        let mut found = SourceGroups::default();
        for node in self.listing.brokers.clone() {
            let read = self.read_groups_at(node, &mut found).await;
            self.report.check(read);
        }
        // ListGroups does not report the groups that lack a coordinator.
        let mut leaders = self
            .listing
            .offsets_topic
            .iter()
            .flat_map(|it| it.leaders.values());
        if leaders.any(|(leader, _)| !self.listing.brokers.contains(leader)) {
            self.report
                .add_problem("a partition of the source's __consumer_offsets has no leader");
        }
        found
    }

    /// Returns the groups that a broker coordinates, and whose offsets follow.
    pub(super) async fn list_groups(&self, node: NodeId) -> Result<Vec<ListedGroup>, SourceError> {
        let connection = self.source.connection(node).await?;
        let mut response = call(&connection, i16::MAX, &ListGroupsRequest::default()).await?;
        SourceError::check(response.error_code, || "ListGroups".into())?;
        let pattern = self.followed.groups.as_ref();
        response.groups.retain(|group| {
            !group.group_type.eq_ignore_ascii_case("share")
                && pattern.is_none_or(|it| it.is_match(&group.group_id))
        });
        Ok(response.groups)
    }

    async fn read_groups_at(
        &mut self,
        node: NodeId,
        found: &mut SourceGroups,
    ) -> Result<(), SourceError> {
        for groups in self.list_groups(node).await?.chunks(REQUESTS_IN_FLIGHT) {
            let connection = self.source.connection(node).await?;
            let fetches = groups.iter().map(|group| {
                let request = OffsetFetchRequest::default()
                    .with_group_id(group.group_id.clone())
                    .with_topics(None);
                let connection = connection.clone();
                let fetch = async move { call(&connection, OFFSET_FETCH_VERSION, &request).await };
                self.followed.shard.core.reactor.spawn(fetch)
            });
            let fetches: Vec<_> = fetches.collect();
            for (group, fetch) in groups.iter().zip(fetches) {
                let id = group.group_id.as_str();
                let offsets = self.listed_offsets(id, &fetch.await?);
                let Some(offsets) = self.report.check(offsets).filter(|it| !it.is_empty()) else {
                    continue;
                };
                let sizes = offsets.iter().map(|it| OFFSET_SIZE + it.metadata.len());
                found.size += id.len() + sizes.sum::<usize>();
                if found.size > OFFSETS_SIZE_MAX {
                    return Err(SourceError::TooManyOffsets);
                }
                let active = &mut self.report.active_source_groups;
                if !matches!(&*group.group_state, "" | "Empty" | "Dead")
                    && active.len() < REPORTED_MAX
                {
                    active.push(id.to_owned());
                }
                found.groups.push((id.to_owned(), offsets));
            }
        }
        Ok(())
    }

    fn listed_offsets(
        &self,
        group_id: &str,
        response: &OffsetFetchResponse,
    ) -> Result<Vec<SourceOffset>, SourceError> {
        let request = || format!("OffsetFetch for group `{group_id}`");
        SourceError::check(response.error_code, request)?;
        let mut offsets = Vec::new();
        for topic in &response.topics {
            if !self.listing.topics.contains_key(topic.name.as_str()) {
                continue;
            }
            for partition in &topic.partitions {
                SourceError::check(partition.error_code, request)?;
                offsets.push(SourceOffset {
                    partition: TopicPartition::new(topic.name.as_str(), partition.partition_index),
                    offset: partition.committed_offset,
                    metadata: partition.metadata.as_deref().unwrap_or_default().to_owned(),
                });
            }
        }
        offsets.retain(|it| it.offset >= 0);
        Ok(offsets)
    }
}
