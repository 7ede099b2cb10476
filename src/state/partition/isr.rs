//! The replicas of a partition as its leader sees them: their progress, and the ISR.
//!
//! Only the controller changes the ISR. The leader proposes one change at a time and, until the
//! metadata shows a higher partition epoch, waits for the members of both the old and the new ISR.

use std::time::Duration;

use ringlog_protocol::types::{Monotonic, NodeId, Offset};

use crate::metadata::default_min_isr;

/// How long a follower that is about to join the ISR holds back the high watermark without
/// fetching again.
pub const JOIN_TIME_MAX: Duration = Duration::from_secs(1);

/// A follower that works off a burst may take this many times `replica.lag.time.max.ms` for it.
const LAG_PERIODS_PER_BACKLOG_MAX: u32 = 8;

/// A partition's replicas according to the metadata.
#[derive(Clone, Copy, Debug)]
pub struct Assignment<'a> {
    pub partition_epoch: i32,
    pub replicas: &'a [NodeId],
    pub isr: &'a [NodeId],
    /// The number of replicas, without those that a reassignment is still adding.
    pub replication_factor: usize,
    /// Replicas outside the ISR can be elected, so nothing more may be committed without them.
    pub has_eligible_leaders: bool,
}

/// A follower's Fetch that has passed the leader epoch and divergence checks.
#[derive(Clone, Copy, Debug)]
pub struct FollowerFetch {
    pub node_id: NodeId,
    pub broker_epoch: i64,
    /// The follower has stored everything below this offset.
    pub offset: Offset,
    pub log_start_offset: Offset,
    /// Its broker is registered with this epoch, unfenced, not shutting down and not left out as
    /// degraded.
    pub is_eligible: bool,
}

/// An ISR that the leader asks the controller for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IsrProposal {
    pub partition_epoch: i32,
    pub isr: Vec<NodeId>,
    /// The new members, with the broker epochs of their fetches.
    pub added: Vec<(NodeId, i64)>,
}

/// The leader's offsets at the time of a fetch.
#[derive(Clone, Copy)]
pub(super) struct LeaderOffsets {
    pub(super) log_start: Offset,
    /// A follower needs all records below this offset to join the ISR.
    pub(super) committed_end: Offset,
    pub(super) readable_end: Offset,
}

/// One follower's progress in the current leader epoch.
#[derive(Clone, Debug)]
pub struct FollowerProgress {
    pub node_id: NodeId,
    /// `None` until its first fetch.
    pub end: Option<Offset>,
    pub log_start_offset: Offset,
    pub is_in_sync: bool,
    broker_epoch: i64,
    /// It has everything that the leader had at this time.
    caught_up_at: Monotonic,
    /// The time of its last fetch, and the leader's end then.
    last_fetch: Option<(Monotonic, Offset)>,
    /// An earlier such pair, which stays until the follower reaches it. With several appends in
    /// flight, it never reaches that of its last acknowledgement.
    target: Option<(Monotonic, Offset)>,
    /// When `end` last rose.
    advanced_at: Monotonic,
    /// When it had used half of its time to catch up, and how many offsets it lacked then.
    backlog: Option<(Monotonic, Offset)>,
    /// It keeps up but is not in the ISR yet. Under constant load it could never reach a high
    /// watermark that did not wait for it.
    is_joining: bool,
    sent_high_watermark: Offset,
}

impl FollowerProgress {
    fn new(node_id: NodeId, now: Monotonic) -> FollowerProgress {
        FollowerProgress {
            node_id,
            end: None,
            log_start_offset: -1,
            is_in_sync: false,
            broker_epoch: -1,
            caught_up_at: now,
            last_fetch: None,
            target: None,
            advanced_at: now,
            backlog: None,
            is_joining: false,
            sent_high_watermark: -1,
        }
    }

    /// The time of its last fetch, or else when the leader began to expect one.
    pub fn heard_at(&self) -> Monotonic {
        self.last_fetch.map_or(self.caught_up_at, |(at, _)| at)
    }

    /// Returns whether its backlog shrinks fast enough. Kafka would not have appended a pipelined
    /// burst yet, so the burst alone must not remove a follower.
    fn is_draining(&self, now: Monotonic, lag_max: Duration, leader_end: Offset) -> bool {
        self.backlog
            .zip(self.end)
            .is_some_and(|((since, count), end)| {
                let periods = now.since(since).div_duration_f64(lag_max);
                let left = 1.0 - periods / f64::from(LAG_PERIODS_PER_BACKLOG_MAX);
                ((leader_end - end) as f64) < left * count as f64
                    && now.since(self.advanced_at) <= lag_max
            })
    }

