//! Preferred elections, and elections from outside the ISR and the ELR. The ordinary election is
//! part of [`PartitionChange::settle`], and `eligible` elects from the ELR.

use std::cmp::Reverse;

use ringlog_config::{Overrides, allows_unclean_election};
use ringlog_protocol::types::{
    KafkaErrorCode, LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId, TopicIdPartition,
};
use ringlog_state::metadata::{ConfigResource, MetadataImage, PartitionImage};

use super::draft::{Draft, all_partitions, partition_name};
use super::partition_change::{NO_LEADER, PartitionChange};
use super::request::{ClusterReply, Heartbeat, PartitionResult, Rejection};
use super::soft_state::Report;
use crate::Controller;

/// The most automatic preferred elections in one entry, as in Kafka. The next tick continues.
pub(super) const REBALANCE_ELECTIONS_MAX: usize = 1000;

/// The most bytes of topic names in an ElectLeaders response, which repeats them per partition.
const RESULT_NAMES_SIZE_MAX: usize = 16 << 20;

/// A replica, the epoch of its last record, and its log end offset.
pub(super) type LogEnd = (NodeId, LeaderEpoch, Offset);

impl Controller {
    /// Stores a heartbeat's log end reports, and runs the elections that they make possible.
    pub(super) fn take_reports(&mut self, draft: &mut Draft, heartbeat: &Heartbeat) {
        for report in &heartbeat.leaderless {
            let of = report.partition;
            let is_current = self.image.partition(of).is_some_and(|state| {
                state.leader == NO_LEADER
                    && state.leader_epoch == report.leader_epoch
                    && state.replicas.contains(&heartbeat.node_id)
            });
            if is_current {
                let report = Report {
                    broker_epoch: heartbeat.broker_epoch,
                    leader_epoch: report.leader_epoch,
                    end: report.end,
                    evidence: report.evidence,
                };
                let reports = self.soft.reports.entry(of).or_default();
                reports.insert(heartbeat.node_id, report);
                self.recover(draft, of, false);
            }
        }
    }

    /// Retries the partitions with reports, because settings or broker states may have changed.
    pub(super) fn recover_all(&mut self, draft: &mut Draft) {
        let is_leaderless = |state: &PartitionImage| state.leader == NO_LEADER;
        let reports = &mut self.soft.reports;
        reports.retain(|of, _| self.image.partition(*of).is_some_and(is_leaderless));
        for &of in self.soft.reports.keys() {
            self.recover(draft, of, false);
        }
    }

    /// Gives a leaderless partition the active replica with the most complete log, if the rules
    /// allow it or an operator requested it. Returns whether it did.
    fn recover(&self, draft: &mut Draft, of: TopicIdPartition, is_requested: bool) -> bool {
        if self.elect_eligible(draft, of) {
            return true;
        }
        let elected = draft.change(of, |change, image| {
            if change.state.leader != NO_LEADER {
                return None;
            }
            let ends = self.log_ends(change, image)?;
            let reason = if is_best_possible(change, &ends) && !self.lacks_witnesses(change, image)
            {
                "no replica is known to have every committed record"
            } else if is_requested {
                "requested with ElectLeaders"
            } else if self.allows_unclean(of.topic_id) {
                "unclean.leader.election.enable is set"
            } else {
                return None;
            };
            let best = most_complete(&ends)?;
            let may_lose_records = !self.is_unused(change, image);
            change.set_isr(vec![best.0]);
            change.extra.elr.clear();
            change.extra.last_known_elr.clear();
            // This also applies to an unused partition: it only makes replicas keep more copies.
            change.record_unclean_election(image);
            Some((best, reason, may_lose_records))
        });
        let Some(((leader, _, end), reason, may_lose_records)) = elected.flatten() else {
            return false;
        };
        if may_lose_records {
            draft.notices.push(format!(
                "unclean leader election for {} ({reason}): the log of broker {leader} ends at \
                 offset {end}, and any records from that offset on are lost",
                partition_name(&self.image, of)
            ));
        }
        true
    }

    /// Returns whether every replica has reported that it has never held a record. After an unclean
    /// election, a replica with records may have left the assignment without being copied.
    fn is_unused(&self, change: &PartitionChange, image: &MetadataImage) -> bool {
        let is_unused = |id: &NodeId| {
            let report = self.report_of(change, image, *id);
            report.is_some_and(|it| it.evidence.is_unused && matches!(it.end, Some((_, 0))))
        };
        let extra = &change.extra;
        !extra.has_unclean_history
            && extra.unclean_epoch.is_none()
            && change.state.replicas.iter().all(is_unused)
    }

    /// Returns the log ends of the active, online replicas, or `None` until all active replicas
    /// have reported.
    pub(super) fn log_ends(
        &self,
        change: &PartitionChange,
        image: &MetadataImage,
    ) -> Option<Vec<LogEnd>> {
        let mut ends = Vec::new();
        for &id in change
            .state
            .replicas
            .iter()
            .filter(|id| image.is_active(**id))
        {
            let report = self.report_of(change, image, id)?;
            ends.extend(report.end.map(|(epoch, end)| (id, epoch, end)));
        }
        Some(ends)
    }

    /// Returns the current report of an active replica.
    pub(super) fn report_of(
        &self,
        change: &PartitionChange,
        image: &MetadataImage,
        id: NodeId,
    ) -> Option<&Report> {
        let report = self.soft.reports.get(&change.of)?.get(&id)?;
        let is_current = image.is_active(id)
            && report.leader_epoch == change.state.leader_epoch
            && report.broker_epoch == image.broker(id)?.broker_epoch;
        is_current.then_some(report)
    }

