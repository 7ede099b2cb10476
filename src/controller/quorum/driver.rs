//! The tasks that drive the replica: one applies and sends, and one ticks.

use std::rc::Rc;
use std::time::Duration;

use raft::eraftpb::{Entry, Message, MessageType, Snapshot};
use raft::{ProgressState, SnapshotStatus};
use ringlog_protocol::types::Monotonic;

use super::codec;
use super::error::{EntryError, NodeError};
use super::interface::{Application, QuorumError};
use super::membership::{Membership, node_id_of};
use super::node::{Node, Status};
use super::replica::{ELECTION_TICKS, Replica, WriteDelay};
use super::store::weight;
use super::wire::{Hello, SNAPSHOT_SIZE_MAX};

/// The time between the early campaigns of two voters of consecutive rank.
const CAMPAIGN_STAGGER: Duration = Duration::from_millis(100);

/// How often a voter campaigns early before it relies on the election timeout.
const EARLY_CAMPAIGN_COUNT: usize = 4;

/// The log is trimmed at this weight even if the configuration allows more.
const LOG_WEIGHT_MAX: u64 = 1 << 30;

/// The applied entries that no snapshot covers.
#[derive(Default)]
struct Untrimmed {
    weight: u64,
    since: Option<Monotonic>,
}

/// Keeps the write of a commit index from delaying the next step of a failover on a slow disk.
#[derive(Default)]
struct CommitIndexPause {
    writing_ticks: usize,
    left_ticks: usize,
}

impl CommitIndexPause {
    /// The pause is this many times as long as the writes before it, up to a limit.
    const FACTOR: usize = 4;
    const TICKS_MAX: usize = 5 * ELECTION_TICKS;

    /// Counts a tick, and returns whether the commit index may be written.
    fn tick(&mut self, is_writing: bool) -> bool {
        if is_writing {
            self.left_ticks = (Self::FACTOR * self.writing_ticks).min(Self::TICKS_MAX);
            self.writing_ticks += 1;
            return false;
        }
        self.writing_ticks = 0;
        self.left_ticks = self.left_ticks.saturating_sub(1);
        self.left_ticks == 0
    }
}

impl Node {
    /// Processes everything that the replica produces.
    pub(super) async fn run_driver(self: Rc<Self>) {
        let mut untrimmed = Untrimmed::default();
        while let Some(application) = self.application() {
            let stepped = self.stepped.notified();
            let result = self.advance(&*application, &mut untrimmed);
            drop(application);
            match result {
                Ok(true) => self.reactor.yield_now().await,
                Ok(false) => stepped.await,
                Err(reason) => return self.fail(reason),
            }
        }
    }

    /// Handles one `Ready`, and returns whether another is waiting.
    fn advance(
        self: &Rc<Self>,
        application: &dyn Application,
        untrimmed: &mut Untrimmed,
    ) -> Result<bool, NodeError> {
        let before = self.status.get();
        let work = self.replica.borrow_mut().next_work();
        if let Some(work) = work {
            self.send_raft(work.messages);
            if let Some(snapshot) = work.snapshot {
                self.restore(application, &snapshot)?;
                *untrimmed = Untrimmed::default();
            }
            self.apply_all(application, &work.committed, untrimmed)?;
        }
        // A snapshot needs a moment at which every applied entry is durable.
        let mut early = Vec::new();
        if !self.is_trim_due(untrimmed) {
            let applied = self.status.get().applied;
            early = self.replica.borrow().committed_during_write(applied);
        }
        self.apply_all(application, &early, untrimmed)?;
        let applied = self.status.get().applied;
        let released = self.replica.borrow_mut().release(applied);
        self.send_raft(released);
        self.publish(before);
        self.update_voter_details();
        self.trim_if_due(application, untrimmed)?;
        self.check_invariants();
        let replica = self.replica.borrow();
        if replica.wants_write() {
            self.write_wanted.notify_all();
        }
        Ok(replica.raw.has_ready() || !early.is_empty())
    }

    fn set_applied(&self, applied: u64) {
        let status = self.status.get();
        self.status.set(Status { applied, ..status });
    }