    /// Records a fetch, and returns whether the follower keeps up with the leader.
    fn fetched(&mut self, now: Monotonic, fetch: FollowerFetch, leader_end: Offset) -> bool {
        if fetch.broker_epoch > self.broker_epoch {
            // A restarted broker may have less than before.
            (self.end, self.last_fetch) = (None, None);
            (self.broker_epoch, self.log_start_offset) = (fetch.broker_epoch, -1);
        }
        // A fetch that still waits on an abandoned connection repeats an older offset.
        if self.end < Some(fetch.offset) {
            (self.end, self.advanced_at) = (Some(fetch.offset), now);
        }
        self.log_start_offset = self.log_start_offset.max(fetch.log_start_offset);
        let previous = self.last_fetch.replace((now, leader_end));
        let reached = self.target.take_if(|(_, end)| fetch.offset >= *end);
        self.target.get_or_insert((now, leader_end));
        let caught_up_at = match (previous, reached) {
            _ if fetch.offset >= leader_end => now,
            (Some((at, end)), _) if fetch.offset >= end => at,
            (_, Some((at, _))) => at,
            _ => return false,
        };
        self.caught_up_at = self.caught_up_at.max(caught_up_at);
        now.since(caught_up_at) <= JOIN_TIME_MAX
    }
}

#[derive(Debug, Default)]
pub(super) struct InSyncReplicas {
    leader_id: NodeId,
    partition_epoch: i32,
    replication_factor: usize,
    has_eligible_leaders: bool,
    followers: Vec<FollowerProgress>,
    proposal: Option<IsrProposal>,
}

impl InSyncReplicas {
    /// Starts a leader epoch. The followers' progress is unknown until they fetch.
    pub(super) fn new(leader_id: NodeId, now: Monotonic, assignment: Assignment<'_>) -> Self {
        let mut replicas = InSyncReplicas {
            leader_id,
            ..InSyncReplicas::default()
        };
        replicas.assign(now, assignment);
        replicas
    }

    /// Takes a change within the leader epoch. Any change settles the pending proposal.
    pub(super) fn update(&mut self, now: Monotonic, assignment: Assignment<'_>) {
        if assignment.partition_epoch > self.partition_epoch {
            self.assign(now, assignment);
        }
    }

    fn assign(&mut self, now: Monotonic, assignment: Assignment<'_>) {
        assert!(
            assignment.isr.contains(&self.leader_id),
            "a leader is in its ISR"
        );
        self.partition_epoch = assignment.partition_epoch;
        self.replication_factor = assignment.replication_factor;
        self.has_eligible_leaders = assignment.has_eligible_leaders;
        self.proposal = None;
        let known = std::mem::take(&mut self.followers);
        for &node_id in assignment.replicas {
            if node_id == self.leader_id {
                continue;
            }
            let follower = known.iter().find(|it| it.node_id == node_id).cloned();
            let mut follower = follower.unwrap_or_else(|| FollowerProgress::new(node_id, now));
            let is_in_sync = assignment.isr.contains(&node_id);
            if is_in_sync && !follower.is_in_sync {
                follower.caught_up_at = now;
            }
            (follower.is_in_sync, follower.is_joining) = (is_in_sync, false);
            self.followers.push(follower);
        }
    }

    pub(super) fn check_invariants(&self, log_end_offset: Offset) {
        let proposal = self.proposal.as_ref();
        for follower in &self.followers {
            let id = follower.node_id;
            assert!(
                id != self.leader_id && follower.end <= Some(log_end_offset),
                "{self:?}"
            );
            assert!(!(follower.is_in_sync && follower.is_joining), "{self:?}");
            if let Some(proposal) = proposal {
                let is_new = proposal.isr.contains(&id) && !follower.is_in_sync;
                assert_eq!(
                    is_new,
                    proposal.added.iter().any(|it| it.0 == id),
                    "{self:?}"
                );
            }
        }
        assert!(
            proposal.is_none_or(|it| it.partition_epoch == self.partition_epoch),
            "{self:?}"
        );
    }

    pub(super) fn followers(&self) -> &[FollowerProgress] {
        &self.followers
    }

    pub(super) fn proposal(&self) -> Option<&IsrProposal> {
        self.proposal.as_ref()
    }

    /// The size of the committed ISR.
    pub(super) fn count(&self) -> usize {
        1 + self.followers.iter().filter(|it| it.is_in_sync).count()
    }

