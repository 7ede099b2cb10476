//! Connections to and from peers.
//!
//! A node sends Raft messages and requests on one outgoing connection per peer. On the connections
//! that it accepts, it sends only responses.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};
use ringlog_io::{CpuShare, Listener, Semaphore, Stream};
use ringlog_protocol::types::{Monotonic, NodeId};

use super::authentication::Rejection;
use super::connection::{Caller, Channel, Socket};
use super::link_error::{AcceptError, LinkError, PeerError, ProtocolError};
use super::membership::{Address, address_text, node_id_of};
use super::node::Node;
use super::replica::Replica;
use super::wire::{Hello, Packet, Request, Response};

/// Accepted connections, including those in the handshake.
const CONNECTION_COUNT_MAX: usize = 2048;

/// Requests in progress on one accepted connection. Further ones are retried by their sender.
const REQUEST_COUNT_MAX: usize = 1024;

/// Peers whose announced address is remembered.
const ANNOUNCED_COUNT_MAX: usize = 256;

/// Appends are dropped, and later repeated by Raft, while more bytes than this wait to be sent.
const APPEND_BACKLOG_MAX: usize = 64 << 20;

/// The shortest time between two attempts to connect to an address.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(20);

/// An outgoing connection is closed after it has been unused for this long.
const IDLE_TIME_MAX: Duration = Duration::from_secs(60);

/// Gives the other followers time to notice that the leader's process has ended.
const FAILOVER_DELAY: Duration = Duration::from_millis(20);

/// How long a connection to an unspecified node is kept if that node does not serve requests.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(1);

/// Where to connect, and which node must respond there. Names can be stale or shared.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Target {
    pub(super) address: Address,
    /// `None` accepts any other node of the quorum.
    node_id: Option<NodeId>,
}

struct Link {
    channel: Rc<Channel>,
    dialed_at: Monotonic,
    used_at: Monotonic,
}

#[derive(Default)]
pub(super) struct Links {
    outgoing: BTreeMap<Target, Link>,
    /// The addresses that voters announced. They can be newer than this node's membership.
    pub(super) announced: BTreeMap<NodeId, Address>,
    /// Why the last connection to an address failed.
    pub(super) problems: BTreeMap<Address, String>,
    /// The last handshake from each address that this node dialed.
    pub(super) handshakes: BTreeMap<Address, Hello>,
    /// Whether each node that this one has ever dialed had the broker role.
    pub(super) is_broker: BTreeMap<NodeId, bool>,
}

impl Links {
    pub(super) fn close_all(self) {
        self.outgoing.values().for_each(|link| link.channel.close());
    }

    pub(super) fn announce(&mut self, node_id: NodeId, address: &Address) {
        if self.announced.get(&node_id) != Some(address) {
            if self.announced.len() >= ANNOUNCED_COUNT_MAX {
                self.announced.clear();
            }
            self.announced.insert(node_id, address.clone());
        }
    }
}

impl Node {
    /// The time limit for connecting and for the handshake.
    pub(super) fn connect_timeout(&self) -> Duration {
        self.election_timeout().max(Duration::from_secs(1))
    }

    /// How long a connection may stay silent. Idle connections carry pings.
    fn silence_max(&self) -> Duration {
        self.connect_timeout() * 2
    }

    pub(super) fn target_of(&self, node_id: NodeId) -> Option<Target> {
        Some(Target {
            address: self.address_of(node_id)?,
            node_id: Some(node_id),
        })
    }

    /// The listed voter at an address, or else any node there.
    pub(super) fn target_at(&self, address: &Address) -> Target {
        let mut voters = self.options.config.voters.iter();
        let voter = voters.find(|voter| (&voter.host, voter.port) == (&address.0, address.1));
        Target {
            address: address.clone(),
            node_id: voter.map(|voter| voter.node_id),
        }
    }

    fn leader_target(&self) -> Option<Target> {
        Some(Target {
            address: self.leader_address()?,
            node_id: self.status.get().leader_id,
        })
    }

