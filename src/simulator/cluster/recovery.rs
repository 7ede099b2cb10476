//! Checks of the nodes and their disks, and the conditions that a healed cluster must meet.

use std::path::{Path, PathBuf};
use std::time::Duration;

use ringlog_log_state::MetaProperties;
use ringlog_protocol::types::{DirectoryId, NodeId, Offset, TopicIdPartition};
use ringlog_state::metadata::SHARE_GROUP_STATE_TOPIC;

use super::checker::{PartitionHistory, Verdict};
use super::clients::{describe_voters, elect_unclean};
use super::event::Event;
use super::nodes::Cluster;
use super::plan::{Cleanup, LOG_DIRECTORY};
use crate::segments::Replica;

/// How long the healed cluster may take to meet one condition.
pub(super) const RECOVERY_TIME_MAX: Duration = Duration::from_secs(60);

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
const REQUEST_TIME_MAX: Duration = Duration::from_secs(3);

impl Cluster {
    /// Every ISR and ELR member can become leader, so its disk must have every committed offset.
    pub(super) fn check_candidates(&self) {
        let (metadata, records) = (self.shared.metadata(), self.shared.records.borrow());
        for (of, history) in metadata.live() {
            let committed_end = records.get(&of).map_or(0, |it| it.committed_end);
            let latest = &history.latest;
            let candidates = latest.isr.iter().chain(&latest.elr);
            for &id in candidates.filter(|id| history.loss.must_be_complete(**id)) {
                let end = self.replica(id, history, 1).end_offset();
                self.shared.count(Event::CandidateChecked);
                if end < committed_end {
                    self.shared.fail(format!(
                        "{}: node {id} can become leader, but its log ends at {end} and offsets \
                         below {committed_end} are committed: {latest:?}",
                        history.name
                    ));
                }
            }
        }
    }

    pub(super) fn replica(
        &self,
        id: NodeId,
        history: &PartitionHistory,
        segment_count_max: usize,
    ) -> Replica {
        let (sim, machine) = (&self.sim, self.machine(id));
        // A replica that was reassigned away and back stays in place until the metadata says so.
        let assigned = self.replica_directory(id, history);
        let others = self
            .shared
            .plan
            .directories
            .iter()
            .map(|root| Path::new(root).join(&history.name));
        let retired = self.retired_sources(id).filter(|path| {
            history.is_set_aside_as(&path.file_name().unwrap_or_default().to_string_lossy())
        });
        let mut candidates = [assigned.clone()].into_iter().chain(others).chain(retired);
        let directory = candidates
            .find(|it| !sim.files(machine, it).is_empty())
            .unwrap_or(assigned);
        Replica::read(sim, machine, &directory, segment_count_max)
            .with_journal(sim, machine, &directory)
    }

    /// Succeeds if all nodes serve, and all replicas are intact and in sync.
    pub(super) fn check_in_sync(&mut self) -> Verdict {
        if let Some(id) = self.nodes.keys().find(|id| !self.is_serving(**id)) {
            return Err(format!("node {id} is not serving"));
        }
        self.shared.metadata().check_in_sync()?;
        if let Some(id) = self
            .nodes
            .keys()
            .find(|id| self.is_moving_between_disks(**id))
        {
            return Err(format!("node {id} is moving a replica between its disks"));
        }
        if let Some(corruption) = &self.corruption {
            let (node, path) = (corruption.node, &corruption.path);
            let contents = self.sim.file_contents(self.machine(node), path);
            if contents.is_some_and(|contents| contents.starts_with(&corruption.prefix)) {
                return Err(format!("{} on node {node} is corrupt", path.display()));
            }
        }
        self.corruption = None;
        self.shared.metadata().all_in_sync();
        if std::mem::take(&mut self.is_rebuilding) {
            self.shared.count(Event::Rebuilt);
        }
        Ok(())
    }

    /// Succeeds if exactly the controllers, with their current disks, are voters and caught up.
    pub(super) fn check_quorum(&mut self) -> Verdict {
        self.check_voters(self.shared.plan.controllers())
    }

    pub(super) fn check_voters(&mut self, ids: Vec<NodeId>) -> Verdict {
        let voters = self.run_client(REQUEST_TIME_MAX, describe_voters).flatten();
        let expected = ids
            .into_iter()
            .map(|id| Some((id, self.directory_id(id, LOG_DIRECTORY)?)));
        let expected: Option<Vec<_>> = expected.collect();
        if voters.is_some() && voters == expected {
            Ok(())
        } else {
            Err(format!("the voters are {voters:?}, not {expected:?}"))
        }
    }

    /// Returns where the metadata places a node's replica.
    pub(super) fn replica_directory(&self, id: NodeId, history: &PartitionHistory) -> PathBuf {
        let is_assigned = |directory| history.latest.directories.contains(&directory);
        let mut others = self.shared.plan.directories[1..].iter();
        let root = others.find(|root| self.directory_id(id, root).is_some_and(is_assigned));
        Path::new(root.unwrap_or(&LOG_DIRECTORY)).join(&history.name)
    }

    fn directory_id(&self, id: NodeId, root: &str) -> Option<DirectoryId> {
        let path = Path::new(root).join("meta.properties");
        let text = String::from_utf8(self.sim.file_contents(self.machine(id), &path)?).ok()?;
        Some(MetaProperties::decode(&text).ok()?.directory_id)
    }

