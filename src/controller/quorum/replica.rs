//! The Raft state machine of one node, with the bookkeeping for asynchronous writes. No I/O.

use std::collections::VecDeque;

use raft::eraftpb::{ConfChange, ConfChangeType, Entry, HardState, Message, MessageType, Snapshot};
use raft::{Config, INVALID_ID, RawNode, StateRole};
use ringlog_io::Reactor;

use super::codec;
use super::file::Frame;
use super::interface::{QuorumError, QuorumOptions};
use super::membership::Membership;
use super::rollback::Rollback;
use super::store::Store;

/// Ticks per election timeout.
pub(super) const ELECTION_TICKS: usize = 10;
const HEARTBEAT_TICKS: usize = 2;

/// The further ticks for which a candidate waits for votes, unless a voter has rejected it.
const VOTE_WAIT_TICKS_MAX: usize = 4 * ELECTION_TICKS;

/// Bytes of entries in one message or one step of applying, unless a single entry is larger.
pub(super) const BATCH_SIZE_MAX: u64 = 1 << 20;

/// Append messages in flight to one follower.
const IN_FLIGHT_COUNT_MAX: usize = 32;

/// Bytes of uncommitted entries above which the leader rejects proposals.
const UNCOMMITTED_SIZE_MAX: u64 = 256 << 20;

/// A leader hands over if its write of a committed entry is overdue for this many ticks, and for
/// this many times as long as the followers took. Equally slow disks cause no election.
const OVERDUE_TICKS_MAX: usize = 2 * ELECTION_TICKS;
const OVERDUE_FACTOR: usize = 4;

/// The ticks for which the leader's durable log has ended at `persisted`, although it has more.
#[derive(Default)]
pub(super) struct WriteDelay {
    persisted: u64,
    before_commit: usize,
    after_commit: usize,
}

impl WriteDelay {
    /// Counts a tick, and returns whether the leader's disk holds up the quorum.
    pub(super) fn tick(&mut self, replica: &Replica) -> bool {
        let log = &replica.raw.raft.raft_log;
        let persisted = log.persisted;
        if !replica.is_leader() || persisted != self.persisted || persisted == log.last_index() {
            *self = WriteDelay {
                persisted,
                ..WriteDelay::default()
            };
        } else if log.committed > persisted {
            self.after_commit += 1;
        } else {
            self.before_commit += 1;
        }
        self.after_commit >= OVERDUE_TICKS_MAX.max(OVERDUE_FACTOR * self.before_commit)
    }
}

/// The messages of a `Ready`, which may be sent after write number `write` is durable.
struct Held {
    write: u64,
    ready: u64,
    messages: Vec<Message>,
}

/// The driver's work for a `Ready`, in this order.
pub(super) struct Work {
    pub(super) messages: Vec<Message>,
    pub(super) snapshot: Option<Snapshot>,
    pub(super) committed: Vec<Entry>,
}

/// The difference between the log in memory and the file.
#[derive(Default)]
pub(super) struct Writes {
    /// Counts the changes that must be durable before dependent messages are sent.
    pub(super) wanted: u64,
    pub(super) done: u64,
    /// Whether the log in memory continues the file's, so that frames can be appended.
    is_appendable: bool,
    /// Whether there is a newer snapshot, with which the file would be shorter.
    is_trimmed: bool,
    /// Whether the last write found no space.
    is_rejected: bool,
    /// Whether a write is due that no message waits for.
    is_due: bool,
    first_changed_index: Option<u64>,
    commit_index: u64,
}

/// A write in progress.
pub(super) struct Write {
    /// The value of [`Writes::done`] after it is durable.
    number: u64,
    was_appendable: bool,
    first_changed_index: Option<u64>,
}

impl Writes {
    pub(super) fn complete(&mut self, write: &Write) {
        self.done = write.number;
        self.is_rejected = false;
    }

