//! The handle through which the broker uses the quorum.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future::or;
use ringlog_io::{Listener, Notify, Reactor, oneshot};
use ringlog_protocol::types::{Monotonic, NodeId, Release};

use super::error::NodeError;
use super::interface::{Application, QuorumError, QuorumOptions, QuorumReply, QuorumRequest};
use super::membership::new_raft_id;
use super::node::Node;
use super::replica::Replica;
use super::store::Store;
use super::wire::{ENTRY_SIZE_MAX, Request, Response};
use super::{file, formation};

/// The pause before a request is repeated to a leader that did not accept it.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// How long a stopping node waits for a successor, and then for its last write.
const HANDOVER_TIME_MAX: Duration = Duration::from_millis(1500);
const LAST_WRITE_TIME_MAX: Duration = Duration::from_millis(500);

/// This node's part in the metadata quorum. Clones share it.
#[derive(Clone)]
pub struct Quorum {
    node: Rc<Node>,
}

impl Quorum {
    /// Checks that no reachable configured peer has another cluster ID or belongs to a quorum.
    /// Writes nothing.
    pub async fn check_founding(
        reactor: &Reactor,
        options: &QuorumOptions,
    ) -> Result<(), NodeError> {
        formation::check_founding(reactor, options).await
    }

    /// Durably replaces the quorum file with a quorum whose only voter is this node, and whose
    /// snapshot is at `index`, which must be at least 1.
    pub async fn found(
        reactor: &Reactor,
        options: &QuorumOptions,
        index: u64,
        snapshot: Bytes,
    ) -> Result<(), NodeError> {
        formation::found(reactor, options, index, &snapshot).await
    }

    /// Loads the local state and starts the quorum's tasks, without waiting for peers.
    pub async fn start(
        reactor: &Reactor,
        options: QuorumOptions,
        listener: Option<Listener>,
        application: Rc<dyn Application>,
    ) -> Result<Quorum, NodeError> {
        let stored = file::load(&reactor.disk(), &options).await?;
        let is_stored = stored.is_some();
        if is_stored && !options.config.is_controller {
            return Err(NodeError::FormerVoter { path: options.path });
        }
        let fresh = || {
            (
                new_raft_id(options.node_id, reactor.random()),
                Store::default(),
            )
        };
        let (raft_id, store) = stored.unwrap_or_else(fresh);
        let mut replica = Replica::new(reactor, raft_id, store);
        if is_stored {
            // A killed process may have left its last frame torn or not flushed. Replacing the file
            // makes the loaded state durable before this node acknowledges any of it.
            replica.keep_log();
        }
        let node = Node::new(reactor, options, replica, application);
        node.spawn(Node::run_driver);
        node.spawn(Node::run_writer);
        node.spawn(Node::run_ticks);
        node.spawn(Node::observe);
        if let Some(listener) = listener {
            node.spawn(|node| node.run_listener(listener));
        }
        if is_stored {
            node.campaign_after_comparing();
        }
        Ok(Quorum { node })
    }

    /// Begins to report the voters' clocks to the application. Call it once, after this node has
    /// caught up and therefore knows the voters.
    pub fn watch_clocks(&self) {
        self.node.spawn(Node::watch_clocks);
    }

    /// The term, while this node leads and has applied all entries of earlier terms.
    pub fn active_term(&self) -> Option<u64> {
        self.node.status.get().active_term
    }

    /// The voters that are also brokers, as of the last applied entry. A voter that this node has
    /// never reached is assumed to have the same roles.
    pub fn combined_voters(&self) -> Vec<NodeId> {
        let links = self.node.links.borrow();
        let replica = self.node.replica.borrow();
        let own = &self.node.options.config.is_broker;
        let ids = replica.membership.voters.iter().map(|it| it.node_id());
        ids.filter(|id| *links.is_broker.get(id).unwrap_or(own))
            .collect()
    }