    pub(super) fn allows_unclean(&self, topic_id: TopicId) -> bool {
        let none = Overrides::new();
        let topic = self.image.topic(topic_id);
        let set = topic.and_then(|t| self.image.config(&ConfigResource::topic(t.name.clone())));
        allows_unclean_election(self.dynamic().settings(), set.map_or(&none, |set| &**set))
    }

    /// Moves leadership to the preferred replicas on the chosen brokers. Returns whether it has
    /// covered every partition.
    pub(super) fn rebalance_leaders(
        &self,
        draft: &mut Draft,
        is_chosen: impl Fn(NodeId) -> bool,
    ) -> bool {
        let imbalanced = all_partitions(&self.image).filter(|(_, state)| {
            state.replicas.first().is_some_and(|&id| {
                id != state.leader
                    && is_chosen(id)
                    && self.can_lead(&draft.image, state, id)
                    && !draft.image.is_degraded(state, id)
            })
        });
        let elections = Vec::from_iter(imbalanced.take(REBALANCE_ELECTIONS_MAX));
        for (of, _) in &elections {
            draft.change(*of, |change, image| change.elect_preferred(image));
        }
        elections.len() < REBALANCE_ELECTIONS_MAX
    }

    pub(super) fn elect_leaders(
        &self,
        draft: &mut Draft,
        is_unclean: bool,
        partitions: Option<Vec<(String, Vec<PartitionIndex>)>>,
    ) -> Result<ClusterReply, Rejection> {
        let mut results = Vec::new();
        let Some(partitions) = partitions else {
            for topic in self.image.topics() {
                for (state, index) in topic.partitions.iter().zip(0..) {
                    if needs_election(state, is_unclean) {
                        let outcome = self.elect_leader(draft, &topic.name, index, is_unclean);
                        results.push(PartitionResult::new(&topic.name, index, outcome));
                    }
                }
            }
            return Ok(ClusterReply::Partitions(results));
        };
        let sizes = partitions
            .iter()
            .map(|(name, indexes)| name.len().saturating_mul(indexes.len()));
        if sizes.fold(0, usize::saturating_add) > RESULT_NAMES_SIZE_MAX {
            let message = "The request names too many partitions. Split it into smaller ones.";
            return Err(Rejection::of(KafkaErrorCode::POLICY_VIOLATION, message));
        }
        for (topic, indexes) in partitions {
            for index in indexes {
                let outcome = self.elect_leader(draft, &topic, index, is_unclean);
                results.push(PartitionResult::new(&topic, index, outcome));
            }
        }
        Ok(ClusterReply::Partitions(results))
    }

    fn elect_leader(
        &self,
        draft: &mut Draft,
        name: &str,
        partition: PartitionIndex,
        is_unclean: bool,
    ) -> Result<(), Rejection> {
        let unknown =
            |message: String| Rejection::of(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message);
        let topic = self.image.topic_by_name(name);
        let topic = topic.ok_or_else(|| unknown(format!("No such topic as {name}")))?;
        let of = TopicIdPartition {
            topic_id: topic.topic_id,
            partition,
        };
        let is_needed = draft
            .change(of, |change, _| needs_election(&change.state, is_unclean))
            .ok_or_else(|| unknown(format!("No such partition as {name}-{partition}")))?;
        let (code, message) = if !is_needed {
            let message = "Leader election not needed for topic partition.";
            (KafkaErrorCode::ELECTION_NOT_NEEDED, message)
        } else if is_unclean {
            if self.recover(draft, of, true) {
                return Ok(());
            }
            let message = "Eligible topic partition leaders are not available.";
            (KafkaErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE, message)
        } else {
            if draft.change(of, |change, image| change.elect_preferred(image)) == Some(true) {
                return Ok(());
            }
            let message = "The preferred leader was not available.";
            (KafkaErrorCode::PREFERRED_LEADER_NOT_AVAILABLE, message)
        };
        Err(Rejection(code, message.to_owned()))
    }
}

fn needs_election(state: &PartitionImage, is_unclean: bool) -> bool {
    if is_unclean {
        state.leader == NO_LEADER
    } else {
        state.replicas.first() != Some(&state.leader)
    }
}

impl PartitionChange {
    /// Makes the first replica the leader, if it is in sync and not in maintenance.
    pub(super) fn elect_preferred(&mut self, image: &MetadataImage) -> bool {
        let preferred = self.state.replicas.first().copied();
        let preferred =
            preferred.filter(|id| self.state.isr.contains(id) && !image.is_in_maintenance(*id));
        self.state.leader = preferred.unwrap_or(self.state.leader);
        preferred.is_some()
    }
}

/// Returns whether waiting longer cannot bring back a better log than those in `ends`.
fn is_best_possible(change: &PartitionChange, ends: &[LogEnd]) -> bool {
    let (extra, replica_count) = (&change.extra, change.state.replicas.len());
    if !extra.elr.is_empty() {
        return false;
    }
    if !extra.last_known_elr.is_empty() {
        let has_reported = |id: &NodeId| ends.iter().any(|end| end.0 == *id);
        return extra.last_known_elr.iter().all(has_reported);
    }
    replica_count == 1 || (ends.len() == replica_count && ends.iter().all(|end| end.2 == 0))
}

/// Returns the log with the highest epoch and end. The replica order breaks ties.
pub(super) fn most_complete(ends: &[LogEnd]) -> Option<LogEnd> {
    // A log whose records were all deleted has no epoch, but the offsets below its end are used.
    let without_records = ends.iter().filter(|end| end.1 < 0);
    let used = without_records.map(|end| end.2).max().unwrap_or(0);
    let rank = |&(_, epoch, end): &LogEnd| Reverse((end >= used, epoch, end));
    ends.iter().copied().min_by_key(rank)
}
