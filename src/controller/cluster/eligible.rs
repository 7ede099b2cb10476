//! Elections from the eligible leader replicas (ELR).
//!
//! A restored backup or disk snapshot looks like a crash to its broker. An ELR member that cannot
//! rule that out is *unverified*, and leads only after its log has been compared with those of
//! other candidates. A sole candidate is compared with all other replicas, because any of them may
//! have been the last to leave the ISR.

use ringlog_protocol::types::{Monotonic, NodeId, Offset, TopicIdPartition};
use ringlog_state::metadata::MetadataImage;

use super::draft::{Draft, partition_name};
use super::elections::{LogEnd, most_complete};
use super::partition_change::{NO_LEADER, PartitionChange};
use super::request::{LogEvidence, ReplicaFault};
use crate::Controller;

/// The fewest logs whose comparison exposes an older copy.
const WITNESS_COUNT_MIN: usize = 2;

enum Choice {
    Leader(NodeId),
    /// The sole candidate leads, although another log has records that it may once have had.
    Disputed(LogEnd),
    /// The logs of these candidates end below an offset that a replica knows to be committed.
    Outdated(Vec<NodeId>, Offset),
}

impl Controller {
    /// Gives a leaderless partition a leader with every committed record, if the reports show one.
    /// Returns whether it did.
    pub(super) fn elect_eligible(&self, draft: &mut Draft, of: TopicIdPartition) -> bool {
        let now = draft.now;
        let choice = draft.change(of, |change, image| {
            let choice = self.choose(now, change, image)?;
            match &choice {
                Choice::Leader(id) => change.set_isr(vec![*id]),
                Choice::Disputed((id, ..)) => {
                    change.set_isr(vec![*id]);
                    change.record_unclean_election(image);
                }
                Choice::Outdated(ids, _) => {
                    for &id in ids {
                        change.apply_fault(image, id, ReplicaFault::MayLackTail);
                    }
                }
            }
            Some(choice)
        });
        if let Some(Some(Choice::Outdated(ids, committed_end))) = &choice {
            draft.notices.push(format!(
                "brokers {ids:?} are no longer eligible to lead {}: their logs lack committed \
                 records below offset {committed_end}, and may have been restored from a backup",
                partition_name(&self.image, of)
            ));
        }
        if let Some(Some(Choice::Disputed((id, _, end)))) = &choice {
            draft.notices.push(format!(
                "broker {id} leads {} from offset {end} as its last in-sync replica; other \
                 replicas quarantine their later records, which may have been committed if it was \
                 restored from a backup",
                partition_name(&self.image, of)
            ));
        }
        matches!(choice, Some(Some(Choice::Leader(_) | Choice::Disputed(_))))
    }

    fn choose(
        &self,
        now: Monotonic,
        change: &PartitionChange,
        image: &MetadataImage,
    ) -> Option<Choice> {
        let (replicas, extra) = (&change.state.replicas, &change.extra);
        if change.state.leader != NO_LEADER {
            return None;
        }
        let evidence = |id: NodeId| {
            let report = self.report_of(change, image, id)?;
            report.end.map(|_| report.evidence)
        };
        let mut eligible = replicas.iter().copied().filter(|id| extra.elr.contains(id));
        if let Some(id) = eligible.find(|id| evidence(*id).is_some_and(|it| !it.is_unverified)) {
            return Some(Choice::Leader(id));
        }
        let ends = self.log_ends(change, image)?;
        let ends_of = |ids: &[NodeId]| -> Vec<LogEnd> {
            ends.iter()
                .copied()
                .filter(|end| ids.contains(&end.0))
                .collect()
        };
        let witnesses = ends_of(&extra.elr);
        let mut best = most_complete(&witnesses)?;
        let has_enough = witnesses.len() >= change.min_isr(image).max(WITNESS_COUNT_MIN);
        if !has_enough && self.expects_more_reports(now, change, image) {
            return None;
        }
        // These logs are prefixes of complete ones, so one that is ahead has no less than `best`.
        for other in ends_of(&extra.last_known_elr) {
            if is_ahead(other, best) && evidence(other.0).is_some_and(|it| !it.has_gaps) {
                best = other;
            }
        }
        // After an unclean election, a high watermark may belong to the discarded history.
        let known = ends
            .iter()
            .filter(|end| is_ahead(**end, best) && !extra.has_unclean_history);
        let committed_end = known
            .filter_map(|end| Some(evidence(end.0)?.high_watermark))
            .max();
        Some(match committed_end.filter(|end| *end > best.2) {
            Some(end) => Choice::Outdated(witnesses.iter().map(|it| it.0).collect(), end),
            None if change.has_sole_candidate() => choose_longest(change, best, &ends, evidence)?,
            None => Choice::Leader(best.0),
        })
    }

    /// Returns whether the partition has one candidate, and a replica to compare it with is absent.
    pub(super) fn lacks_witnesses(&self, change: &PartitionChange, image: &MetadataImage) -> bool {
        let is_absent = |id: &NodeId| {
            image.broker(*id).is_some()
                && !change.extra.adding.contains(id)
                && self.report_of(change, image, *id).is_none()
        };
        change.has_sole_candidate() && change.state.replicas.iter().any(is_absent)
    }

    /// Returns whether a candidate or witness has not reported, or any replica is starting.
    fn expects_more_reports(
        &self,
        now: Monotonic,
        change: &PartitionChange,
        image: &MetadataImage,
    ) -> bool {
        let is_starting = |id: &NodeId| {
            self.soft.sessions.get(id).is_some_and(|it| it.is_starting)
                && self
                    .cluster
                    .is_some_and(|it| self.soft.is_live(now, *id, it.session_timeout))
        };
        change
            .candidates()
            .any(|id| self.report_of(change, image, id).is_none())
            || change.state.replicas.iter().any(is_starting)
            || self.lacks_witnesses(change, image)
    }
}

/// Prefers a log that continues the sole candidate's. Its further records may be committed, because
/// a high watermark lags after a crash.
fn choose_longest(
    change: &PartitionChange,
    candidate: LogEnd,
    ends: &[LogEnd],
    evidence: impl Fn(NodeId) -> Option<LogEvidence>,
) -> Option<Choice> {
    let (id, epoch, end) = candidate;
    let ahead = ends.iter().copied().filter(|it| is_ahead(*it, candidate));
    let Some(longest) = most_complete(&ahead.collect::<Vec<_>>()) else {
        return Some(Choice::Leader(id));
    };
    let other = evidence(longest.0)?;
    let is_continuation = (longest.1 == epoch || other.high_watermark >= end)
        && other.log_start_offset >= evidence(id)?.log_start_offset
        && !other.has_gaps
        && !change.extra.has_unclean_history;
    Some(if is_continuation {
        Choice::Leader(longest.0)
    } else {
        Choice::Disputed(candidate)
    })
}

/// A log whose records were all deleted has no epoch, so only its end offset counts.
fn is_ahead((_, epoch, end): LogEnd, (_, other_epoch, other_end): LogEnd) -> bool {
    if epoch < 0 || other_epoch < 0 {
        return end > other_end;
    }
    (epoch, end) > (other_epoch, other_end)
}
