//! Handles the requests of peers, and tracks the progress of followers on the leader.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use raft::Storage;
use raft::eraftpb::{Message, MessageType};
use ringlog_protocol::types::{DirectoryId, Monotonic, NodeId, Release, Timestamp};

use super::codec;
use super::interface::{QuorumDescription, QuorumError, QuorumReply, QuorumRequest, ReplicaState};
use super::membership::{Address, ReplicaKey, Voter};
use super::node::Node;
use super::replica::BATCH_SIZE_MAX;
use super::wire::{Hello, Request, Response, SNAPSHOT_SIZE_MAX};

/// An observer that has not fetched for this long is no longer listed, as in Kafka.
const OBSERVER_TIMEOUT: Duration = Duration::from_secs(300);
const OBSERVER_COUNT_MAX: usize = 4096;

/// The longest time for which the leader holds a fetch.
const FETCH_WAIT_MAX: Duration = Duration::from_secs(5);

/// The leader's last contact with a voter or observer.
pub(super) struct Contact {
    pub(super) directory_id: DirectoryId,
    pub(super) address: Option<Address>,
    pub(super) heard_at: Monotonic,
    release: Release,
    index: u64,
    /// The leader's last index at `last_fetch`.
    leader_index: u64,
    last_fetch: Timestamp,
    last_caught_up: Timestamp,
}

/// Cleared when the leader changes.
#[derive(Default)]
pub(super) struct Followers {
    /// By Raft ID.
    pub(super) voters: BTreeMap<u64, Contact>,
    pub(super) observers: BTreeMap<ReplicaKey, Contact>,
}

impl Node {
    pub(super) async fn handle(
        self: &Rc<Self>,
        peer: &Hello,
        request: Request,
        payload: Bytes,
    ) -> (Response, Bytes) {
        let response = match (request, self.serving_term()) {
            (Request::Prepare { key, index_min }, _) => Ok(self.prepare(key, index_min).await),
            (_, None) => Err(QuorumError::NotLeader),
            (Request::Call, Some(_)) => match self.serve(payload).await {
                Ok(payload) => return (Response::Payload, payload),
                Err(error) => Err(error),
            },
            (
                Request::Fetch {
                    raft_id,
                    index,
                    wait_ms,
                },
                Some(term),
            ) => {
                let wait = Duration::from_millis(wait_ms).min(FETCH_WAIT_MAX);
                return self.fetch(peer, term, (raft_id, index), wait).await;
            }
            (Request::Join { raft_id }, Some(term)) => self.join(peer, term, raft_id).await,
            (Request::Admin(request), Some(term)) => {
                self.administer(term, request).await.map(Response::Admin)
            }
        };
        let response = response.unwrap_or_else(|error| match error {
            QuorumError::NotLeader => self.not_leader(),
            // To the sender, `Stopped` would mean that its own node is stopping.
            QuorumError::Stopped => Response::Failed(QuorumError::TimedOut),
            error => Response::Failed(error),
        });
        (response, Bytes::new())
    }

    /// The term, if this node is the active leader and is not handing over.
    pub(super) fn serving_term(&self) -> Option<u64> {
        let replica = self.replica.borrow();
        let term = self.status.get().active_term;
        term.filter(|_| term == replica.active_term() && replica.raw.raft.lead_transferee.is_none())
    }

    pub(super) fn not_leader(&self) -> Response {
        let leader = self.leader_address();
        Response::NotLeader { leader }
    }

    async fn serve(&self, request: Bytes) -> Result<Bytes, QuorumError> {
        let application = self.application().ok_or(QuorumError::NotLeader)?;
        let response = application.serve(request).await?;
        if response.len() <= SNAPSHOT_SIZE_MAX {
            Ok(response)
        } else {
            Err(QuorumError::Refused("the response is too large".to_owned()))
        }
    }

    async fn administer(
        self: &Rc<Self>,
        term: u64,
        request: QuorumRequest,
    ) -> Result<QuorumReply, QuorumError> {
        let key = |node_id, directory_id| ReplicaKey {
            node_id,
            directory_id,
        };
        match request {
            QuorumRequest::Describe => Ok(QuorumReply::Described(self.describe())),
            QuorumRequest::AddVoter {
                node_id,
                directory_id,
                host,
                port,
            } => {
                self.add_voter(term, key(node_id, directory_id), (host, port))
                    .await
            }
            QuorumRequest::RemoveVoter {
                node_id,
                directory_id,
            } => self.remove_voter(term, key(node_id, directory_id)).await,
            QuorumRequest::Unregister { node_id } => self.unregister(node_id),
        }
    }

