//! Protects the log from a voter whose file is an older copy, which Raft does not allow for.
//!
//! - A voter that starts without a leader compares logs, and supports only the most complete one.
//! - A voter that lacks entries which it has acknowledged supports no log without them. The
//!   leader resends them after its next append, which every starting node causes.
//! - A node stops if the leader's log contradicts an entry that it knows to be committed.
//!
//! The comparison has time limits. An older copy and a lagging voter look exactly like a majority
//! that has crashed, and that must be able to elect a leader without the other voters.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::or;
use raft::Storage;
use raft::eraftpb::{Entry, Message, MessageType};
use ringlog_io::oneshot;

use super::codec;
use super::formation::{STRAGGLER_WAIT, probe_interval};
use super::membership::node_id_of;
use super::node::Node;
use super::replica::Replica;

/// The election timeouts for which a majority waits for the other voters' logs.
const COMPARISON_TIMEOUTS: u32 = 3;

/// The election timeouts after which any log may win, because the most complete one has not.
const PREFERENCE_TIMEOUTS: u32 = 5;

/// The term and index of a log's last entry. The greater log is the more complete one.
pub(super) type LogEnd = (u64, u64);

/// The state that restricts a voter's part in elections beyond Raft's rules.
#[derive(Default)]
pub(super) struct Rollback {
    /// The most complete log of the other voters, from the start until a leader is known.
    compared: LogEnd,
    /// A leader's term, and an index that this voter acknowledged to it and then lost.
    lost: LogEnd,
    has_ignored_candidate: bool,
}

impl Replica {
    pub(super) fn log_end(&self) -> LogEnd {
        (self.raw.raft.raft_log.last_term(), self.last_index())
    }

    /// Returns whether this voter may help a log with this end to win an election.
    pub(super) fn supports(&self, end: LogEnd) -> bool {
        let Rollback { compared, lost, .. } = self.rollback;
        end >= compared && (end >= lost || self.committed() >= lost.1)
    }

    /// Returns the index of a committed entry that differs from the sender's log.
    fn contradicted_index(&self, append: &Message) -> Option<u64> {
        let (store, log) = (self.raw.store(), &self.raw.raft.raft_log);
        let committed = store.hard_state.commit.min(log.committed);
        let committed_term = store.term(committed).ok()?;
        let has_other_term = |index: u64, term: u64| {
            index <= committed
                && store
                    .term(index)
                    .map_or(term > committed_term, |own| own != term)
        };
        // A voter that has forgotten its vote can give one term a second leader.
        let has_other_data = |entry: &Entry| {
            (store.base_index() + 1..=committed).contains(&entry.index)
                && store.tail(entry.index).next().is_some_and(|own| {
                    own.context != entry.context
                        || (!codec::is_membership(own) && own.data != entry.data)
                })
        };
        if has_other_term(append.index, append.log_term) {
            return Some(append.index);
        }
        let mut entries = append.entries.iter();
        let found = entries.find(|it| has_other_term(it.index, it.term) || has_other_data(it));
        found.map(|entry| entry.index)
    }
}

