//! The leader of a partition.

use std::time::Duration;

use ringlog_config::AckClass;
use ringlog_log_state::{LogState, SequenceVerdict, TransactionStatus};
use ringlog_protocol::types::{KafkaErrorCode, LeaderEpoch, Monotonic, NodeId, Offset, Timestamp};

use super::delay::Delays;
use super::event::{
    Acks, BatchSummary, Event, LeaderEffect, LeaderPolicy, ProduceResult, Progress, Ticket,
};
use super::isr::{Assignment, InSyncReplicas};
use super::lag::Lags;
use crate::purgatory::DelayedProduce;

/// How often a batch with acks=0 that is not written in time checks whether its disk hangs.
const HELD_BACK_INTERVAL: Duration = Duration::from_secs(1);

/// How often an overdue batch with acks=all checks whether its followers still advance.
const OVERDUE_INTERVAL: Duration = Duration::from_millis(100);

/// How far a reader may see (`isolation.level`, and what followers read).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    /// Followers: all that is written.
    LogEnd,
    /// Consumers: up to the high watermark.
    ReadUncommitted,
    /// Consumers: up to the last stable offset.
    ReadCommitted,
}

/// Whether the partition takes requests, and otherwise which error it returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Role {
    Leading,
    NotLeading,
    /// Reads only, up to the high watermark that was reached.
    Full,
    Failed,
    Deleted,
}

impl Role {
    fn check_read(self) -> Result<(), KafkaErrorCode> {
        match self {
            Role::Full => Ok(()),
            role => role.check_append(),
        }
    }

    fn check_append(self) -> Result<(), KafkaErrorCode> {
        match self {
            Role::Leading => Ok(()),
            Role::Full => Err(KafkaErrorCode::KAFKA_STORAGE_ERROR),
            Role::NotLeading => Err(KafkaErrorCode::NOT_LEADER_OR_FOLLOWER),
            Role::Failed => Err(KafkaErrorCode::KAFKA_STORAGE_ERROR),
            Role::Deleted => Err(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        }
    }
}

/// A request that waits for an acknowledgement.
#[derive(Debug)]
struct Waiter {
    ticket: Ticket,
    acks: Acks,
    base_offset: Offset,
    log_append_time: Timestamp,
    timeout: Duration,
}

impl Waiter {
    fn success(&self, log: &LogState) -> ProduceResult {
        ProduceResult {
            error: KafkaErrorCode::NONE,
            error_message: None,
            base_offset: self.base_offset,
            log_append_time: self.log_append_time,
            log_start_offset: log.log_start_offset,
        }
    }
}

/// A batch whose fate the next leader decides.
pub struct Uncommitted {
    pub ticket: Ticket,
    /// The epoch in which it was appended.
    pub leader_epoch: LeaderEpoch,
    /// The response if it gets committed.
    pub outcome: ProduceResult,
    pub deadline: Monotonic,
}

/// The leader of one partition. Lives on the shard that owns it.
///
/// **Invariant:** `durable_end <= written_end <= log_end_offset`, `high_watermark` never decreases,
/// and every waiter in a queue waits for an offset above what that queue has reached.
#[derive(Debug)]
pub struct Leader {
    node_id: NodeId,
    pub(super) policy: LeaderPolicy,
    role: Role,
    leader_epoch: LeaderEpoch,
    pub(super) leader_epoch_start_offset: Offset,
    pub(super) isr: InSyncReplicas,
    pub(super) delays: Delays,
    pub(super) lags: Lags,
    pub(super) progress: Progress,
    pub(super) high_watermark: Offset,
    /// When a follower last raised the high watermark. That restarts the timeouts of acks=all,
    /// because the retry of a batch that is only queued would duplicate it.
    pub(super) replicated_at: Option<Monotonic>,
    /// Set only by simulations, which must detect it.
    pub(super) ignores_followers: bool,
    /// acks=0 and acks=1, by the `written_end` that they need.
    waiting_for_write: DelayedProduce<Waiter>,
    /// acks=all, by the high watermark that they need.
    waiting_for_commit: DelayedProduce<Waiter>,
    /// The time of the last [`LeaderEffect::SetTimer`], until it has come.
    timer: Option<Monotonic>,
}

impl Leader {
    /// A partition that does not lead yet. `progress` is the log's after recovery: on one node all
    /// that recovery kept.
    pub fn new(
        node_id: NodeId,
        policy: LeaderPolicy,
        progress: Progress,
        log: &LogState,
    ) -> Leader {
        let leader = Leader {
            node_id,
            policy,
            role: Role::NotLeading,
            leader_epoch: -1,
            leader_epoch_start_offset: log.log_end_offset,
            isr: InSyncReplicas::default(),
            delays: Delays::default(),
            lags: Lags::default(),
            progress,
            high_watermark: log.log_start_offset,
            replicated_at: None,
            ignores_followers: false,
            waiting_for_write: DelayedProduce::default(),
            waiting_for_commit: DelayedProduce::default(),
            timer: None,
        };
        leader.check_progress(progress, log);
        leader
    }