    /// The members that a write with acks=all needs (Kafka's `Partition.effectiveMinIsr`). The
    /// controller may have a higher minimum than this broker; eligible leaders show that.
    pub(super) fn required(&self, min_insync_replicas: Option<u32>) -> usize {
        let default = default_min_isr(self.replication_factor);
        let min_isr = min_insync_replicas.map_or(default, |it| it as usize);
        if self.has_eligible_leaders {
            (self.count() + 1).max(min_isr)
        } else {
            self.replication_factor.min(min_isr)
        }
    }

    /// The followers that are in the ISR, or may already be in the controller's.
    pub(super) fn maximal(&self) -> impl Iterator<Item = &FollowerProgress> {
        let proposed = self.proposal.as_ref().map_or(&[][..], |it| &it.isr);
        let followers = self.followers.iter();
        followers.filter(move |it| it.is_in_sync || proposed.contains(&it.node_id))
    }

    /// The end of what every member has. `None` while one of them is unknown, or the ISR is below
    /// its minimum: the high watermark then stands still (KIP-966).
    pub(super) fn committed_end(&self, own_end: Offset, min_isr: Option<u32>) -> Option<Offset> {
        if self.count() < self.required(min_isr) {
            return None;
        }
        let joining = self.followers.iter().filter(|it| it.is_joining);
        let mut members = self.maximal().chain(joining);
        members.try_fold(own_end, |end, follower| Some(end.min(follower.end?)))
    }

    /// Records a fetch, and proposes to add its sender to the ISR if it has caught up.
    pub(super) fn fetched(&mut self, now: Monotonic, fetch: FollowerFetch, own: LeaderOffsets) {
        let mut followers = self.followers.iter_mut();
        let follower = followers.find(|it| it.node_id == fetch.node_id);
        let Some(follower) = follower.filter(|it| fetch.broker_epoch >= it.broker_epoch) else {
            return;
        };
        let keeps_up = follower.fetched(now, fetch, own.readable_end);
        let is_candidate = fetch.is_eligible && !follower.is_in_sync;
        follower.is_joining = is_candidate && keeps_up;
        // With the log start, so that an election cannot bring deleted records back.
        let is_complete =
            fetch.offset >= own.committed_end && fetch.log_start_offset >= own.log_start;
        if is_candidate && is_complete && self.proposal.is_none() {
            let added = vec![(fetch.node_id, fetch.broker_epoch)];
            self.propose(added, |it| it.is_in_sync || it.node_id == fetch.node_id);
        }
    }

    /// Proposes to remove the members that have not caught up for longer than `lag_max`.
    pub(super) fn check_lag(&mut self, now: Monotonic, lag_max: Duration, leader_end: Offset) {
        for follower in &mut self.followers {
            let is_recent = |(at, _)| now.since(at) <= JOIN_TIME_MAX;
            follower.is_joining &= follower.last_fetch.is_some_and(is_recent);
            let is_behind = now.since(follower.caught_up_at) > lag_max / 2;
            let current = follower.end.map(|end| (now, leader_end - end));
            follower.backlog = follower.backlog.or(current).filter(|_| is_behind);
        }
        let lags = |it: &FollowerProgress| {
            it.is_in_sync
                && it.end < Some(leader_end)
                && now.since(it.caught_up_at) > lag_max
                && !it.is_draining(now, lag_max, leader_end)
        };
        if self.proposal.is_none() && self.followers.iter().any(lags) {
            self.propose(Vec::new(), |it| it.is_in_sync && !lags(it));
        }
    }

    fn propose(
        &mut self,
        added: Vec<(NodeId, i64)>,
        is_member: impl Fn(&FollowerProgress) -> bool,
    ) {
        let mut isr = vec![self.leader_id];
        isr.extend(
            self.followers
                .iter()
                .filter(|it| is_member(it))
                .map(|it| it.node_id),
        );
        self.proposal = Some(IsrProposal {
            partition_epoch: self.partition_epoch,
            isr,
            added,
        });
    }

    /// Returns whether a follower has not been sent this high watermark yet, and records it as
    /// sent.
    pub(super) fn mark_sent(&mut self, node_id: NodeId, high_watermark: Offset) -> bool {
        let follower = self.followers.iter_mut().find(|it| it.node_id == node_id);
        follower.is_some_and(|it| {
            std::mem::replace(&mut it.sent_high_watermark, high_watermark) < high_watermark
        })
    }
}