    fn restore(&self, application: &dyn Application, snapshot: &Snapshot) -> Result<(), NodeError> {
        let index = snapshot.get_metadata().index;
        let parts = codec::split_snapshot(&snapshot.data);
        let (membership, state) = parts.expect("snapshots are validated when they are decoded");
        self.replica.borrow_mut().membership = membership;
        application
            .restore(index, &state)
            .map_err(|error| NodeError::Restore { index, error })?;
        self.set_applied(index);
        Ok(())
    }

    /// Applies those of `entries` that are not applied yet.
    fn apply_all(
        &self,
        application: &dyn Application,
        entries: &[Entry],
        untrimmed: &mut Untrimmed,
    ) -> Result<(), NodeError> {
        let applied = self.status.get().applied;
        for entry in entries.iter().filter(|it| it.index > applied) {
            self.apply(application, entry)?;
            untrimmed.weight += weight(entry);
            untrimmed.since.get_or_insert(self.reactor.now());
        }
        Ok(())
    }

    fn apply(&self, application: &dyn Application, entry: &Entry) -> Result<(), NodeError> {
        let index = entry.index;
        let result = match (codec::is_membership(entry), entry.data.is_empty()) {
            (true, _) => self.apply_membership(entry),
            (false, true) => Ok(()),
            (false, false) => application
                .apply(index, &entry.data)
                .map_err(EntryError::Application),
        };
        result.map_err(|error| NodeError::Apply { index, error })?;
        self.set_applied(index);
        let proposal = self.proposals.borrow_mut().remove(&index);
        if let Some(proposal) = proposal {
            proposal.sender.send(if proposal.term == entry.term {
                Ok(index)
            } else {
                Err(QuorumError::NotLeader)
            });
        }
        Ok(())
    }

    fn apply_membership(&self, entry: &Entry) -> Result<(), EntryError> {
        let next = Membership::decode(&entry.context).ok_or(EntryError::InvalidVoters)?;
        let mut links = self.links.borrow_mut();
        let mut replica = self.replica.borrow_mut();
        for voter in &next.voters {
            if !replica.membership.voters.contains(voter) {
                links.announced.remove(&voter.node_id());
            }
        }
        Ok(replica.apply_membership(next)?)
    }

    /// Publishes the role and the applied index, and fails the proposals of a lost leadership.
    fn publish(&self, before: Status) {
        let replica = self.replica.borrow();
        let status = Status {
            active_term: replica.active_term(),
            leader_id: replica.leader().map(node_id_of),
            applied: self.status.get().applied,
        };
        self.status.set(status);
        if status.active_term != before.active_term {
            let mut proposals = self.proposals.borrow_mut();
            let lost = proposals.extract_if(.., |_, each| Some(each.term) != status.active_term);
            lost.for_each(|(_, proposal)| proposal.sender.send(Err(QuorumError::TimedOut)));
        }
        if status.leader_id != before.leader_id {
            self.followers.take();
            let term = replica.term();
            match status.leader_id {
                Some(id) => logging::info!("node {id} leads the metadata quorum in epoch {term}"),
                None => logging::info!("the metadata quorum has no known leader"),
            }
            self.has_seen_leader.set(true);
        }
        if status != before {
            self.changed.notify_all();
        }
    }

    fn log_weight_max(&self) -> u64 {
        self.options.config.snapshot_bytes.min(LOG_WEIGHT_MAX)
    }

    fn is_trim_due(&self, untrimmed: &Untrimmed) -> bool {
        let interval = self.options.config.snapshot_interval;
        untrimmed.since.is_some_and(|since| {
            let age = self.reactor.now().since(since);
            untrimmed.weight >= self.log_weight_max() || (!interval.is_zero() && age >= interval)
        })
    }

    fn trim_if_due(
        &self,
        application: &dyn Application,
        untrimmed: &mut Untrimmed,
    ) -> Result<(), NodeError> {
        let applied = self.replica.borrow().raw.raft.raft_log.applied;
        if !self.is_trim_due(untrimmed) || applied != self.status.get().applied {
            return Ok(());
        }
        // A broker-only node never stores or sends a snapshot.
        let (state, kept_weight) = if self.options.config.is_controller {
            (application.snapshot(), self.log_weight_max() / 2)
        } else {
            (bytes::Bytes::new(), 0)
        };
        if state.len() > SNAPSHOT_SIZE_MAX {
            return Err(NodeError::SnapshotTooLarge);
        }
        self.replica.borrow_mut().trim(&state, kept_weight);
        *untrimmed = Untrimmed::default();
        Ok(())
    }