    /// Handles one event, and appends its effects to `effects` in order.
    pub fn handle(
        &mut self,
        now: Monotonic,
        event: Event,
        log: &mut LogState,
        effects: &mut Vec<LeaderEffect>,
    ) {
        match event {
            Event::BecomeLeader {
                leader_epoch,
                replicas,
                isr,
            } => {
                let assignment = Assignment {
                    partition_epoch: 0,
                    replicas: &replicas,
                    isr: &isr,
                    replication_factor: replicas.len(),
                    has_eligible_leaders: false,
                };
                self.become_leader(now, leader_epoch, assignment, log, effects);
            }
            Event::Produce {
                ticket,
                batch,
                acks,
                deadline,
            } => match self.append(ticket, &batch, acks, deadline.since(now), log, effects) {
                Ok((waiter, end)) => self.park(waiter, end, deadline, log, effects),
                Err(outcome) => effects.push(LeaderEffect::Complete { ticket, outcome }),
            },
            Event::Progress(progress) => self.take_progress(progress, log, effects),
            Event::Timer { is_disk_hanging } => self.expire(now, is_disk_hanging, log, effects),
            Event::PolicyChanged(policy) => {
                self.policy = policy;
                self.advance_high_watermark(log, effects);
            }
            Event::LogFailed => self.leave(Role::Failed, effects),
            Event::LogFull => self.leave(Role::Full, effects),
            Event::Resign => self.leave(Role::NotLeading, effects),
            Event::Deleted => self.leave(Role::Deleted, effects),
        }
    }

    /// Asserts the invariants that hold between any two steps.
    #[cold]
    pub fn check_invariants(&self, log: &LogState) {
        let (writes, commits) = (&self.waiting_for_write, &self.waiting_for_commit);
        if self.role != Role::Leading {
            return assert!(writes.is_empty() && commits.is_empty(), "{self:?}");
        }
        let end = log.log_end_offset;
        self.check_progress(self.progress, log);
        assert!(
            self.high_watermark <= end && self.leader_epoch_start_offset <= end,
            "{self:?}"
        );
        for (queue, reached) in [
            (writes, self.progress.written_end),
            (commits, self.high_watermark),
        ] {
            let timer = self.timer.unwrap_or(Monotonic::MAX);
            let has_timer = queue.earliest_deadline().is_none_or(|at| timer <= at);
            assert!(
                has_timer && !queue.has_waiter_through(reached),
                "a waiter is stuck: {self:?}"
            );
        }
        let committed_end = self
            .isr
            .committed_end(self.progress.durable_end, self.policy.min_insync_replicas);
        assert!(
            committed_end <= Some(self.high_watermark),
            "the high watermark lags: {self:?}"
        );
        self.isr.check_invariants(end);
    }

    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns the log's progress as of the last [`Event::Progress`].
    pub fn progress(&self) -> Progress {
        self.progress
    }

    /// Returns the ticket and end offset of each waiting batch that ends above `after` and at most
    /// at `through`.
    #[inline]
    pub fn waiting_between(
        &self,
        after: Offset,
        through: Offset,
    ) -> impl Iterator<Item = (Ticket, Offset)> {
        let writes = self.waiting_for_write.between(after, through);
        let commits = self.waiting_for_commit.between(after, through);
        writes.chain(commits).map(|(it, end)| (it.ticket, end))
    }

    /// Prefetches the separate allocations that an append uses.
    #[inline]
    pub fn prefetch(&self) {
        self.waiting_for_write.prefetch_end();
        self.waiting_for_commit.prefetch_end();
        if let Some(follower) = self.followers().first() {
            ringlog_protocol::types::prefetch(std::ptr::from_ref(follower));
        }
    }

    /// Returns the number of batches that wait for their acknowledgement.
    pub fn waiting_count(&self) -> usize {
        self.waiting_for_write.len() + self.waiting_for_commit.len()
    }

