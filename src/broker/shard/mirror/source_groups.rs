//! Reads the committed offsets of the source's groups, from the brokers that list them.

use std::collections::BTreeMap;

use ringlog_protocol::messages::list_groups_response::ListedGroup;
use ringlog_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ringlog_protocol::messages::{GroupId, ListGroupsRequest, OffsetFetchRequest};
use ringlog_protocol::types::{NodeId, Offset, TopicPartition};

use super::round::{Problems, REPORTED_MAX, Round};
use super::source::{GROUPS_PER_ROUND_TRIP, SourceError, call};

/// The first version of OffsetFetch that takes a list of groups (KIP-709).
const BATCHED_VERSION: i16 = 8;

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

type GroupOffsets = Result<Vec<SourceOffset>, SourceError>;

/// Returns a group's offsets of the listed topics. Version 8 only renames the types.
macro_rules! listed_offsets {
    ($listing:expr, $id:expr, $group:expr) => {{
        let request = || format!("OffsetFetch for group `{}`", $id.as_str());
        SourceError::check($group.error_code, request).and_then(|()| {
            let mut offsets = Vec::new();
            for topic in &$group.topics {
                let name = topic.name.as_str();
                if !$listing.topics.contains_key(name) {
                    continue;
                }
                for partition in &topic.partitions {
                    SourceError::check(partition.error_code, request)?;
                    offsets.push(SourceOffset {
                        partition: TopicPartition::new(name, partition.partition_index),
                        offset: partition.committed_offset,
                        metadata: partition.metadata.as_deref().unwrap_or_default().to_owned(),
                    });
                }
            }
            offsets.retain(|it| it.offset >= 0);
            Ok(offsets)
        })
    }};
}

pub(super) fn is_share_group(group: &ListedGroup) -> bool {
    group.group_type.eq_ignore_ascii_case("share")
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

    /// Returns the groups that a broker coordinates, and that the mirror's pattern selects.
    pub(super) async fn list_groups(&self, node: NodeId) -> Result<Vec<ListedGroup>, SourceError> {
        let connection = self.source.connection(node).await?;
        let mut response = call(&connection, i16::MAX, &ListGroupsRequest::default()).await?;
        SourceError::check(response.error_code, || "ListGroups".into())?;
        let pattern = self.followed.groups.as_ref();
        let is_selected =
            |group: &ListedGroup| pattern.is_none_or(|it| it.is_match(&group.group_id));
        response.groups.retain(is_selected);
        Ok(response.groups)
    }

    async fn read_groups_at(
        &mut self,
        node: NodeId,
        found: &mut SourceGroups,
    ) -> Result<(), SourceError> {
        let mut listed = self.list_groups(node).await?;
        listed.retain(|it| !is_share_group(it));
        for groups in listed.chunks(GROUPS_PER_ROUND_TRIP) {
            let mut fetched = self.fetch_offsets(node, groups).await?;
            for group in groups {
                let id = group.group_id.as_str();
                let offsets = fetched
                    .remove(&group.group_id)
                    .ok_or(SourceError::Changing)?;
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

    /// Reads the offsets of a broker's groups in one round trip.
    async fn fetch_offsets(
        &self,
        node: NodeId,
        groups: &[ListedGroup],
    ) -> Result<BTreeMap<GroupId, GroupOffsets>, SourceError> {
        let connection = self.source.connection(node).await?;
        let ids = groups.iter().map(|it| it.group_id.clone());
        let version = connection.version_of::<OffsetFetchRequest>(BATCHED_VERSION)?;
        let mut fetched = BTreeMap::new();
        if version == BATCHED_VERSION {
            let groups = ids.map(|id| {
                OffsetFetchRequestGroup::default()
                    .with_group_id(id)
                    .with_topics(None)
            });
            let request = OffsetFetchRequest::default().with_groups(groups.collect());
            for group in call(&connection, version, &request).await?.groups {
                let offsets = listed_offsets!(self.listing, group.group_id, group);
                fetched.insert(group.group_id, offsets);
            }
            return Ok(fetched);
        }
        let fetches = ids.map(|id| {
            let request = OffsetFetchRequest::default()
                .with_group_id(id.clone())
                .with_topics(None);
            let connection = connection.clone();
            let fetch = async move { call(&connection, version, &request).await };
            (id, self.source.client.reactor().spawn(fetch))
        });
        for (id, fetch) in fetches.collect::<Vec<_>>() {
            let response = fetch.await?;
            let offsets = listed_offsets!(self.listing, id, response);
            fetched.insert(id, offsets);
        }
        Ok(fetched)
    }
}