impl Node {
    /// Returns whether Raft may process a voter's message, and corrects a heartbeat.
    pub(super) fn screen(&self, message: &mut Message) -> bool {
        let is_current = message.term >= self.replica.borrow().term();
        match message.get_msg_type() {
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                let mut replica = self.replica.borrow_mut();
                let is_supported = replica.supports((message.log_term, message.index));
                replica.rollback.has_ignored_candidate |= !is_supported;
                is_supported
            }
            MessageType::MsgHeartbeat if is_current => {
                self.limit_commit(message);
                true
            }
            _ => !is_current || self.check_history(message),
        }
    }

    /// A heartbeat commits what this voter has acknowledged, without checking that it still has it.
    fn limit_commit(&self, heartbeat: &mut Message) {
        let mut replica = self.replica.borrow_mut();
        let ((last_term, last_index), commit) = (replica.log_end(), heartbeat.commit);
        if commit <= replica.committed() || (commit <= last_index && last_term == heartbeat.term) {
            return;
        }
        heartbeat.commit = replica.committed();
        let rollback = &mut replica.rollback;
        if commit > last_index.max(rollback.lost.1) {
            rollback.lost = (heartbeat.term, commit);
            logging::warn!(
                "the quorum file {} ends at offset {last_index}, but this node acknowledged offset \
                 {commit}, so it was truncated or restored; copying the rest from the leader",
                self.options.path.display()
            );
        }
    }

    /// Stops the node and returns false if a leader's message contradicts a committed entry.
    pub(super) fn check_history(&self, message: &Message) -> bool {
        if message.get_msg_type() != MessageType::MsgAppend {
            return true;
        }
        let Some(index) = self.replica.borrow().contradicted_index(message) else {
            return true;
        };
        self.fail(format!(
            "node {} leads the metadata quorum without the committed metadata at offset {index}, \
             so a voter that elected it was restored from an older copy. To keep that metadata, \
             stop all nodes and run `ringlog cluster recover` on a voter that reports this error. \
             To give it up, move {} away if it exists, and restart this node",
            node_id_of(message.from),
            self.options.path.display()
        ));
        false
    }

    /// Starts the first election of a voter that has loaded its file.
    pub(super) fn campaign_after_comparing(self: &Rc<Self>) {
        self.replica.borrow_mut().rollback.compared = (u64::MAX, u64::MAX);
        self.spawn(|node| async move {
            let has_leader = async {
                while !node.has_seen_leader.get() {
                    node.changed.notified().await;
                }
            };
            let prefer_best = async {
                let best = node.compare_logs().await;
                node.replica.borrow_mut().rollback.compared = best;
                node.campaign_early(Duration::ZERO, None);
                node.reactor
                    .sleep(node.election_timeout() * PREFERENCE_TIMEOUTS)
                    .await;
            };
            or(has_leader, prefer_best).await;
            node.replica.borrow_mut().rollback.compared = LogEnd::default();
        });
    }

    /// Returns the most complete log of the other voters that respond in time.
    async fn compare_logs(self: &Rc<Self>) -> LogEnd {
        // The voters are known when the stored entries have been applied.
        while self.status.get().applied < self.replica.borrow().committed()
            && self.replica.borrow().has_log()
        {
            self.changed.notified().await;
        }
        let voters = self.replica.borrow().membership.voters.clone();
        let mut absent: Vec<u64> = voters.iter().map(|it| it.raft_id).collect();
        absent.retain(|id| node_id_of(*id) != self.options.node_id);
        let wait = STRAGGLER_WAIT.min(self.election_timeout() * COMPARISON_TIMEOUTS);
        let (started_at, mut majority_since) = (self.reactor.now(), None);
        let mut best = LogEnd::default();
        loop {
            let ends = self.log_ends_of(&absent).await;
            absent.retain(|id| !ends.contains_key(id));
            best = ends.into_values().fold(best, LogEnd::max);
            let now = self.reactor.now();
            // A candidate may know voters that this node does not.
            let has_majority = absent.len() * 2 < voters.len()
                || self.replica.borrow().rollback.has_ignored_candidate;
            if absent.is_empty()
                || (has_majority && now.since(*majority_since.get_or_insert(now)) >= wait)
            {
                return best;
            }
            self.reactor
                .sleep(probe_interval(now.since(started_at)))
                .await;
        }
    }

    /// Returns the log ends of the voters that respond. A replaced voter's counts as empty.
    async fn log_ends_of(self: &Rc<Self>, raft_ids: &[u64]) -> BTreeMap<u64, LogEnd> {
        let mut probes = Vec::new();
        for &id in raft_ids {
            let (sender, receiver) = oneshot();
            probes.push(receiver);
            self.spawn(|node| async move {
                if let Some(target) = node.target_of(node_id_of(id))
                    && let Ok(socket) = node.dial(&target).await
                {
                    let end = (socket.peer.raft_id == id).then_some(socket.peer.log_end);
                    sender.send((id, end.unwrap_or_default()));
                }
            });
        }
        let mut ends = BTreeMap::new();
        for probe in probes {
            ends.extend(probe.await);
        }
        ends
    }
}