    /// Makes the next frame include the changes of a write that found no space. A shorter file
    /// needs space too, so it has to wait for the next snapshot.
    pub(super) fn reject(&mut self, write: &Write) {
        let indexes = [self.first_changed_index, write.first_changed_index];
        self.first_changed_index = indexes.into_iter().flatten().min();
        self.is_appendable &= write.was_appendable;
        self.is_due = true;
        self.is_rejected = true;
    }

    /// Returns whether to drop a message, so that entries and their responses do not pile up in
    /// memory while the disk is full. The leader sends them again.
    pub(super) fn drops(&self, message: &Message) -> bool {
        let kind = message.get_msg_type();
        self.is_rejected && matches!(kind, MessageType::MsgAppend | MessageType::MsgSnapshot)
    }
}

pub(super) struct Replica {
    pub(super) raw: RawNode<Store>,
    /// The membership as of the last applied entry.
    pub(super) membership: Membership,
    /// Whether the node stores its log. Otherwise it must neither vote nor acknowledge entries.
    pub(super) keeps_log: bool,
    pub(super) writes: Writes,
    pub(super) rollback: Rollback,
    /// The snapshot that the node started from, until the application has restored it.
    initial: Option<Snapshot>,
    held: VecDeque<Held>,
    reactor: Reactor,
    timeout_ticks: usize,
    vote_wait_ticks: usize,
}

impl Replica {
    /// A replica with an empty store is an observer; any other keeps its log.
    pub(super) fn new(reactor: &Reactor, raft_id: u64, store: Store) -> Replica {
        let config = Config {
            id: raft_id,
            election_tick: ELECTION_TICKS,
            min_election_tick: ELECTION_TICKS + 1,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied: store.snapshot_index(),
            max_size_per_msg: BATCH_SIZE_MAX,
            max_committed_size_per_ready: BATCH_SIZE_MAX,
            max_inflight_msgs: IN_FLIGHT_COUNT_MAX,
            max_uncommitted_size: UNCOMMITTED_SIZE_MAX,
            check_quorum: true,
            pre_vote: true,
            ..Config::default()
        };
        let membership = codec::split_snapshot(&store.snapshot.data).map(|parts| parts.0);
        let initial = membership.is_some().then(|| store.snapshot.clone());
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut replica = Replica {
            raw: RawNode::new(&config, store, &logger).expect("the configuration is valid"),
            keeps_log: membership.is_some(),
            membership: membership.unwrap_or_default(),
            writes: Writes::default(),
            rollback: Rollback::default(),
            initial,
            held: VecDeque::new(),
            reactor: reactor.clone(),
            timeout_ticks: 0,
            vote_wait_ticks: 0,
        };
        replica.seed_timeout();
        replica
    }

    pub(super) fn id(&self) -> u64 {
        self.raw.raft.id
    }

    pub(super) fn term(&self) -> u64 {
        self.raw.raft.term
    }

    pub(super) fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    pub(super) fn is_voter(&self) -> bool {
        self.membership.contains(self.id())
    }

    pub(super) fn leader(&self) -> Option<u64> {
        Some(self.raw.raft.leader_id).filter(|id| *id != INVALID_ID)
    }

    pub(super) fn committed(&self) -> u64 {
        self.raw.raft.raft_log.committed
    }

    pub(super) fn last_index(&self) -> u64 {
        self.raw.raft.raft_log.last_index()
    }

    /// Whether the log is more than the bootstrap snapshot.
    pub(super) fn has_log(&self) -> bool {
        self.last_index() > 1 || self.membership.identity.id != 0
    }

    /// The term, if this node leads and has applied the earlier terms and the quorum identity.
    pub(super) fn active_term(&self) -> Option<u64> {
        let is_active = self.is_leader()
            && self.raw.raft.apply_to_current_term()
            && self.membership.identity.id != 0;
        is_active.then(|| self.term())
    }