    /// Connects to a peer of this quorum, and records the outcome for diagnostics.
    pub(super) async fn dial(&self, target: &Target) -> Result<Socket, LinkError> {
        let (hello, address) = (self.hello(), &target.address);
        let (security, timeout) = (&self.options.security, self.connect_timeout());
        let responder = Cell::new(None);
        let admit = |peer: &Hello| {
            hello.check_is_other(peer)?;
            responder.set(Some(peer.clone()));
            hello.admit_as(peer, target.node_id)
        };
        let dialed = Socket::dial(&self.reactor, address, &hello, security, timeout, admit).await;
        let mut links = self.links.borrow_mut();
        match responder.take() {
            Some(peer) => links.handshakes.insert(address.clone(), peer),
            None => links.handshakes.remove(address),
        };
        if let Ok(Socket { peer, .. }) = &dialed {
            links.is_broker.insert(peer.node_id, peer.is_broker);
        }
        match &dialed {
            Ok(_) => links.problems.remove(address),
            Err(error) => links.problems.insert(address.clone(), error.to_string()),
        };
        dialed
    }

    /// The connection to a peer. It may still be connecting, or closed after a recent failure.
    pub(super) fn channel(self: &Rc<Self>, target: &Target) -> Rc<Channel> {
        let now = self.reactor.now();
        let mut links = self.links.borrow_mut();
        if let Some(link) = links.outgoing.get_mut(target)
            && (!link.channel.is_closed() || now.since(link.dialed_at) < RECONNECT_INTERVAL)
        {
            link.used_at = now;
            return Rc::clone(&link.channel);
        }
        let channel = Rc::new(Channel::default());
        if self.is_halted() {
            channel.close();
            return channel;
        }
        let link = Link {
            channel: Rc::clone(&channel),
            dialed_at: now,
            used_at: now,
        };
        links.outgoing.insert(target.clone(), link);
        self.spawn(|node| node.run_link(target.clone(), Rc::clone(&channel)));
        channel
    }

    pub(super) fn existing_channel(&self, node_id: NodeId) -> Option<Rc<Channel>> {
        let target = self.target_of(node_id)?;
        let links = self.links.borrow();
        Some(Rc::clone(&links.outgoing.get(&target)?.channel))
    }

    async fn run_link(self: Rc<Self>, target: Target, channel: Rc<Channel>) {
        let socket = match self.dial(&target).await {
            Ok(socket) => socket,
            Err(error) => {
                channel.close();
                if error.is_refused() && self.leader_target() == Some(target) {
                    self.replace_leader();
                }
                return;
            }
        };
        let receive = |bytes: Bytes| match Packet::decode(bytes) {
            Some((identity, _)) if identity.conflicts_with(self.identity()) => {
                Err(PeerError::AnotherQuorum.into())
            }
            Some((_, Packet::Response(number, response, payload))) => {
                channel.complete(number, response, payload);
                Ok(())
            }
            _ => Err(ProtocolError::Malformed.into()),
        };
        if let Err(reason) = socket.run(&channel, self.silence_max(), receive).await {
            let mut links = self.links.borrow_mut();
            links
                .problems
                .insert(target.address.clone(), reason.to_string());
        }
        if self.leader_target().as_ref() == Some(&target) {
            // Reconnecting shows whether the leader's process has ended.
            self.reactor.sleep(RECONNECT_INTERVAL).await;
            self.channel(&target);
        }
    }

    /// Starts an election at once, because no process listens at the leader's address.
    fn replace_leader(self: &Rc<Self>) {
        let leader = self.replica.borrow().leader();
        let is_current = leader.map(node_id_of) == self.status.get().leader_id;
        if is_current && !self.replica.borrow().is_leader() {
            self.drive(Replica::forget_leader);
            self.campaign_early(FAILOVER_DELAY, leader);
        }
    }