    /// Responds with the committed entries after `index`, or with a snapshot, as a Raft message.
    async fn fetch(
        &self,
        peer: &Hello,
        term: u64,
        (raft_id, index): (u64, u64),
        wait: Duration,
    ) -> (Response, Bytes) {
        let is_voter = || self.replica.borrow().membership.contains(raft_id);
        let is_active = || self.status.get().active_term == Some(term);
        if !is_voter() {
            self.record_observer(peer, index);
            let news = async {
                while is_active() && self.status.get().applied <= index {
                    self.changed.notified().await;
                }
            };
            self.reactor.timeout(wait, news).await;
        }
        if !is_active() {
            return (self.not_leader(), Bytes::new());
        }
        if is_voter() {
            return (Response::Voter, Bytes::new());
        }
        let replica = self.replica.borrow();
        let (store, applied) = (replica.raw.store(), self.status.get().applied);
        let mut message = Message::default();
        message.set_from(replica.id());
        (message.to, message.term) = (raft_id, term);
        let index = index.min(applied);
        if index < store.base_index() {
            message.set_msg_type(MessageType::MsgSnapshot);
            message.set_snapshot(store.snapshot.clone());
        } else {
            message.set_msg_type(MessageType::MsgAppend);
            (message.index, message.commit) = (index, applied);
            message.log_term = store.term(index).expect("the index is within the log");
            message.set_entries(store.slice(index + 1, applied + 1, BATCH_SIZE_MAX).into());
        }
        let mut payload = Vec::new();
        codec::put_message(&mut payload, &message);
        (Response::Payload, payload.into())
    }

    /// Applies Kafka's rule: a replica is caught up as of its previous fetch if it now has
    /// everything that the leader had then.
    fn contact(&self, previous: Option<&Contact>, peer: &Hello, index: u64) -> Contact {
        let leader_index = self.replica.borrow().last_index();
        let now = self.reactor.wall_clock();
        let last_caught_up = match previous {
            _ if index >= leader_index => now,
            Some(previous) if index >= previous.leader_index => previous.last_fetch,
            Some(previous) => previous.last_caught_up,
            None => -1,
        };
        Contact {
            directory_id: peer.directory_id,
            address: peer.address.clone(),
            heard_at: self.reactor.now(),
            release: peer.release(),
            index,
            leader_index,
            last_fetch: now,
            last_caught_up,
        }
    }

    pub(super) fn record_voter(&self, raft_id: u64, peer: &Hello) {
        let replica = self.replica.borrow();
        if let Some(progress) = replica.raw.raft.prs().get(raft_id)
            && replica.is_leader()
        {
            let mut followers = self.followers.borrow_mut();
            let contact = self.contact(followers.voters.get(&raft_id), peer, progress.matched);
            followers.voters.insert(raft_id, contact);
            followers.observers.remove(&peer.key());
        }
    }

    fn record_observer(&self, peer: &Hello, index: u64) {
        let observers = &mut self.followers.borrow_mut().observers;
        let index = index.min(self.replica.borrow().last_index());
        let contact = self.contact(observers.get(&peer.key()), peer, index);
        if observers.len() >= OBSERVER_COUNT_MAX {
            let oldest = observers.iter().min_by_key(|(_, each)| each.heard_at);
            if let Some(key) = oldest.map(|(key, _)| *key) {
                observers.remove(&key);
            }
        }
        observers.insert(peer.key(), contact);
    }

    /// See [`Quorum::releases`](super::Quorum::releases).
    pub(super) fn releases(&self) -> BTreeMap<NodeId, Option<Release>> {
        let (followers, now) = (self.followers.borrow(), self.reactor.now());
        let silence_max = FETCH_WAIT_MAX.max(self.election_timeout()) * 2;
        let release_of =
            |it: &Contact| (now.since(it.heard_at) <= silence_max).then_some(it.release);
        let observers = followers
            .observers
            .iter()
            .map(|(key, it)| (key.node_id, release_of(it)));
        let replica = self.replica.borrow();
        let voters = replica.membership.voters.iter().map(|voter| {
            let contact = followers.voters.get(&voter.raft_id);
            (voter.node_id(), contact.and_then(release_of))
        });
        let mut releases = BTreeMap::new();
        for (node_id, release) in observers.filter(|it| it.1.is_some()).chain(voters) {
            let lowest = releases.entry(node_id).or_insert(release);
            *lowest = release.min(*lowest);
        }
        releases.insert(self.options.node_id, Some(self.hello().release()));
        releases
    }

    fn describe(&self) -> QuorumDescription {
        let (replica, followers) = (self.replica.borrow(), self.followers.borrow());
        let state = |key: ReplicaKey, address, contact: Option<&Contact>| ReplicaState {
            node_id: key.node_id,
            directory_id: key.directory_id,
            address,
            log_end_offset: contact.map_or(-1, |contact| contact.index as i64 + 1),
            last_fetch: contact.map_or(-1, |contact| contact.last_fetch),
            last_caught_up: contact.map_or(-1, |contact| contact.last_caught_up),
        };
        let own = self.contact(None, &self.hello(), replica.last_index());
        let voter_state = |voter: &Voter| {
            let contact = if voter.raft_id == replica.id() {
                Some(&own)
            } else {
                followers.voters.get(&voter.raft_id)
            };
            state(voter.key(), self.address_of(voter.node_id()), contact)
        };
        let voters = &replica.membership.voters;
        let observers = followers.observers.iter().filter(|(key, contact)| {
            own.heard_at.since(contact.heard_at) < OBSERVER_TIMEOUT
                && !voters.iter().any(|voter| voter.key() == **key)
        });
        QuorumDescription {
            leader_id: self.options.node_id,
            leader_epoch: i32::try_from(replica.term()).unwrap_or(i32::MAX),
            high_watermark: replica.committed() as i64 + 1,
            voters: voters.iter().map(voter_state).collect(),
            observers: observers
                .map(|(key, contact)| state(*key, contact.address.clone(), Some(contact)))
                .collect(),
        }
    }
}