    /// Asserts the invariants that hold between any two steps.
    pub(super) fn check_invariants(&self) {
        let (raft, store) = (&self.raw.raft, self.raw.store());
        let log = &raft.raft_log;
        let stored = [
            store.base_index(),
            store.snapshot_index(),
            store.hard_state.commit,
            store.last(),
        ];
        assert!(
            stored.is_sorted(),
            "base, snapshot, commit and end: {stored:?}"
        );
        let indexes = [log.applied, log.committed, log.last_index()];
        assert!(indexes.is_sorted(), "applied, commit and end: {indexes:?}");
        assert!(self.writes.done <= self.writes.wanted);
        assert!(
            self.keeps_log || raft.vote == INVALID_ID,
            "a vote that is not stored"
        );
        assert!(log.last_term() <= raft.term, "an entry of a future term");
        if self.is_leader() {
            assert!(self.is_voter() && raft.vote == self.id() && log.last_term() == raft.term);
            assert!(
                raft.prs()
                    .iter()
                    .all(|(_, it)| it.matched <= log.last_index())
            );
        }
    }

    /// Replaces the election timeout that `raft` draws from the thread's generator, so that a
    /// simulation depends only on its seed. Must follow every call that can change the role.
    fn seed_timeout(&mut self) {
        if self.raw.raft.election_elapsed == 0 {
            let spread = self.reactor.random() as usize % (ELECTION_TICKS - 1);
            self.timeout_ticks = ELECTION_TICKS + 1 + spread;
        }
        let ticks = self.timeout_ticks;
        self.raw.raft.set_randomized_election_timeout(ticks);
    }

    /// `raft` asserts that a candidate has persisted its log and applied its snapshot.
    pub(super) fn can_campaign(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        self.writes.wanted == self.writes.done
            && self.held.is_empty()
            && log.persisted == log.last_index()
            && log.applied + 1 >= log.first_index()
            && self.supports(self.log_end())
    }

    /// Returns whether this node is a candidate that no voter has rejected. A majority has granted
    /// its pre-vote, so the votes are probably being written. A new term would discard them.
    fn awaits_votes(&self) -> bool {
        let raft = &self.raw.raft;
        let (_, rejected_count, _) = raft.prs().tally_votes();
        raft.state == StateRole::Candidate && rejected_count == 0
    }

    pub(super) fn tick(&mut self, is_stopping: bool) {
        let is_timing_out = self.raw.raft.election_elapsed + 1 >= self.timeout_ticks;
        if is_timing_out && self.awaits_votes() && self.vote_wait_ticks < VOTE_WAIT_TICKS_MAX {
            self.vote_wait_ticks += 1;
            return;
        }
        self.vote_wait_ticks = 0;
        if self.is_leader() || !is_timing_out || (self.can_campaign() && !is_stopping) {
            self.raw.tick();
            self.seed_timeout();
        }
    }

    pub(super) fn campaign(&mut self) {
        if self.is_voter() && self.can_campaign() {
            // A campaign that cannot start is repeated after the election timeout.
            let _ = self.raw.campaign();
            self.seed_timeout();
        }
    }

    /// Steps down, or ends the leader's lease so that this node grants votes at once.
    pub(super) fn forget_leader(&mut self) {
        let term = self.term();
        self.raw.raft.become_follower(term, INVALID_ID);
        self.seed_timeout();
    }

    /// Removes the entries that this node knows to be committed from an append, which `raft` would
    /// otherwise ignore as a whole. A new leader repeats its entries until the first are durable.
    fn skip_committed(&self, append: &mut Message) {
        let committed = self.committed();
        if let Some(position) = append.entries.iter().position(|it| it.index == committed) {
            append.index = committed;
            append.log_term = append.entries[position].term;
            let rest = append.take_entries().into_vec().split_off(position + 1);
            append.set_entries(rest.into());
        }
    }

    pub(super) fn step(&mut self, mut message: Message) {
        if message.get_msg_type() == MessageType::MsgAppend {
            self.skip_committed(&mut message);
        }
        // The only error is a response from a node that is no longer a voter.
        let _ = self.raw.step(message);
        self.seed_timeout();
    }