    /// Keeps a connection to the leader, and closes connections that are no longer used.
    pub(super) fn tend_links(self: &Rc<Self>) {
        if let Some(target) = self.leader_target() {
            self.channel(&target);
        }
        let now = self.reactor.now();
        let links = &mut *self.links.borrow_mut();
        links.outgoing.retain(|Target { address, .. }, link| {
            let is_used = now.since(link.used_at) < IDLE_TIME_MAX || link.channel.has_requests();
            if !is_used {
                link.channel.close();
                links.problems.remove(address);
                links.handshakes.remove(address);
            }
            is_used
        });
    }

    /// Sends Raft messages, or drops them if their recipient is unreachable.
    pub(super) fn send_raft(self: &Rc<Self>, mut messages: Vec<Message>) {
        // `raft` broadcasts in the order of a hash map.
        messages.sort_by_key(|message| message.to);
        for message in messages {
            let Some(target) = self.target_of(node_id_of(message.to)) else {
                continue;
            };
            let channel = self.channel(&target);
            let kind = message.get_msg_type();
            let is_bulk = matches!(kind, MessageType::MsgAppend | MessageType::MsgSnapshot);
            if is_bulk && self.is_congested(&channel, &message) {
                self.drive(|replica| replica.raw.report_unreachable(message.to));
                continue;
            }
            let packet = Packet::Raft(Box::new(message));
            channel.send(packet.encode(self.identity()), is_bulk);
        }
    }

    fn is_congested(&self, channel: &Channel, message: &Message) -> bool {
        let replica = self.replica.borrow();
        let progress = replica.raw.raft.prs().get(message.to);
        // Raft repeats a probe after every heartbeat, however large it is.
        let is_probe = progress.is_some_and(|progress| progress.state == ProgressState::Probe);
        let backlog_max = if is_probe { 0 } else { APPEND_BACKLOG_MAX };
        channel.is_closed() || channel.backlog() > backlog_max
    }

    /// Sends a request on an open channel. `None` if the connection closes before the response.
    pub(super) async fn request(
        &self,
        channel: &Channel,
        request: Request,
        payload: Bytes,
    ) -> Option<(Response, Bytes)> {
        let encode = |number| Packet::Request(number, request, payload).encode(self.identity());
        channel.request(encode).await
    }

    /// Connects if necessary and sends a request without a payload.
    pub(super) async fn ask(
        self: &Rc<Self>,
        address: &Address,
        request: Request,
    ) -> Option<(Response, Bytes)> {
        let target = self.target_at(address);
        let channel = self.channel(&target);
        channel.connected().await;
        let response = self.request(&channel, request, Bytes::new()).await?;
        if let (None, Response::NotLeader { .. } | Response::Failed(_)) =
            (target.node_id, &response.0)
            && let Some(link) = self.links.borrow().outgoing.get(&target)
            && self.reactor.now().since(link.dialed_at) >= RESOLVE_INTERVAL
        {
            channel.close();
        }
        Some(response)
    }

