//! Finds the replicas that count as lost, because their broker or their disk has not returned, or
//! because they are degraded and keep falling behind.

use std::time::Duration;

use ringlog_protocol::types::{MoveReason, NodeId, TopicIdPartition, Withdrawal};
use ringlog_state::metadata::PartitionImage;

use super::history::History;
use super::planner::Standing;
use super::progress::LagTrend;
use super::round::Round;

/// An offline or stalled log directory of a running broker, with replicas that are out of sync.
#[derive(Debug, Default)]
pub(super) struct FailedDirectory {
    pub(super) broker: usize,
    /// The planner's slots of those replicas, unless a move is removing them.
    pub(super) slots: Vec<usize>,
    is_lost: bool,
}

impl Round {
    /// Returns how much longer a broker or a disk has to return.
    fn time_left(&self, failed_for: Duration, history: &History) -> Duration {
        let settings = &self.planner.settings;
        // After an outage, one broker is always the last to return.
        let grace = history
            .outage_at
            .map(|at| (at + settings.window).since(self.now));
        let left = settings.dead_after.saturating_sub(failed_for);
        left.max(grace.unwrap_or_default())
    }

    pub(super) fn find_dead_broker(&mut self, history: &History) {
        for (index, member) in self.members.iter().enumerate() {
            if !member.is_missing() || member.condition.withdrawal.is_some() {
                continue;
            }
            let left = self.time_left(member.down_for, history);
            if left.is_zero() {
                self.planner.brokers[index].standing = Standing::Leaving(MoveReason::DeadBroker);
            } else {
                let (id, seconds) = (member.condition.id, left.as_secs() + 1);
                self.schedule
                    .notes
                    .push(format!("Broker {id} counts as dead in {seconds} s."));
            }
        }
    }

    pub(super) fn find_lost_directories(&mut self, history: &mut History) {
        let mut all = std::mem::take(&mut self.failed);
        history.failed_since.retain(|id, _| all.contains_key(id));
        for (directory, failed) in &mut all {
            let broker = &self.members[failed.broker].condition;
            let since = history.failed_since.entry(*directory).or_insert(self.now);
            if broker.withdrawal == Some(Withdrawal::Maintenance) {
                *since = self.now;
            }
            let left = self.time_left(self.now.since(*since), history);
            failed.is_lost = left.is_zero();
            let when = if failed.is_lost {
                self.planner.lost_slots.extend(&failed.slots);
                String::new()
            } else {
                format!(" in {} s", left.as_secs() + 1)
            };
            self.schedule.notes.push(format!(
                "A log directory of broker {} has failed, and its replicas count as dead{when}. To \
                 rebuild them on that broker, restart it without the directory in log.dirs.",
                broker.id
            ));
        }
        self.failed = all;
    }

    /// Tracks a replica's lag, and returns whether it has not shrunk for a window.
    pub(super) fn keeps_falling_behind(
        &self,
        of: TopicIdPartition,
        id: NodeId,
        history: &mut History,
    ) -> bool {
        let state = self.state(of);
        let broker = &self.members[self.indexes[&id]].condition;
        if !broker.is_degraded || broker.withdrawal.is_some() || state.isr.contains(&id) {
            return false;
        }
        let leader = self.indexes.get(&state.leader);
        let report = leader.and_then(|it| self.members[*it].report.as_ref());
        let Some(size) = report.and_then(|it| it.lag(of, id)) else {
            return false;
        };
        let first = LagTrend::new(self.now, size);
        let trend = history.lags.entry((of, id)).or_insert(first);
        trend.update(self.now, size, self.planner.settings.window)
    }

    /// Forgets the replicas that are no longer behind, and explains the moves of the others.
    pub(super) fn review_lags(&mut self, history: &mut History) {
        history.lags.retain(|_, it| it.updated_at == self.now);
        for (id, count) in &self.falling_behind_counts {
            self.schedule.notes.push(format!(
                "Replicas of the degraded broker {id} that keep falling behind, and count as dead: \
                 {count}."
            ));
        }
    }

    /// Returns the reason to rebuild a replica that is lost, if the mode permits that.
    pub(super) fn loss(&self, state: &PartitionImage, id: NodeId) -> Option<MoveReason> {
        if state.isr.contains(&id) {
            return None;
        }
        let (index, failed) = (self.indexes[&id], self.failed.get(&state.directory_of(id)));
        let is_offline = !self.members[index].condition.is_active || failed.is_some();
        let reason = match self.planner.brokers[index].standing {
            Standing::Leaving(reason) if is_offline => reason,
            _ => failed?.is_lost.then_some(MoveReason::DeadBroker)?,
        };
        (reason == MoveReason::Drain || self.planner.settings.is_auto()).then_some(reason)
    }

    /// Puts the repairs at the front of the plan, so that a long drain cannot keep their slots.
    pub(super) fn put_repairs_first(&mut self) {
        let mut changed = std::mem::take(&mut self.planner.changed);
        let reason = |index: usize| self.planner.partitions[index].reason;
        let count = changed.partition_point(|it| reason(*it) <= Some(MoveReason::DeadBroker));
        changed[..count].sort_by_cached_key(|index| {
            let state = self.state(self.keys[*index]);
            state
                .replicas
                .iter()
                .all(|id| self.loss(state, *id).is_none())
        });
        self.planner.changed = changed;
    }
}