    /// Takes committed entries or a snapshot that the node fetched as an observer. Committed data
    /// is valid in every term, so it is accepted even if this node's term is higher.
    pub(super) fn step_fetched(&mut self, mut message: Message) {
        if !self.is_leader() {
            message.term = message.term.max(self.term());
            let count = self.raw.raft.msgs.len();
            self.step(message);
            self.raw.raft.msgs.truncate(count);
        }
    }

    /// Appends an entry on the leader and returns its index.
    pub(super) fn propose(&mut self, term: u64, entry: &[u8]) -> Result<u64, QuorumError> {
        if self.active_term() != Some(term) {
            return Err(QuorumError::NotLeader);
        }
        let result = self.raw.propose(Vec::new(), entry.to_vec());
        result.map_err(|_| QuorumError::NotLeader)?;
        Ok(self.last_index())
    }

    /// Appends a membership that adds or removes at most one voter, and returns its index.
    pub(super) fn propose_membership(&mut self, next: &Membership) -> Result<u64, QuorumError> {
        if !self.is_leader() || self.raw.raft.has_pending_conf() {
            return Err(QuorumError::NotLeader);
        }
        // The entry type makes `raft` serialize the changes. `apply_membership` derives the change.
        let result = self
            .raw
            .propose_conf_change(next.encode(), ConfChange::default());
        result.map_err(|_| QuorumError::NotLeader)?;
        Ok(self.last_index())
    }

    pub(super) fn apply_membership(&mut self, next: Membership) -> Result<(), raft::Error> {
        let only_in = |a: &Membership, b: &Membership, kind: ConfChangeType| -> Vec<_> {
            let ids = a.voters.iter().map(|voter| (voter.raft_id, kind));
            ids.filter(|(id, _)| !b.contains(*id)).collect()
        };
        let added = only_in(&next, &self.membership, ConfChangeType::AddNode);
        let removed = only_in(&self.membership, &next, ConfChangeType::RemoveNode);
        for (id, kind) in added.into_iter().chain(removed) {
            let mut change = ConfChange::default();
            change.set_change_type(kind);
            change.node_id = id;
            self.raw.apply_conf_change(&change)?;
        }
        self.membership = next;
        if !self.is_voter() && self.raw.raft.state != StateRole::Follower {
            self.forget_leader();
        }
        Ok(())
    }

    /// Moves the next `Ready` into the store, and returns the work that need not wait for the disk.
    pub(super) fn next_work(&mut self) -> Option<Work> {
        // A bootstrap can still be abandoned, so the application does not see its snapshot yet.
        let has_log = self.has_log();
        let mut work = Work {
            messages: Vec::new(),
            snapshot: self.initial.take_if(|_| has_log),
            committed: Vec::new(),
        };
        if !self.raw.has_ready() {
            return work.snapshot.is_some().then_some(work);
        }
        let mut ready = self.raw.ready();
        let store = self.raw.mut_store();
        if !ready.snapshot().is_empty() {
            store.install(ready.snapshot().clone());
            work.snapshot = Some(ready.snapshot().clone());
            self.writes.is_appendable = false;
        }
        if let Some(first) = ready.entries().first() {
            let index = self.writes.first_changed_index.unwrap_or(u64::MAX);
            self.writes.first_changed_index = Some(index.min(first.index));
        }
        assert!(store.append(ready.take_entries()), "the log has no gaps");
        if let Some(hard_state) = ready.hs() {
            check_transition(&store.hard_state, hard_state);
            store.hard_state = hard_state.clone();
        }
        self.writes.wanted += u64::from(self.keeps_log && ready.must_sync());
        // A heartbeat response guarantees nothing. Sending it at once keeps the leader in office
        // during a slow flush.
        let (at_once, messages): (Vec<_>, Vec<_>) = ready
            .take_persisted_messages()
            .into_iter()
            .partition(|message| message.get_msg_type() == MessageType::MsgHeartbeatResponse);
        work.messages = ready.take_messages();
        work.messages.extend(at_once);
        work.committed = ready.take_committed_entries();
        self.held.push_back(Held {
            write: self.writes.wanted,
            ready: ready.number(),
            messages,
        });
        self.raw.advance_append_async(ready);
        Some(work)
    }