    /// Does what an operator must do for a partition that has lost its last eligible replica.
    pub(super) fn elect_where_necessary(&mut self) {
        if !self.nodes.keys().all(|id| self.is_serving(*id)) {
            return;
        }
        // A replica that its broker had no time to create counts as lost (docs/limitations.md).
        let is_new = |of: TopicIdPartition| {
            let records = self.shared.records.borrow();
            records.get(&of).is_none_or(|it| it.committed_end == 0)
        };
        let leaderless: Vec<_> = (self.shared.metadata().live())
            .filter(|(of, it)| {
                let was_never_created = it.topic.min_isr == 1 && is_new(*of);
                it.latest.leader < 0 && (it.loss.may_need_unclean_election || was_never_created)
            })
            .map(|(of, history)| (history.topic.name, of.partition))
            .collect();
        for (topic, index) in leaderless {
            self.run_client(REQUEST_TIME_MAX, |link| elect_unclean(link, topic, index));
        }
    }

    /// Runs until `check` succeeds. Its last error is a violation if that takes too long.
    pub(super) fn eventually(&mut self, check: impl Fn(&mut Cluster) -> Verdict) {
        let deadline = self.sim.now() + RECOVERY_TIME_MAX;
        while !self.shared.has_failed() {
            match check(self) {
                Ok(()) => return,
                Err(text) if self.sim.now() >= deadline => {
                    let text = format!("{RECOVERY_TIME_MAX:?} after the last fault, {text}");
                    self.shared.fail(text);
                }
                Err(_) => self.run_for(CHECK_INTERVAL),
            }
        }
    }

    /// Succeeds if each partition's replicas are identical, and no other copies are left.
    pub(super) fn check_disks(&self) -> Verdict {
        let metadata = self.shared.metadata();
        metadata.check_deletions()?;
        for id in self.shared.plan.ids() {
            let roots = self.shared.plan.directories.iter();
            let names = roots.flat_map(|it| self.sim.directories(self.machine(id), Path::new(it)));
            let names: Vec<_> = names.collect();
            for (index, name) in names.iter().enumerate() {
                if names[..index].contains(name) {
                    return Err(format!("node {id} has {name} in two log directories"));
                }
                let mut assigned = metadata.live();
                let is_expected = assigned.any(|(_, it)| {
                    // After an unclean election, a copy in quarantine is left to the operator.
                    let is_kept = it.is_set_aside_as(name) && it.was_ever_unclean();
                    is_kept || (it.name == *name && it.latest.replicas.contains(&id))
                });
                // Committed records that a truncation removed outlive their topic.
                let is_saved = metadata.partitions.values().any(|it| {
                    it.is_set_aside_as(name)
                        && name.ends_with("-stray")
                        && (it.loss.is_permitted || it.was_ever_unclean())
                });
                // A broker deletes neither a second copy nor a replica that it cannot inspect.
                let is_doubtful = self.nodes[&id]
                    .second_copies
                    .union(&self.nodes[&id].unlisted)
                    .any(|it| name.starts_with(&format!("{it}.")) && name.ends_with("-stray"));
                // Segments and batches that recovery took out of a log outlive their replica.
                let mut files = self.shared.plan.directories.iter().flat_map(|root| {
                    self.sim
                        .files(self.machine(id), &Path::new(root).join(name))
                });
                let is_unserved = name.ends_with("-stray")
                    && files.all(|it| it.ends_with(".stray") || it.ends_with(".truncated"));
                if !is_expected
                    && !is_unserved
                    && !is_saved
                    && !is_doubtful
                    && !name.starts_with("__cluster_metadata")
                {
                    return Err(format!("node {id} still has the directory {name}"));
                }
            }
        }
        for (_, history) in metadata.live() {
            self.compare_replicas(history, 0)
                .map_err(|text| format!("{}: {text}", history.name))?;
        }
        Ok(())
    }

    /// Batches that end below `log_start` may differ: a follower truncates no further than that.
    pub(super) fn compare_replicas(
        &self,
        history: &PartitionHistory,
        log_start: Offset,
    ) -> Verdict {
        let leader_id = history.latest.leader;
        if leader_id < 0 {
            return Err("there is no leader".to_owned());
        }
        let leader = self.replica(leader_id, history, usize::MAX);
        for &id in history
            .latest
            .replicas
            .iter()
            .filter(|it| **it != leader_id)
        {
            let follower = self.replica(id, history, usize::MAX);
            let start = leader.start_offset().max(follower.start_offset());
            // The share coordinator deletes old records; its topic is never compacted.
            let cleanup = match history.topic.name {
                SHARE_GROUP_STATE_TOPIC => &Cleanup::DeleteRecords,
                _ => &history.topic.cleanup,
            };
            let may_start_later = matches!(cleanup, Cleanup::DeleteRecords | Cleanup::Retention)
                || history.topic.local_retention.is_some();
            let is_equal = match cleanup {
                Cleanup::Compaction => leader.latest_values() == follower.latest_values(),
                _ => {
                    leader.batches_from(start.max(log_start))
                        == follower.batches_from(start.max(log_start))
                }
            };
            let [ours, theirs] = [&follower, &leader].map(|it| it.start_offset()..it.end_offset());
            if !is_equal || ours.end != theirs.end || (start > 0 && !may_start_later) {
                return Err(format!(
                    "offsets {ours:?} on node {id} differ from {theirs:?} on leader {leader_id}"
                ));
            }
            self.shared.count(Event::ReplicasCompared);
            if !self
                .replica_directory(id, history)
                .starts_with(LOG_DIRECTORY)
            {
                self.shared.count(Event::SecondDirectory);
            }
        }
        Ok(())
    }
}