    pub(super) async fn run_listener(self: Rc<Self>, listener: Listener) {
        let slots = Semaphore::new(CONNECTION_COUNT_MAX);
        let handshakes = Rc::new(CpuShare::new());
        loop {
            let accepted = listener.accept().await;
            match (accepted, slots.try_acquire(1)) {
                (Ok(accepted), Some(slot)) => {
                    // Adopting fails only if the peer has already gone.
                    if let Ok(stream) = self.reactor.adopt(accepted) {
                        let handshakes = Rc::clone(&handshakes);
                        self.spawn(|node| async move {
                            node.serve_connection(stream, &handshakes).await;
                            drop(slot);
                        });
                    }
                }
                (Ok(_), None) => self.warn(format_args!(
                    "the controller listener closed a connection above its limit of \
                     {CONNECTION_COUNT_MAX}"
                )),
                (Err(error), _) => {
                    self.warn(format_args!(
                        "the controller listener cannot accept: {error}"
                    ));
                    self.reactor.sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    fn authorize(&self, principal: &str, from: SocketAddr) -> Result<(), AcceptError> {
        let application = self.application().ok_or(AcceptError::Stopped)?;
        if application.allows_peer(principal, from.ip().to_canonical()) {
            return Ok(());
        }
        let rejection = Rejection::Unauthorized { principal };
        self.options.security.report(&self.reactor, from, rejection);
        let principal = principal.to_owned();
        Err(AcceptError::Unauthorized { principal })
    }

    /// Returns a node's connection and principal, or `None` after handing a client's connection to
    /// the application.
    async fn accept(&self, stream: Stream) -> Result<Option<(Socket, String)>, LinkError> {
        let (from, hello) = (stream.peer_address(), self.hello());
        let authorize = |principal: &str| self.authorize(principal, from);
        let own = (&hello, &self.options.security);
        match Socket::accept(&self.reactor, stream, own, authorize, self.silence_max()).await? {
            Caller::Node(socket, principal) => {
                hello.admit(&socket.peer)?;
                self.record_clock(&socket.peer);
                Ok(Some((*socket, principal)))
            }
            Caller::Client(client) => {
                let application = self.application().ok_or(AcceptError::Stopped)?;
                application.accept_client(*client)?;
                Ok(None)
            }
        }
    }

    async fn serve_connection(self: &Rc<Self>, stream: Stream, handshakes: &CpuShare) {
        let from = stream.peer_address();
        let reject = |reason: LinkError| {
            self.warn(format_args!(
                "the controller listener closed a connection from {from}: {reason}"
            ));
            reason
        };
        let authorize = |principal: &str| self.authorize(principal, from);
        let accepted = Box::pin(handshakes.run(&self.reactor, self.accept(stream))).await;
        let Ok(Some((socket, principal))) = accepted.map_err(reject) else {
            return;
        };
        let peer = Rc::new(socket.peer.clone());
        let channel = Rc::new(Channel::default());
        let slots = Semaphore::new(REQUEST_COUNT_MAX);
        let receive = |bytes: Bytes| match Packet::decode(bytes) {
            Some((identity, _)) if identity.conflicts_with(self.identity()) => {
                Err(reject(PeerError::AnotherQuorum.into()))
            }
            Some((_, Packet::Raft(message))) if node_id_of(message.from) == peer.node_id => {
                self.receive_raft(&peer, *message);
                Ok(())
            }
            Some((_, Packet::Request(number, request, payload))) => {
                let (peer, channel) = (Rc::clone(&peer), Rc::clone(&channel));
                let slot = slots.try_acquire(1);
                self.spawn(|node| async move {
                    let (response, payload) = match &slot {
                        Some(_) => node.handle(&peer, request, payload).await,
                        None => (node.not_leader(), Bytes::new()),
                    };
                    let packet = Packet::Response(number, response, payload);
                    channel.send(packet.encode(node.identity()), false);
                });
                Ok(())
            }
            _ => Err(reject(ProtocolError::Malformed.into())),
        };
        // Checked for each message, so that a deleted ACL also ends open connections.
        let receive = |bytes| {
            authorize(&principal).map_err(|reason| reject(reason.into()))?;
            receive(bytes)
        };
        // Peers close connections routinely, and `reject` has logged protocol errors.
        let _ = socket.run(&channel, self.silence_max(), receive).await;
    }

    /// Describes the state of each peer, for a node that has no leader.
    pub(super) fn describe_peers(&self) -> Vec<String> {
        let addresses = self.peer_addresses();
        let links = self.links.borrow();
        let describe = |address: &Address| {
            let state = match (links.problems.get(address), links.handshakes.get(address)) {
                (Some(problem), _) => problem,
                // The handshake may precede the first election.
                (None, Some(peer)) if peer.has_log || self.status.get().leader_id.is_some() => {
                    "reachable"
                }
                (None, Some(_)) => "reachable, but has no metadata log",
                (None, None) => "not contacted yet",
            };
            let text = address_text(address);
            match self.target_at(address).node_id {
                Some(id) => format!("node {id} at {text}: {state}"),
                None => format!("{text}: {state}"),
            }
        };
        addresses.iter().map(describe).collect()
    }
}