    /// Checks that a read for `current_leader_epoch` (-1 if the client sent none) may be served.
    /// Fails with `FENCED_LEADER_EPOCH`, `UNKNOWN_LEADER_EPOCH`, or the partition's error while it
    /// does not lead.
    pub fn check_leadership(
        &self,
        current_leader_epoch: LeaderEpoch,
    ) -> Result<(), KafkaErrorCode> {
        self.role.check_read()?;
        match current_leader_epoch {
            -1 => Ok(()),
            epoch if epoch < self.leader_epoch => Err(KafkaErrorCode::FENCED_LEADER_EPOCH),
            epoch if epoch > self.leader_epoch => Err(KafkaErrorCode::UNKNOWN_LEADER_EPOCH),
            _ => Ok(()),
        }
    }

    /// Returns the offset from which records must not be shown to such a reader.
    pub(crate) fn stable_bound(&self, isolation: Isolation, log: &LogState) -> Offset {
        match isolation {
            Isolation::ReadCommitted => log.last_stable_offset(self.high_watermark),
            _ => self.read_bound(isolation),
        }
    }

    /// Returns the bound for such a reader in a log without unstable transactions.
    /// [`Leader::fetch_bound`] also takes those into account.
    pub fn read_bound(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::LogEnd => self.progress.written_end,
            Isolation::ReadUncommitted | Isolation::ReadCommitted => self.high_watermark,
        }
    }

    /// The bound for a fetch that starts at `fetch_offset`; `OFFSET_OUT_OF_RANGE` outside the log.
    /// A bound at or below `fetch_offset` means that there is nothing to read yet.
    pub fn fetch_bound(
        &self,
        fetch_offset: Offset,
        isolation: Isolation,
        log: &LogState,
    ) -> Result<Offset, KafkaErrorCode> {
        if (log.log_start_offset..=log.log_end_offset).contains(&fetch_offset) {
            Ok(self.stable_bound(isolation, log))
        } else {
            Err(KafkaErrorCode::OFFSET_OUT_OF_RANGE)
        }
    }

    /// Whether the high watermark has not yet reached the start of this epoch: then the latest
    /// offset is not known, since an earlier leader may have shown more (rule R2, KAFKA-2334).
    pub(super) fn lags_behind_epoch_start(&self) -> bool {
        self.high_watermark < self.leader_epoch_start_offset
    }

    pub(super) fn become_leader(
        &mut self,
        now: Monotonic,
        leader_epoch: LeaderEpoch,
        assignment: Assignment<'_>,
        log: &mut LogState,
        effects: &mut Vec<LeaderEffect>,
    ) {
        if leader_epoch <= self.leader_epoch
            || !matches!(self.role, Role::Leading | Role::NotLeading)
        {
            return;
        }
        self.role = Role::Leading;
        self.leader_epoch = leader_epoch;
        self.leader_epoch_start_offset = log.log_end_offset;
        self.isr = InSyncReplicas::new(self.node_id, now, assignment);
        // Before the first append under this epoch (rule R2).
        if log.epochs.assign(leader_epoch, log.log_end_offset) {
            effects.push(LeaderEffect::EpochStarted {
                leader_epoch,
                start_offset: log.log_end_offset,
            });
        }
        self.advance_high_watermark(log, effects);
    }

