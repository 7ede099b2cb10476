//! Commits the source's offsets to this cluster's group coordinators.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use ringlog_controller::MirrorRejection;
use ringlog_protocol::StrBytes;
use ringlog_protocol::mirror::{CommitReport, MirroredCommit, MirroredOffset, UncopiedOffset};
use ringlog_protocol::types::{
    CopyState, CopyStatus, KafkaErrorCode, NodeId, TopicId, TopicIdPartition,
};
use ringlog_state::coordinator::groups::{Client, GroupCall, GroupRequest, GroupResponse};
use ringlog_state::metadata::GROUP_METADATA_TOPIC;

use super::listing::DescribedTopic;
use super::round::{Problems, REPORTED_MAX, Round};
use super::source_groups::{OFFSET_SIZE, SourceGroups, SourceOffset};
use crate::shard::kernel::core::Shard;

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
    /// has described, and sets the report's `offsets_age_ms` if it has copied or compared each one.
    pub(super) async fn follow_offsets(&mut self) -> Vec<DescribedTopic> {
        let found = self.read_groups().await;
        self.report.source_group_count = self
            .report
            .problems
            .is_empty()
            .then_some(found.groups.len());
        let topics = self.describe_topics().await;
        let is_complete = found.groups.is_empty() || self.commit(found, &topics).await;
        self.report.skipping_groups = self.skips.keys().take(REPORTED_MAX).cloned().collect();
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
        let followed = self.followed;
        let shard = &followed.shard;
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
                self.check_start(&group_id, partition, &source);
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
            shard.core.reactor().yield_now().await;
        }
        for (node, commits) in by_broker {
            if let Err(error) = self.send_commits(node, commits, &statuses).await {
                self.report
                    .add_problem(format!("broker {node} cannot store offsets: {error}"));
            }
        }
        is_complete
    }

    /// Records a skip if a group has yet to read records from before the copy's chosen start.
    fn check_start(&mut self, group_id: &str, partition: TopicIdPartition, source: &SourceOffset) {
        let topic_id = self.listing.topics[&*source.partition.topic].topic_id;
        let start = self
            .followed
            .mirror
            .start_offset(topic_id, partition.partition);
        if source.offset < start {
            let offset = UncopiedOffset {
                partition,
                source: source.offset,
                local: Some(start),
            };
            self.skips.insert(group_id.to_owned(), offset);
        }
    }

    async fn send_commits(
        &mut self,
        node: NodeId,
        commits: Commits,
        statuses: &BTreeMap<TopicIdPartition, CopyStatus>,
    ) -> Result<(), MirrorRejection> {
        let mirror_epoch = self.followed.mirror.epoch;
        for groups in commits.requests {
            let commit = MirroredCommit {
                mirror_epoch,
                groups,
                wants_partitions: true,
            };
            let report = self
                .followed
                .shard
                .commit_mirrored_at(node, commit.clone())
                .await?;
            for (group_id, offsets) in uncopied_offsets(&commit, report) {
                let skips = |it: &UncopiedOffset| {
                    statuses
                        .get(&it.partition)
                        .is_none_or(|status| it.skips_records(status.end))
                };
                if let Some(offset) = offsets.into_iter().find(skips) {
                    self.skips.insert(group_id.clone(), offset);
                }
                let active = &mut self.report.active_local_groups;
                if active.len() < REPORTED_MAX && !active.contains(&group_id) {
                    active.push(group_id);
                }
            }
        }
        Ok(())
    }
}

/// A coordinator of release 0.4.0 only names groups, so none of their offsets counts as copied.
fn uncopied_offsets(
    commit: &MirroredCommit,
    report: CommitReport,
) -> BTreeMap<String, Vec<UncopiedOffset>> {
    let unknown = |it: &MirroredOffset| UncopiedOffset {
        partition: it.partition,
        source: it.offset,
        local: None,
    };
    let whole_group = |id: String| {
        let offsets = commit.groups.get(&id)?.iter().map(unknown).collect();
        Some((id, offsets))
    };
    match report {
        CommitReport::Partitions(offsets) => offsets,
        CommitReport::Groups(ids) => ids.into_iter().filter_map(whole_group).collect(),
    }
}

impl Shard {
    /// Stores offsets of groups that this broker coordinates.
    pub(crate) async fn commit_mirrored_offsets(
        &self,
        commit: MirroredCommit,
    ) -> Result<CommitReport, MirrorRejection> {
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
            let response =
                self.ask_group_coordinator(self.group_partition(&group_id), request, None);
            pending.push((group_id, response));
        }
        let mut uncopied = BTreeMap::new();
        for (group_id, response) in pending {
            match response.await.map_err(|failure| failure.error) {
                Ok(GroupResponse::CommitMirrored(offsets)) => {
                    uncopied.extend((!offsets.is_empty()).then_some((group_id, offsets)))
                }
                Ok(_) => panic!("the response has the type of its call"),
                Err(code) => {
                    return Err(MirrorRejection::new(
                        code,
                        format!("group `{group_id}`: {code}"),
                    ));
                }
            }
        }
        if commit.wants_partitions {
            return Ok(CommitReport::Partitions(uncopied));
        }
        Ok(CommitReport::Groups(uncopied.into_keys().collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARTITION: TopicIdPartition = TopicIdPartition {
        topic_id: TopicId([1; 16]),
        partition: 0,
    };

    #[test]
    fn only_a_later_or_missing_offset_skips_records() {
        for (source, local, expected) in [
            (4, None, true),
            (10, None, false),
            (4, Some(5), true),
            (4, Some(3), false),
        ] {
            let offset = UncopiedOffset {
                partition: PARTITION,
                source,
                local,
            };
            assert_eq!(offset.skips_records(10), expected, "{offset:?}");
        }
    }

    #[test]
    fn a_group_that_release_0_4_leaves_out_counts_as_skipping() {
        let offset = serde_json::json!({"partition": PARTITION, "offset": 4, "metadata": ""});
        let commit = serde_json::json!({"mirror_epoch": 1, "groups": {"g": [offset], "h": []}});
        let commit: MirroredCommit = serde_json::from_str(&commit.to_string()).unwrap();
        assert!(!commit.wants_partitions);
        let uncopied = uncopied_offsets(&commit, serde_json::from_str(r#"["g"]"#).unwrap());
        assert!(uncopied.len() == 1 && uncopied["g"][0].skips_records(10));
        let report = CommitReport::Partitions(uncopied);
        let json = serde_json::to_string(&report).unwrap();
        assert_eq!(serde_json::from_str::<CommitReport>(&json).unwrap(), report);
    }
}
