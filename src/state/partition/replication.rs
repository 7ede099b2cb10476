//! The leader's side of replication: promotion, follower fetches and ISR changes.

use std::time::Duration;

use ringlog_log_state::LogState;
use ringlog_protocol::types::{LeaderEpoch, Monotonic, NodeId, Offset};

use super::delay::Delay;
use super::event::{LeaderEffect, LeaderPolicy, Progress};
use super::isr::{Assignment, FollowerFetch, FollowerProgress, IsrProposal, LeaderOffsets};
use super::lag::{FollowerLag, Lags};
use super::leader::Leader;

impl Leader {
    /// Like [`Leader::new`], for a follower that knows `high_watermark` to be committed.
    pub fn promoted(
        node_id: NodeId,
        policy: LeaderPolicy,
        progress: Progress,
        high_watermark: Offset,
        log: &LogState,
    ) -> Leader {
        assert!(
            high_watermark <= log.log_end_offset,
            "high watermark {high_watermark} is above log end offset {}",
            log.log_end_offset
        );
        let mut leader = Leader::new(node_id, policy, progress, log);
        leader.high_watermark = leader.high_watermark.max(high_watermark);
        leader
    }

    /// Takes the metadata's state of a partition that this node leads.
    pub fn assign(
        &mut self,
        now: Monotonic,
        leader_epoch: LeaderEpoch,
        assignment: Assignment<'_>,
        log: &mut LogState,
        effects: &mut Vec<LeaderEffect>,
    ) {
        if leader_epoch == self.leader_epoch() {
            self.isr.update(now, assignment);
            self.advance_high_watermark(log, effects);
        } else {
            self.lags = Lags::default();
            self.become_leader(now, leader_epoch, assignment, log, effects);
        }
    }

    /// An earlier leader may have committed more than this one knows (KAFKA-7128).
    fn possibly_committed_end(&self) -> Offset {
        self.high_watermark.max(self.leader_epoch_start_offset)
    }

    /// Counts a follower's progress.
    pub fn follower_fetched(
        &mut self,
        now: Monotonic,
        fetch: FollowerFetch,
        log: &LogState,
        effects: &mut Vec<LeaderEffect>,
    ) {
        assert!(
            fetch.offset <= log.log_end_offset,
            "a follower at offset {} has diverged from a log that ends at {}",
            fetch.offset,
            log.log_end_offset
        );
        let offsets = LeaderOffsets {
            log_start: log.log_start_offset,
            committed_end: self.possibly_committed_end(),
            readable_end: self.progress.written_end,
        };
        self.isr.fetched(now, fetch, offsets);
        let before = self.high_watermark;
        self.advance_high_watermark(log, effects);
        if self.high_watermark > before {
            self.replicated_at = Some(now);
        }
    }

    /// Looks for followers that lag by more than `lag_max`. The driver calls it periodically.
    pub fn check_followers(
        &mut self,
        now: Monotonic,
        lag_max: Duration,
        log: &LogState,
        effects: &mut Vec<LeaderEffect>,
    ) {
        self.isr.check_lag(now, lag_max, self.progress.written_end);
        self.advance_high_watermark(log, effects);
        let committed_end = self.possibly_committed_end();
        self.lags.check(now, self.isr.followers(), committed_end);
    }

    /// Returns the followers to compare if part of the ISR has held a commit back since the
    /// previous call. The driver calls it periodically.
    pub fn check_delay(&mut self) -> Option<Delay> {
        let own_end = self.stored_end();
        self.delays
            .check(self.isr.followers(), own_end, self.high_watermark)
    }

    /// Returns the followers that were outside the ISR at the last [`Leader::check_followers`].
    pub fn follower_lags(&self) -> impl Iterator<Item = &FollowerLag> {
        self.lags.all()
    }

    /// The ISR change to send to the controller, again and again until the metadata changes.
    pub fn isr_proposal(&self) -> Option<&IsrProposal> {
        self.isr
            .proposal()
            .filter(|_| self.check_leadership(-1).is_ok())
    }

    pub fn followers(&self) -> &[FollowerProgress] {
        self.isr.followers()
    }

    pub fn isr_count(&self) -> usize {
        self.isr.count()
    }

    pub fn is_under_min_isr(&self) -> bool {
        self.isr.count() < self.isr.required(self.policy.min_insync_replicas)
    }

    /// Returns whether every follower that can become leader has deleted the records below
    /// `offset`. Below the minimum ISR, that includes eligible replicas that are out of reach.
    pub fn have_followers_deleted(&self, offset: Offset) -> bool {
        !self.is_under_min_isr() && self.isr.maximal().all(|it| it.log_start_offset >= offset)
    }

    /// Returns whether every replica that can become leader ends at `end`, as this one does. The
    /// high watermark does not show that a follower has truncated an earlier leader's records.
    pub fn do_all_end_at(&self, end: Offset) -> bool {
        self.high_watermark == end
            && self.isr.committed_end(end, self.policy.min_insync_replicas) == Some(end)
    }

    /// Returns whether the high watermark is new to a follower, which is then taken to know it.
    pub fn notify_high_watermark(&mut self, node_id: NodeId) -> bool {
        self.isr.mark_sent(node_id, self.high_watermark)
    }

    /// For simulations only: acknowledges without waiting for followers.
    pub fn ignore_followers(&mut self) {
        self.ignores_followers = true;
    }
}