    /// Decides where a batch goes. Returns its waiter and the end offset that it waits for.
    fn append(
        &self,
        ticket: Ticket,
        batch: &BatchSummary,
        acks: Acks,
        timeout: Duration,
        log: &mut LogState,
        effects: &mut Vec<LeaderEffect>,
    ) -> Result<(Waiter, Offset), ProduceResult> {
        let failed = |error| ProduceResult::failed(error, None);
        self.role.check_append().map_err(failed)?;
        // As in Kafka, a rejection by the leader includes the log start offset.
        let log_start_offset = log.log_start_offset;
        let refused = |outcome| ProduceResult {
            log_start_offset,
            ..outcome
        };
        self.check_insync_replicas(acks).map_err(refused)?;
        assert!(batch.last_offset_delta >= 0, "a batch has a record");
        if let Some(producer) = &batch.producer {
            match log.producers.check_sequence(producer) {
                SequenceVerdict::New if producer.is_transactional => {}
                SequenceVerdict::New => {
                    if TransactionStatus::of(&log.producers, producer.producer_id).is_open {
                        return Err(refused(failed(KafkaErrorCode::INVALID_TXN_STATE)));
                    }
                }
                SequenceVerdict::Duplicate(first_try) => {
                    let waiter = Waiter {
                        ticket,
                        acks,
                        timeout,
                        base_offset: first_try.base_offset(),
                        log_append_time: match batch.log_append_time {
                            Some(_) => first_try.timestamp,
                            None => -1,
                        },
                    };
                    return Ok((waiter, first_try.last_offset + 1));
                }
                SequenceVerdict::Refused(error) => return Err(refused(failed(error))),
            }
        }
        let base_offset = log.log_end_offset;
        let last_offset = base_offset + i64::from(batch.last_offset_delta);
        if let Some(producer) = &batch.producer {
            let epoch_start = self.leader_epoch_start_offset;
            log.producers
                .apply(producer, base_offset, batch.max_timestamp, epoch_start);
        }
        log.log_end_offset = last_offset + 1;
        effects.push(LeaderEffect::Append {
            ticket,
            base_offset,
            last_offset,
            leader_epoch: self.leader_epoch,
        });
        let waiter = Waiter {
            ticket,
            acks,
            base_offset,
            log_append_time: batch.log_append_time.unwrap_or(-1),
            timeout,
        };
        Ok((waiter, last_offset + 1))
    }

    fn check_insync_replicas(&self, acks: Acks) -> Result<(), ProduceResult> {
        let required = self.isr.required(self.policy.min_insync_replicas);
        if acks != Acks::All || self.isr.count() >= required {
            return Ok(());
        }
        let message = format!(
            "The current ISR has {} replica(s), which is insufficient to satisfy the min.isr \
             requirement of {required}",
            self.isr.count()
        );
        Err(ProduceResult::failed(
            KafkaErrorCode::NOT_ENOUGH_REPLICAS,
            Some(message),
        ))
    }

    fn park(
        &mut self,
        waiter: Waiter,
        end: Offset,
        deadline: Monotonic,
        log: &LogState,
        effects: &mut Vec<LeaderEffect>,
    ) {
        let (queue, reached) = match waiter.acks {
            Acks::None | Acks::Leader => (&mut self.waiting_for_write, self.progress.written_end),
            Acks::All => (&mut self.waiting_for_commit, self.high_watermark),
        };
        if end <= reached {
            return complete(waiter, log, effects);
        }
        queue.push(end, deadline, waiter);
        self.wake_by(deadline, effects);
    }

    fn take_progress(
        &mut self,
        progress: Progress,
        log: &LogState,
        effects: &mut Vec<LeaderEffect>,
    ) {
        self.check_progress(progress, log);
        self.progress = progress;
        while let Some(waiter) = self.waiting_for_write.pop_through(progress.written_end) {
            complete(waiter, log, effects);
        }
        self.advance_high_watermark(log, effects);
    }

    fn check_progress(&self, progress: Progress, log: &LogState) {
        assert!(
            self.progress.durable_end <= progress.durable_end
                && self.progress.written_end <= progress.written_end
                && progress.durable_end <= progress.written_end
                && progress.written_end <= log.log_end_offset,
            "impossible progress: {progress:?} after {:?}, log end offset {}",
            self.progress,
            log.log_end_offset
        );
    }

    /// Returns the end of what this replica has stored as safely as the topic requires.
    pub(super) fn stored_end(&self) -> Offset {
        match self.policy.ack_class {
            AckClass::PowerSafe => self.progress.durable_end,
            AckClass::KillSafe => self.progress.written_end,
        }
    }

    pub(super) fn advance_high_watermark(
        &mut self,
        log: &LogState,
        effects: &mut Vec<LeaderEffect>,
    ) {
        // A failed log commits nothing, even writes that complete alongside the failed one.
        if self.role != Role::Leading {
            return;
        }
        let own_end = self.stored_end();
        let committed_end = if self.ignores_followers {
            Some(own_end)
        } else {
            self.isr
                .committed_end(own_end, self.policy.min_insync_replicas)
        };
        let Some(high_watermark) = committed_end.filter(|&end| end > self.high_watermark) else {
            return;
        };
        self.high_watermark = high_watermark;
        effects.push(LeaderEffect::HighWatermark(high_watermark));
        while let Some(waiter) = self.waiting_for_commit.pop_through(high_watermark) {
            complete(waiter, log, effects);
        }
    }