    /// The addresses of the voters and of this node, as far as this node knows them.
    pub fn controllers(&self) -> BTreeMap<NodeId, (String, u16)> {
        let (node, replica) = (&self.node, self.node.replica.borrow());
        let ids = replica.membership.voters.iter().map(|it| it.node_id());
        let voters = ids.filter_map(|id| Some((id, node.address_of(id)?)));
        let own = node.options.config.controller_address.clone();
        voters
            .chain(own.map(|it| (node.options.node_id, it)))
            .collect()
    }

    /// On the leader: the release of each voter and each running observer. It is
    /// `None` for a voter that has been silent.
    pub fn releases(&self) -> BTreeMap<NodeId, Option<Release>> {
        self.node.releases()
    }

    /// Lowers `release` to the oldest among the peers that this node has dialed.
    pub fn common_release(&self, release: Release) -> Release {
        let links = self.node.links.borrow();
        let peers = links.handshakes.values();
        peers.map(|it| it.release()).fold(release, Release::min)
    }

    pub fn leader_id(&self) -> Option<NodeId> {
        self.node.status.get().leader_id
    }

    /// The index of the last applied entry, including those that the application does not see.
    pub fn applied_index(&self) -> u64 {
        self.node.status.get().applied
    }

    /// Notified when the active term, the leader or the applied index changes.
    pub fn changed(&self) -> Notify {
        self.node.changed.clone()
    }

    /// Appends an entry if this node is the active leader of `term`. Returns its index after the
    /// application has applied it.
    pub async fn propose(&self, term: u64, entry: Bytes) -> Result<u64, QuorumError> {
        if !(1..=ENTRY_SIZE_MAX).contains(&entry.len()) {
            return Err(QuorumError::Refused(format!(
                "a metadata change must have 1 to {ENTRY_SIZE_MAX} bytes, but has {}",
                entry.len()
            )));
        }
        let append = |replica: &mut Replica| replica.propose(term, &entry);
        self.node.commit(append).await
    }

    /// Runs [`Application::serve`] on the leader. Fails with `NotLeader` if no leader accepted the
    /// request within `timeout`, and with `TimedOut` as soon as the leader changes or the
    /// connection closes while the request is in progress.
    pub async fn call(&self, request: Bytes, timeout: Duration) -> Result<Bytes, QuorumError> {
        if request.len() > ENTRY_SIZE_MAX {
            let reason = format!("a controller request exceeds {ENTRY_SIZE_MAX} bytes");
            return Err(QuorumError::Refused(reason));
        }
        match self.ask_leader(Request::Call, request, timeout).await? {
            (Response::Payload, response) => Ok(response),
            _ => Err(QuorumError::TimedOut),
        }
    }

    /// Runs an administrative request on the leader.
    pub async fn admin(
        &self,
        request: QuorumRequest,
        timeout: Duration,
    ) -> Result<QuorumReply, QuorumError> {
        let request = Request::Admin(request);
        match self.ask_leader(request, Bytes::new(), timeout).await? {
            (Response::Admin(reply), _) => Ok(reply),
            _ => Err(QuorumError::TimedOut),
        }
    }

