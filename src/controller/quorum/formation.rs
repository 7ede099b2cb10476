//! The first start of a node: it bootstraps a quorum with its peers, or finds an existing one.
//!
//! A bootstrap stays in memory until the node first votes. A log entry anywhere therefore implies
//! that a majority has stored the bootstrap and can elect a leader without the remaining nodes.
//! Those may safely abandon their bootstrap and join under a new Raft ID.

use std::rc::Rc;
use std::time::Duration;

use ringlog_io::{Reactor, oneshot};
use ringlog_log_state::FirstQuorum;

use super::codec;
use super::connection::Socket;
use super::error::NodeError;
use super::file::{Frame, QuorumFile};
use super::interface::QuorumOptions;
use super::membership::{
    Identity, Membership, Voter, address_text, bootstrap_raft_id, new_raft_id,
};
use super::node::{Node, configured_peers};
use super::replica::Replica;
use super::store::Store;
use super::wire::{Hello, SNAPSHOT_SIZE_MAX};

/// How long a majority waits for the other listed voters, one of which may have metadata.
pub(super) const STRAGGLER_WAIT: Duration = Duration::from_secs(3);

/// The time between two rounds of probes, and the time after the node has waited for a while.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);
const SLOW_PROBE_INTERVAL: Duration = Duration::from_millis(500);
const FAST_PROBE_TIME: Duration = Duration::from_secs(10);

/// Lets the other voters bootstrap before the first election.
const FIRST_ELECTION_DELAY: Duration = Duration::from_millis(100);

pub(super) fn probe_interval(waited: Duration) -> Duration {
    if waited < FAST_PROBE_TIME {
        PROBE_INTERVAL
    } else {
        SLOW_PROBE_INTERVAL
    }
}

/// The Raft ID and log of a new quorum whose only voter is this node.
fn founding_state(
    reactor: &Reactor,
    options: &QuorumOptions,
    index: u64,
    state: &[u8],
) -> (u64, Store) {
    let raft_id = new_raft_id(options.node_id, reactor.random());
    let id = reactor.random().max(1);
    let membership = Membership {
        identity: Identity { origin: id, id },
        voters: vec![Voter {
            raft_id,
            directory_id: options.directory_id,
            address: options.config.controller_address.clone(),
        }],
        removed: Vec::new(),
    };
    let snapshot = codec::build_snapshot((index, 1), &membership, state, raft_id);
    (raft_id, Store::of(snapshot))
}

pub(super) async fn found(
    reactor: &Reactor,
    options: &QuorumOptions,
    index: u64,
    state: &[u8],
) -> Result<(), NodeError> {
    assert!(index >= 1, "Raft treats a snapshot at index 0 as absent");
    if state.len() > SNAPSHOT_SIZE_MAX {
        return Err(NodeError::SnapshotTooLarge);
    }
    let (raft_id, store) = founding_state(reactor, options, index, state);
    let frame = Frame::first(options, raft_id, &store);
    let mut file = QuorumFile::new(reactor.disk(), &options.path);
    Ok(file.write(frame, reactor.random()).await?)
}

pub(super) async fn check_founding(
    reactor: &Reactor,
    options: &QuorumOptions,
) -> Result<(), NodeError> {
    let hello = Hello::new(options);
    let timeout = options.config.election_timeout.max(Duration::from_secs(1));
    let probe = |address| {
        let (own, hello, security) = (reactor.clone(), hello.clone(), options.security.clone());
        reactor.spawn(async move {
            let admit = |peer: &Hello| hello.check_is_other(peer);
            let socket = Socket::dial(&own, &address, &hello, &security, timeout, admit);
            let socket = socket.await.ok()?;
            Some((address_text(&address), socket.peer))
        })
    };
    let probes: Vec<_> = configured_peers(options).into_iter().map(probe).collect();
    for probe in probes {
        let Some((address, peer)) = probe.await else {
            continue;
        };
        if let Err(error) = hello.admit(&peer) {
            return Err(NodeError::IncompatiblePeer { address, error });
        }
        if peer.has_log {
            return Err(NodeError::PeerHasQuorum { address });
        }
    }
    Ok(())
}