    /// Returns committed entries after `applied` that a follower is still writing, which `raft`
    /// withholds. A majority has stored them, so a slow disk need not delay its node's metadata.
    /// A change of the voters waits for the write, because it affects elections.
    pub(super) fn committed_during_write(&self, applied: u64) -> Vec<Entry> {
        let store = self.raw.store();
        let stored_end = self.raw.raft.raft_log.persisted.max(store.snapshot_index());
        if self.is_leader() || !self.is_writing() || applied < stored_end {
            return Vec::new();
        }
        let entries = store.slice(applied + 1, store.hard_state.commit + 1, BATCH_SIZE_MAX);
        let entries = entries.into_iter();
        entries.take_while(|it| !codec::is_membership(it)).collect()
    }

    /// Returns whether messages wait for a write.
    pub(super) fn is_writing(&self) -> bool {
        self.writes.wanted > self.writes.done
    }

    /// Tells `raft` what is durable and applied, and returns the messages that waited for it.
    pub(super) fn release(&mut self, applied: u64) -> Vec<Message> {
        let mut messages = Vec::new();
        let done = self.writes.done;
        while let Some(held) = self.held.pop_front_if(|held| held.write <= done) {
            self.raw.on_persist_ready(held.ready);
            messages.extend(held.messages);
        }
        let log = &self.raw.raft.raft_log;
        let applied = applied.min(log.persisted);
        if applied > log.applied {
            self.raw.advance_apply_to(applied);
        }
        messages
    }

    /// Replaces the applied entries with a snapshot of the application's `state`.
    pub(super) fn trim(&mut self, state: &[u8], kept_weight: u64) {
        let log = &self.raw.raft.raft_log;
        let term = log.term(log.applied).expect("the applied entry is stored");
        let position = (log.applied, term);
        let snapshot = codec::build_snapshot(position, &self.membership, state, self.id());
        self.raw.mut_store().trim(snapshot, kept_weight);
        self.writes.is_trimmed = true;
        self.writes.is_due = self.keeps_log;
    }

    /// Starts to store the log, and returns the number of a write that makes all of it durable.
    pub(super) fn keep_log(&mut self) -> u64 {
        self.keeps_log = true;
        self.writes.wanted += 1;
        self.writes.wanted
    }

    /// Schedules a write of the commit index, so that a restart applies the log without a leader.
    pub(super) fn save_commit_index(&mut self) {
        let commit = self.raw.store().hard_state.commit;
        self.writes.is_due |= self.writes.wanted > 0 && commit > self.writes.commit_index;
    }

    pub(super) fn wants_write(&self) -> bool {
        self.writes.is_due || self.is_writing()
    }

    /// Returns the next frame to write. The previous one must be completed or rejected.
    pub(super) fn next_frame(&mut self, options: &QuorumOptions) -> Option<(Frame, Write)> {
        if !self.wants_write() {
            return None;
        }
        let store = self.raw.store();
        let write = Write {
            number: self.writes.wanted,
            was_appendable: self.writes.is_appendable,
            first_changed_index: self.writes.first_changed_index.take(),
        };
        let frame = if write.was_appendable && !self.writes.is_trimmed {
            Frame::update(store, write.first_changed_index.unwrap_or(store.last() + 1))
        } else {
            Frame::first(options, self.id(), store)
        };
        self.writes.commit_index = store.hard_state.commit;
        self.writes.is_appendable = true;
        self.writes.is_trimmed = false;
        self.writes.is_due = false;
        Some((frame, write))
    }
}

/// Asserts that the term and the commit index never decrease, and that a term has one vote.
fn check_transition(old: &HardState, new: &HardState) {
    let keeps_vote = new.term == old.term && [INVALID_ID, new.vote].contains(&old.vote);
    assert!(
        new.commit >= old.commit && (new.term > old.term || keeps_vote),
        "{new:?} after {old:?}"
    );
}