    pub(super) async fn run_ticks(self: Rc<Self>) {
        let interval = self.election_timeout() / ELECTION_TICKS as u32;
        let mut delay = WriteDelay::default();
        let mut pause = CommitIndexPause::default();
        loop {
            self.reactor.sleep(interval).await;
            self.drive(|replica| {
                replica.tick(self.is_stopping.get());
                if pause.tick(replica.is_writing()) {
                    replica.save_commit_index();
                }
            });
            let has_stalled = delay.tick(&self.replica.borrow());
            if has_stalled && self.hand_over() {
                self.warn(format_args!(
                    "handing over the leadership of the metadata quorum, because a write to {} has \
                     stalled",
                    self.options.path.display()
                ));
            }
            self.finish_snapshots();
            self.tend_links();
        }
    }

    /// Resumes probing the followers whose snapshot has left the send queue. The probe follows the
    /// snapshot on the connection, and is rejected if the snapshot was lost.
    fn finish_snapshots(&self) {
        let mut sent = Vec::new();
        for (id, progress) in self.replica.borrow().raw.raft.prs().iter() {
            if progress.state == ProgressState::Snapshot {
                let channel = self.existing_channel(node_id_of(*id));
                if channel.is_none_or(|channel| channel.backlog() == 0) {
                    sent.push(*id);
                }
            }
        }
        for id in sent {
            self.drive(|replica| replica.raw.report_snapshot(id, SnapshotStatus::Finish));
        }
    }

    /// Handles a Raft message from `peer`.
    pub(super) fn receive_raft(&self, peer: &Hello, mut message: Message) {
        let replica = self.replica.borrow();
        if !replica.keeps_log || message.to != replica.id() || replica.writes.drops(&message) {
            return;
        }
        let (kind, from) = (message.get_msg_type(), message.from);
        let (term, last_index) = (replica.term(), replica.last_index());
        let may_campaign = replica.can_campaign() && !self.is_stopping.get();
        drop(replica);
        match kind {
            MessageType::MsgAppendResponse
                if message.term <= term && message.index > last_index =>
            {
                return;
            }
            MessageType::MsgTimeoutNow if !may_campaign => return,
            _ => {}
        }
        // Release 0.2.0 announces an empty host for a listener on all interfaces.
        if let Some(address) = peer.address.as_ref().filter(|(host, _)| !host.is_empty()) {
            self.links.borrow_mut().announce(peer.node_id, address);
        }
        if !self.screen(&mut message) {
            return;
        }
        self.drive(|replica| replica.step(message));
        if let MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse = kind {
            self.record_voter(from, peer);
        }
    }

    /// Campaigns without waiting for the election timeout, while the term has no leader. Voters
    /// take turns in the order of their node IDs, skipping `absent`, to avoid split votes.
    pub(super) fn campaign_early(self: &Rc<Self>, delay: Duration, absent: Option<u64>) {
        let replica = self.replica.borrow();
        let (own_id, term) = (replica.id(), replica.term());
        let ids = replica.membership.voters.iter().map(|voter| voter.raft_id);
        let ids: Vec<u64> = ids.filter(|id| Some(*id) != absent).collect();
        let rank = ids.iter().position(|id| *id == own_id);
        let rank = rank.unwrap_or(ids.len()) as u32;
        self.spawn(|node| async move {
            node.reactor.sleep(delay + CAMPAIGN_STAGGER * rank).await;
            for _ in 0..EARLY_CAMPAIGN_COUNT {
                while node.replica.borrow().is_writing() {
                    node.written.notified().await;
                }
                let is_wanted = |replica: &Replica| {
                    (replica.id(), replica.term(), replica.leader()) == (own_id, term, None)
                };
                if node.is_stopping.get() || !is_wanted(&node.replica.borrow()) {
                    return;
                }
                node.drive(Replica::campaign);
                let round = CAMPAIGN_STAGGER * ids.len() as u32;
                node.reactor.sleep(round).await;
            }
        });
    }
}
