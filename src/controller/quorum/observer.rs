//! Follows the leader without being a voter, and asks to become one if the configuration says so.
//!
//! A voter without a leader also fetches, because it may have been removed while it was away.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use raft::eraftpb::MessageType;

use super::codec;
use super::interface::QuorumError;
use super::membership::{Address, node_id_of};
use super::node::Node;
use super::replica::Replica;
use super::wire::{Request, Response};

/// How long the leader may hold a fetch, and how long while the sender waits to join.
const FETCH_WAIT_MS: u64 = 500;
const JOINING_FETCH_WAIT_MS: u64 = 50;

/// The pause after a fetch that found no leader, and the pause after many such fetches.
const RETRY_INTERVAL: Duration = Duration::from_millis(25);
const SLOW_RETRY_INTERVAL: Duration = Duration::from_millis(200);
const FAST_RETRY_COUNT: usize = 40;

/// Requests to join after which a failure is logged, and further ones follow less often.
const FAST_JOIN_COUNT: usize = 20;

#[derive(Default)]
struct Search {
    /// Where to fetch next. `None` selects the next known peer.
    target: Option<Address>,
    turn: usize,
    miss_count: usize,
    /// Whether the leader that the replica knows was learned by fetching.
    is_fetching: bool,
    join_count: usize,
    is_removed: bool,
}

impl Node {
    pub(super) async fn observe(self: Rc<Self>) {
        self.form().await;
        let mut search = Search::default();
        while !self.is_halted() {
            if !search.is_fetching && self.follows_by_raft() {
                (search.target, search.miss_count) = (None, 0);
                let changed = self.changed.notified();
                self.reactor.timeout(Duration::from_secs(1), changed).await;
                continue;
            }
            let address = search.target.take().or_else(|| {
                let peers = self.peer_addresses();
                search.turn += 1;
                peers.get(search.turn % peers.len().max(1)).cloned()
            });
            if let Some(address) = address
                && self.follow(&address, &mut search).await
            {
                (search.target, search.miss_count) = (Some(address), 0);
                continue;
            }
            if let Err(reason) = self.check_cluster_id() {
                return self.fail(reason);
            }
            search.miss_count += 1;
            let interval = if search.miss_count < FAST_RETRY_COUNT {
                RETRY_INTERVAL
            } else {
                SLOW_RETRY_INTERVAL
            };
            self.reactor.sleep(interval).await;
        }
    }

    fn follows_by_raft(&self) -> bool {
        let replica = self.replica.borrow();
        replica.is_voter() && replica.leader().is_some()
    }

    /// Fetches once, and returns whether the peer served the fetch.
    async fn follow(self: &Rc<Self>, address: &Address, search: &mut Search) -> bool {
        let wants_to_vote = self.is_listed() || self.options.config.auto_join;
        let is_joining = wants_to_vote && !search.is_removed && !self.replica.borrow().is_voter();
        // Joining comes first, so that a node with a duplicate ID stops before it applies anything.
        let is_reachable = !is_joining || self.ask_to_join(address, search).await;
        let request = Request::Fetch {
            raft_id: self.replica.borrow().id(),
            index: self.replica.borrow().committed(),
            wait_ms: match is_joining && search.join_count < FAST_JOIN_COUNT {
                // The first response tells this node who the leader is.
                _ if !search.is_fetching => 0,
                true => JOINING_FETCH_WAIT_MS,
                false => FETCH_WAIT_MS,
            },
        };
        let response = if is_reachable {
            self.ask(address, request).await
        } else {
            None
        };
        match response {
            Some((Response::Payload, payload)) if self.take_fetched(address, &payload) => {
                search.is_fetching = true;
                return true;
            }
            Some((Response::Voter, _)) => {
                (search.target, search.is_fetching) = (Some(address.clone()), false);
                return false;
            }
            Some((Response::NotLeader { leader }, _)) => search.target = leader,
            _ => {}
        }
        let was_fetching = std::mem::take(&mut search.is_fetching);
        if was_fetching && self.leader_address().as_ref() == Some(address) {
            self.drive(|replica: &mut Replica| {
                if !replica.is_leader() {
                    replica.forget_leader();
                }
            });
        }
        false
    }

    fn take_fetched(&self, address: &Address, payload: &Bytes) -> bool {
        let own_id = self.replica.borrow().id();
        let message = codec::get_message(&mut payload.clone()).filter(|message| {
            let kind = message.get_msg_type();
            message.to == own_id
                && matches!(kind, MessageType::MsgAppend | MessageType::MsgSnapshot)
        });
        let Some(message) = message.filter(|it| self.check_history(it)) else {
            return false;
        };
        let leader_id = node_id_of(message.from);
        self.links.borrow_mut().announce(leader_id, address);
        self.drive(|replica| replica.step_fetched(message));
        true
    }

    /// Returns false if the peer is unreachable or this node has to stop.
    async fn ask_to_join(self: &Rc<Self>, address: &Address, search: &mut Search) -> bool {
        let raft_id = self.replica.borrow().id();
        let Some((response, _)) = self.ask(address, Request::Join { raft_id }).await else {
            return false;
        };
        match response {
            Response::Duplicate(reason) => {
                self.fail(reason);
                return false;
            }
            Response::Removed => {
                search.is_removed = true;
                logging::info!("this node was removed from the voters and remains an observer");
            }
            Response::Failed(QuorumError::Refused(reason)) => {
                search.join_count += 1;
                if search.join_count >= FAST_JOIN_COUNT {
                    self.warn(format_args!(
                        "this node cannot become a voter yet: {reason}"
                    ));
                }
            }
            _ => {}
        }
        true
    }
}