impl Node {
    /// Returns when this node has quorum state, or knows that a peer has.
    pub(super) async fn form(self: &Rc<Self>) {
        let started_at = self.reactor.now();
        let listed = self.options.listed_voters();
        let mut majority_since = None;
        while !self.has_promised() {
            let peers = self.probe().await;
            if self.has_promised() {
                return;
            }
            if peers.iter().any(|peer| peer.has_log) {
                return self.abandon_bootstrap();
            }
            if let Err(reason) = self.check_cluster_id() {
                return self.fail(reason);
            }
            let (config, now) = (&self.options.config, self.reactor.now());
            let is_sole = self.is_listed() && listed.len() == 1;
            let is_standalone = self.options.first_quorum == FirstQuorum::Standalone;
            if is_sole || (config.is_controller && is_standalone) {
                let (raft_id, store) = founding_state(&self.reactor, &self.options, 1, &[]);
                self.replace_replica(raft_id, store);
                self.flush().await;
                return self.campaign_early(Duration::ZERO, None);
            }
            let present = listed.iter().map(|it| &it.endpoint).filter(|voter| {
                voter.node_id == self.options.node_id
                    || peers.iter().any(|peer| peer.node_id == voter.node_id)
            });
            let present = present.count();
            if !self.is_listed() || present < self.options.founder_count_min() {
                majority_since = None;
            } else if present == listed.len()
                || now.since(*majority_since.get_or_insert(now)) >= STRAGGLER_WAIT
            {
                self.bootstrap();
            }
            self.reactor
                .sleep(probe_interval(now.since(started_at)))
                .await;
        }
    }

    /// Whether the node has stored, or is storing, a vote or a log.
    fn has_promised(&self) -> bool {
        let replica = self.replica.borrow();
        replica.writes.wanted > 0 || replica.has_log()
    }

    /// Returns whether a handshake has shown that this node's cluster already has a quorum.
    pub(super) fn knows_peer_with_log(&self) -> bool {
        let links = self.links.borrow();
        let mut peers = links.handshakes.values();
        peers.any(|peer| peer.cluster_id == self.options.cluster_id && peer.has_log)
    }

    /// The handshakes of the reachable configured peers that have this node's cluster ID.
    async fn probe(self: &Rc<Self>) -> Vec<Hello> {
        let addresses = configured_peers(&self.options);
        let mut probes = Vec::new();
        for address in addresses {
            let (sender, receiver) = oneshot();
            probes.push(receiver);
            self.spawn(|node| async move {
                // The handshake is recorded even if the peer belongs to another quorum.
                let _ = node.dial(&node.target_at(&address)).await;
                sender.send(node.links.borrow().handshakes.get(&address).cloned());
            });
        }
        let fresh = Hello::new(&self.options);
        let mut peers = Vec::new();
        for probe in probes {
            let peer = probe.await.flatten();
            if let Some(peer) = peer.filter(|peer| fresh.admit(peer).is_ok()) {
                let is_decisive = peer.has_log;
                peers.push(peer);
                if is_decisive {
                    break;
                }
            }
        }
        peers
    }

    fn replace_replica(&self, raft_id: u64, store: Store) {
        self.drive(|replica| *replica = Replica::new(&self.reactor, raft_id, store));
    }

    fn bootstrap(self: &Rc<Self>) {
        if !self.replica.borrow().keeps_log {
            let raft_id = bootstrap_raft_id(self.options.node_id);
            let membership = Membership::bootstrap(&self.options.listed_voters());
            let snapshot = codec::build_snapshot((1, 1), &membership, &[], raft_id);
            self.replace_replica(raft_id, Store::of(snapshot));
            self.campaign_early(FIRST_ELECTION_DELAY, None);
        }
    }

    fn abandon_bootstrap(&self) {
        if self.replica.borrow().keeps_log {
            let raft_id = new_raft_id(self.options.node_id, self.reactor.random());
            self.replace_replica(raft_id, Store::default());
        }
    }

    /// Fails if the handshakes show that this node, and not a peer, has the wrong cluster ID.
    pub(super) fn check_cluster_id(&self) -> Result<(), NodeError> {
        if self.has_seen_leader.get() {
            return Ok(());
        }
        let (own_id, voters) = (&self.options.cluster_id, self.options.listed_voters());
        let links = self.links.borrow();
        let is_established = self.replica.borrow().has_log() || self.knows_peer_with_log();
        for (address, peer) in &links.handshakes {
            let agreeing = voters.iter().map(|it| &it.endpoint).filter(|voter| {
                let other = links.handshakes.get(&(voter.host.clone(), voter.port));
                other.is_some_and(|other| other.cluster_id == peer.cluster_id)
            });
            let is_majority = agreeing.count() > voters.len() / 2;
            if peer.cluster_id != *own_id && (is_majority || (peer.has_log && !is_established)) {
                return Err(NodeError::WrongClusterId {
                    own: own_id.clone(),
                    node_id: peer.node_id,
                    address: address_text(address),
                    peer: peer.cluster_id.clone(),
                });
            }
        }
        Ok(())
    }
}