    fn expire(
        &mut self,
        now: Monotonic,
        is_disk_hanging: bool,
        log: &LogState,
        effects: &mut Vec<LeaderEffect>,
    ) {
        if self.timer.is_none_or(|timer| timer > now) {
            return;
        }
        self.timer = None;
        if !is_disk_hanging {
            // As in Kafka, the disk's speed throttles acks=0 producers. Completing these batches
            // early would let them send faster than the disk can write.
            let is_held_back = |waiter: &Waiter| waiter.acks == Acks::None;
            let later = now + HELD_BACK_INTERVAL;
            self.waiting_for_write.postpone(now, later, is_held_back);
        }
        if let Some(replicated_at) = self.replicated_at {
            let is_advancing = |waiter: &Waiter| now.since(replicated_at) < waiter.timeout;
            self.waiting_for_commit
                .postpone(now, now + OVERDUE_INTERVAL, is_advancing);
        }
        for queue in [&mut self.waiting_for_write, &mut self.waiting_for_commit] {
            for waiter in queue.expire(now) {
                match waiter.acks {
                    // It has no guarantee to break, and its batch is written when the disk accepts
                    // it.
                    Acks::None => complete(waiter, log, effects),
                    Acks::Leader | Acks::All => {
                        fail(waiter, KafkaErrorCode::REQUEST_TIMED_OUT, effects);
                    }
                }
            }
        }
        let earliest = [&self.waiting_for_write, &self.waiting_for_commit]
            .into_iter()
            .filter_map(|queue| queue.earliest_deadline())
            .min();
        if let Some(deadline) = earliest {
            self.wake_by(deadline, effects);
        }
    }

    /// Fails the requests that wait, so that their clients look for another leader. A coordinator's
    /// batches have no deadline and keep waiting, because its state already includes them.
    pub fn redirect_waiters(&mut self, effects: &mut Vec<LeaderEffect>) {
        let last_deadline = Monotonic(Monotonic::MAX.0 - 1);
        for queue in [&mut self.waiting_for_write, &mut self.waiting_for_commit] {
            for waiter in queue.expire(last_deadline) {
                fail(waiter, KafkaErrorCode::NOT_LEADER_OR_FOLLOWER, effects);
            }
        }
    }

    /// Removes the chosen batches that wait for the high watermark, and returns them in offset
    /// order. The caller must complete them.
    pub fn take_uncommitted(
        &mut self,
        log: &LogState,
        is_chosen: impl Fn(Ticket) -> bool,
    ) -> Vec<Uncommitted> {
        let taken = self.waiting_for_commit.take(|it| is_chosen(it.ticket));
        let batches = taken.into_iter().map(|(waiter, deadline)| Uncommitted {
            ticket: waiter.ticket,
            leader_epoch: log
                .epochs
                .epoch_for_offset(waiter.base_offset)
                .unwrap_or(self.leader_epoch),
            outcome: waiter.success(log),
            deadline: self
                .replicated_at
                .map_or(deadline, |at| deadline.max(at + waiter.timeout)),
        });
        batches.collect()
    }

    fn wake_by(&mut self, deadline: Monotonic, effects: &mut Vec<LeaderEffect>) {
        if deadline < self.timer.unwrap_or(Monotonic::MAX) {
            self.timer = Some(deadline);
            effects.push(LeaderEffect::SetTimer(deadline));
        }
    }

    fn leave(&mut self, role: Role, effects: &mut Vec<LeaderEffect>) {
        // A failed log stays failed and a deleted one deleted, whatever comes after.
        self.role = match (self.role, role) {
            (Role::Deleted, _) => Role::Deleted,
            (Role::Failed | Role::Full, Role::NotLeading) => Role::Failed,
            // Only a leader remains readable.
            (Role::Failed | Role::NotLeading, Role::Full) => Role::Failed,
            (_, role) => role,
        };
        let Err(error) = self.role.check_append() else {
            unreachable!("to leave is not to lead");
        };
        for queue in [&mut self.waiting_for_write, &mut self.waiting_for_commit] {
            for waiter in queue.drain() {
                fail(waiter, error, effects);
            }
        }
    }
}

fn complete(waiter: Waiter, log: &LogState, effects: &mut Vec<LeaderEffect>) {
    effects.push(LeaderEffect::Complete {
        ticket: waiter.ticket,
        outcome: waiter.success(log),
    });
}

fn fail(waiter: Waiter, error: KafkaErrorCode, effects: &mut Vec<LeaderEffect>) {
    effects.push(LeaderEffect::Complete {
        ticket: waiter.ticket,
        outcome: ProduceResult::failed(error, None),
    });
}
