//! Commits the source's offsets to this cluster's group coordinators.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use super::listing::DescribedTopic;
use super::round::{REPORTED_MAX, Round};
use super::source_groups::{OFFSET_SIZE, SourceGroups};
use crate::controller::MirrorRejection;
use crate::coordinator::groups::{Client, GroupCall, GroupRequest};
use crate::metadata::GROUP_METADATA_TOPIC;
use crate::protocol::StrBytes;
use crate::protocol::mirror::{MirroredCommit, MirroredOffset};
use crate::shard::core::Shard;
use crate::types::{CopyState, KafkaErrorCode, NodeId, TopicId, TopicIdPartition};

/// A request to a coordinator's broker is closed once it has this estimated size.
const COMMIT_SIZE: usize = 256 << 10;

/// Group IDs and metadata are strings with a 16-bit size in the offsets topic.
const TEXT_SIZE_MAX: usize = i16::MAX as usize;

/// The requests for one broker.
#[derive(Default)]
struct Commits {
    requests: Vec<BTreeMap<String, Vec<MirroredOffset>>>,
    last_size: usize,
}

impl Commits {
    fn push(&mut self, group_id: &str, offset: MirroredOffset) {
        if self.requests.is_empty() || self.last_size >= COMMIT_SIZE {
            self.requests.push(BTreeMap::new());
            self.last_size = 0;
        }
        self.last_size += OFFSET_SIZE + group_id.len() + offset.metadata.len();
        let groups = self.requests.last_mut().expect("one was pushed");
        groups.entry(group_id.to_owned()).or_default().push(offset);
    }
}

impl Round<'_> {
    /// Copies the offsets of the partitions that agree with the source. Returns the topics that it
    /// has described, and sets the report's `offsets_age_ms` if it left no offset out.
    pub(super) async fn follow_offsets(&mut self) -> Vec<DescribedTopic> {
        let found = self.read_groups().await;
        let topics = self.describe_topics().await;
        let is_complete = found.groups.is_empty() || self.commit(found, &topics).await;
        if is_complete && self.report.problems.is_empty() {
            self.report.offsets_age_ms = Some(0);
        }
        topics
    }

    /// Returns the local IDs of the topics that are this mirror's copies of `topics`.
    fn copies<'a>(&self, topics: &'a [DescribedTopic]) -> BTreeMap<&'a str, TopicId> {
        let image = self.followed.shard.image();
        let copies = topics.iter().filter_map(|source| {
            let topic_id = image.topic_by_name(&source.name)?.topic_id;
            let mirrored = image.mirrored_topic(topic_id)?;
            (mirrored.mirror == self.followed.mirror.name && mirrored.is_copy_of(source.topic_id))
                .then_some((source.name.as_str(), topic_id))
        });
        copies.collect()
    }

    /// Returns false if it left an offset out.
    async fn commit(&mut self, found: SourceGroups, topics: &[DescribedTopic]) -> bool {
        let shard = &self.followed.shard;
        if shard.topic_by_name(GROUP_METADATA_TOPIC).is_none() {
            shard
                .auto_create_topics(vec![GROUP_METADATA_TOPIC.to_owned()])
                .await;
        }
        let statuses = shard.gather_mirror_reports().await.partitions;
        let (copies, image) = (self.copies(topics), shard.image());
        let mut by_broker: BTreeMap<NodeId, Commits> = BTreeMap::new();
        let mut is_complete = true;
        for (group_id, offsets) in found.groups {
            let state = shard
                .group_partition(&group_id)
                .and_then(|it| image.partition(it));
            let Some(coordinator) = state.map(|it| it.leader).filter(|it| *it >= 0) else {
                self.report
                    .add_problem(format!("group `{group_id}` has no coordinator here"));
                continue;
            };
            for source in offsets {
                let of = copies
                    .get(&*source.partition.topic)
                    .map(|&topic_id| TopicIdPartition {
                        topic_id,
                        partition: source.partition.partition,
                    });
                let agreeing = of
                    .and_then(|of| statuses.get_key_value(&of))
                    .filter(|(_, it)| matches!(it.state, CopyState::Copying | CopyState::Sealed));
                let Some((&partition, status)) = agreeing else {
                    // A group can keep the offset of a partition that no longer exists.
                    let listed = &self.listing.topics[&*source.partition.topic];
                    is_complete &= !listed.leaders.contains_key(&source.partition.partition);
                    continue;
                };
                let offset = MirroredOffset {
                    partition,
                    offset: source.offset.min(status.end),
                    metadata: source.metadata,
                };
                by_broker
                    .entry(coordinator)
                    .or_default()
                    .push(&group_id, offset);
            }
            shard.core.reactor.yield_now().await;
        }
        for (node, commits) in by_broker {
            if let Err(error) = self.send_commits(node, commits).await {
                self.report
                    .add_problem(format!("broker {node} cannot store offsets: {error}"));
            }
        }
        is_complete
    }

    async fn send_commits(
        &mut self,
        node: NodeId,
        commits: Commits,
    ) -> Result<(), MirrorRejection> {
        let mirror_epoch = self.followed.mirror.epoch;
        for groups in commits.requests {
            let commit = MirroredCommit {
                mirror_epoch,
                groups,
            };
            let active = &mut self.report.active_local_groups;
            active.extend(self.followed.shard.commit_mirrored_at(node, commit).await?);
            active.dedup();
            active.truncate(REPORTED_MAX);
        }
        Ok(())
    }
}

impl Shard {
    /// Stores offsets of groups that this broker coordinates. Returns the groups that it left
    /// unchanged because they are in use.
    pub(crate) async fn commit_mirrored_offsets(
        &self,
        commit: MirroredCommit,
    ) -> Result<Vec<String>, MirrorRejection> {
        let mut pending = Vec::new();
        for (group_id, offsets) in commit.groups {
            let sizes = offsets.iter().map(|it| it.metadata.len());
            if sizes.fold(group_id.len(), usize::max) > TEXT_SIZE_MAX {
                return Err(KafkaErrorCode::OFFSET_METADATA_TOO_LARGE.into());
            }
            let request = GroupRequest {
                group_id: StrBytes::from_string(group_id.clone()),
                client: Client {
                    id: StrBytes::default(),
                    ip: Ipv4Addr::UNSPECIFIED.into(),
                    api_version: 0,
                    subscriber: None,
                },
                call: GroupCall::CommitMirrored(commit.mirror_epoch, offsets),
            };
            let response = self.ask_group_coordinator(self.group_partition(&group_id), request);
            pending.push((group_id, response));
        }
        let mut active = Vec::new();
        for (group_id, response) in pending {
            match response.await.map_err(|failure| failure.error) {
                Ok(_) => {}
                Err(KafkaErrorCode::NON_EMPTY_GROUP) => active.push(group_id),
                Err(code) => {
                    return Err(MirrorRejection::new(
                        code,
                        format!("group `{group_id}`: {code}"),
                    ));
                }
            }
        }
        Ok(active)
    }
}