    async fn ask_leader(
        &self,
        request: Request,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<(Response, Bytes), QuorumError> {
        let node = &self.node;
        let deadline = node.reactor.now() + timeout;
        let is_repeatable = matches!(request, Request::Admin(QuorumRequest::Describe));
        loop {
            let result = match self.leader_id() {
                Some(leader_id) => self.attempt(leader_id, &request, &payload, deadline).await,
                None => Err(QuorumError::NotLeader),
            };
            match result {
                Ok((Response::Failed(error), _)) => return Err(error),
                Ok((Response::NotLeader { .. }, _)) | Err(QuorumError::NotLeader) => {}
                Ok(response) => return Ok(response),
                Err(_) if is_repeatable || node.is_halted() => {}
                Err(error) => return Err(error),
            }
            if node.is_halted() {
                return Err(QuorumError::Stopped);
            }
            let left = deadline.since(node.reactor.now());
            let leader_id = self.leader_id();
            let pause = leader_id.map_or(left, |_| left.min(RETRY_INTERVAL));
            node.reactor
                .timeout(pause, self.leader_is_not(leader_id))
                .await;
            if node.reactor.now() >= deadline {
                return Err(QuorumError::NotLeader);
            }
        }
    }

    async fn leader_is_not(&self, leader_id: Option<NodeId>) {
        while self.leader_id() == leader_id && !self.node.is_halted() {
            self.node.changed.notified().await;
        }
    }

    /// Sends a request once. Fails with `NotLeader` if it was not sent.
    async fn attempt(
        &self,
        leader_id: NodeId,
        request: &Request,
        payload: &Bytes,
        deadline: Monotonic,
    ) -> Result<(Response, Bytes), QuorumError> {
        let node = &self.node;
        // Removing the leader changes the leader, so such a request waits for its response.
        let outlasts_leader = matches!(request, Request::Admin(QuorumRequest::RemoveVoter { .. }));
        let (request, payload) = (request.clone(), payload.clone());
        let mut failure = QuorumError::NotLeader;
        let exchange = async {
            if leader_id == node.options.node_id {
                let (sender, receiver) = oneshot();
                node.spawn(|node| async move {
                    sender.send(node.handle(&node.hello(), request, payload).await);
                });
                failure = QuorumError::TimedOut;
                return receiver.await;
            }
            let channel = node.channel(&node.target_of(leader_id)?);
            if !channel.connected().await {
                return None;
            }
            failure = QuorumError::TimedOut;
            node.request(&channel, request, payload).await
        };
        let abandoned = async {
            if outlasts_leader {
                node.halted().await
            } else {
                self.leader_is_not(Some(leader_id)).await
            }
            None
        };
        let left = deadline.since(node.reactor.now());
        let response = node.reactor.timeout(left, or(exchange, abandoned)).await;
        response.flatten().ok_or(failure)
    }

    /// Explains, for the log, why this node gets no response from a leader.
    pub fn waiting_reason(&self) -> String {
        let node = &self.node;
        let replica = node.replica.borrow();
        let majority_of = |count: usize| format!("{} of its {count} voters", count / 2 + 1);
        let need = if let Some(id) = self.leader_id() {
            format!("node {id} leads the metadata quorum, but has not completed the request")
        } else if replica.is_voter() {
            let majority = majority_of(replica.membership.voters.len());
            format!("the metadata quorum needs {majority} to elect a leader")
        } else if node.is_listed() && !replica.has_log() && node.knows_peer_with_log() {
            "this node has no metadata log, and needs the leader of the existing quorum; if most \
             voters have lost their data, see `ringlog cluster recover`"
                .to_owned()
        } else if node.is_listed() && !replica.has_log() {
            format!(
                "this node has no metadata log; it needs the leader of an existing quorum, or a \
                 new quorum needs {} of its {} voters",
                node.options.founder_count_min(),
                node.options.listed_voters().len()
            )
        } else {
            "this node is not a voter and has not found the leader".to_owned()
        };
        match node.describe_peers() {
            peers if peers.is_empty() => need,
            peers => format!("{need} ({})", peers.join("; ")),
        }
    }

    /// On the leader: returns whether the other running voters can commit without this node.
    pub fn is_dispensable(&self) -> bool {
        self.node.is_dispensable()
    }

    /// Tries for up to 1.5 s to give the leadership to another voter.
    pub async fn hand_over(&self) {
        let (node, reactor) = (&self.node, &self.node.reactor);
        let handover = async {
            let mut has_successor = false;
            while node.hand_over() {
                has_successor = true;
                reactor.sleep(RETRY_INTERVAL).await;
            }
            // The successor may need this node's vote.
            while has_successor && self.leader_id().is_none() {
                node.changed.notified().await;
            }
        };
        reactor
            .timeout(HANDOVER_TIME_MAX, or(node.halted(), handover))
            .await;
    }

    /// Hands over leadership, ends the quorum's tasks and drops the application. Takes at most 2 s.
    pub async fn stop(&self) {
        let (node, reactor) = (&self.node, &self.node.reactor);
        node.is_stopping.set(true);
        self.hand_over().await;
        if node.replica.borrow().writes.wanted > 0 {
            let flushed = or(node.halted(), node.flush());
            reactor.timeout(LAST_WRITE_TIME_MAX, flushed).await;
        }
        node.halt();
        node.tasks_ended().await;
    }
}
