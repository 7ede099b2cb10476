//! The replicated voter set and the identity of a quorum.

use raft::eraftpb::ConfState;
use ringlog_config::InitialVoter;
use ringlog_protocol::types::{DirectoryId, NodeId};
use serde::{Deserialize, Serialize};

use super::codec::directory_text;

/// How many removed voters are remembered, so that they do not join again by themselves.
const REMOVED_COUNT_MAX: usize = 256;

/// The host and port of a controller listener.
pub(super) type Address = (String, u16);

pub(super) fn address_text((host, port): &Address) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// The Raft ID of a voter in the bootstrap voter set. Raft reserves 0.
pub(super) fn bootstrap_raft_id(node_id: NodeId) -> u64 {
    u64::from(node_id.unsigned_abs()) + 1
}

/// A Raft ID that the node has not used before. A node that lost its log has also forgotten its
/// votes and acknowledgements, so it must not return under its previous ID.
pub(super) fn new_raft_id(node_id: NodeId, random: u64) -> u64 {
    ((random >> 32).max(1) << 32) | bootstrap_raft_id(node_id)
}

pub(super) fn node_id_of(raft_id: u64) -> NodeId {
    (raft_id as u32).wrapping_sub(1) as NodeId
}

/// Distinguishes quorums that have the same cluster ID. Each part is 0 while it is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Identity {
    /// Identifies the first snapshot: a checksum of the bootstrap voters, or a random number.
    pub(super) origin: u64,
    /// A random number that the first leader commits before any metadata.
    pub(super) id: u64,
}

impl Identity {
    pub(super) fn conflicts_with(self, other: Identity) -> bool {
        let differ = |a: u64, b: u64| a != 0 && b != 0 && a != b;
        differ(self.origin, other.origin) || differ(self.id, other.id)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Voter {
    pub(super) raft_id: u64,
    /// Unassigned until the leader has heard from a bootstrap voter of a static quorum.
    #[serde(with = "directory_text")]
    pub(super) directory_id: DirectoryId,
    pub(super) address: Option<Address>,
}

impl Voter {
    pub(super) fn node_id(&self) -> NodeId {
        node_id_of(self.raft_id)
    }

    pub(super) fn key(&self) -> ReplicaKey {
        ReplicaKey {
            node_id: self.node_id(),
            directory_id: self.directory_id,
        }
    }
}

/// A node with one particular metadata directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(super) struct ReplicaKey {
    pub(super) node_id: NodeId,
    #[serde(with = "directory_text")]
    pub(super) directory_id: DirectoryId,
}

/// Every snapshot and every membership entry contains the whole membership.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Membership {
    pub(super) identity: Identity,
    /// At most one for each node ID, ordered by node ID.
    pub(super) voters: Vec<Voter>,
    /// Former voters, oldest first.
    pub(super) removed: Vec<ReplicaKey>,
}

impl Membership {
    /// The membership that all nodes with this voter list derive independently.
    pub(super) fn bootstrap(listed: &[InitialVoter]) -> Membership {
        let mut membership = Membership::default();
        for voter in listed {
            let endpoint = &voter.endpoint;
            membership.add(Voter {
                raft_id: bootstrap_raft_id(endpoint.node_id),
                directory_id: voter.directory_id,
                address: Some((endpoint.host.clone(), endpoint.port)),
            });
        }
        let mut checksum = 0;
        for voter in &membership.voters {
            checksum = crc32c::crc32c_append(checksum, &voter.raft_id.to_be_bytes());
            // Nodes with other directory IDs in their lists have another first snapshot.
            if voter.directory_id != DirectoryId::UNASSIGNED {
                checksum = crc32c::crc32c_append(checksum, &voter.directory_id.0);
            }
        }
        membership.identity.origin = u64::from(checksum) + 1;
        membership
    }

    pub(super) fn contains(&self, raft_id: u64) -> bool {
        self.voters.iter().any(|voter| voter.raft_id == raft_id)
    }

    pub(super) fn voter(&self, node_id: NodeId) -> Option<&Voter> {
        self.voters.iter().find(|voter| voter.node_id() == node_id)
    }

    pub(super) fn add(&mut self, voter: Voter) {
        self.removed.retain(|removed| *removed != voter.key());
        self.voters.push(voter);
        self.voters.sort_by_key(Voter::node_id);
    }

    /// Removes a voter. With `is_final`, only AddRaftVoter can add its directory again.
    pub(super) fn remove(&mut self, voter: &Voter, is_final: bool) {
        self.voters.retain(|other| other.raft_id != voter.raft_id);
        if is_final && voter.directory_id != DirectoryId::UNASSIGNED {
            self.removed.push(voter.key());
        }
        if self.removed.len() > REMOVED_COUNT_MAX {
            self.removed.remove(0);
        }
    }

    /// The Raft configuration on the node `own_id`. Raft ignores a snapshot that does not name its
    /// recipient, so a node that is not a voter lists itself as a learner.
    pub(super) fn conf_state(&self, own_id: u64) -> ConfState {
        let mut state = ConfState::default();
        state.set_voters(self.voters.iter().map(|voter| voter.raft_id).collect());
        if !self.voters.is_empty() && !self.contains(own_id) {
            state.set_learners(vec![own_id]);
        }
        state
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        super::codec::json(self)
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Membership> {
        let membership: Membership = serde_json::from_slice(bytes).ok()?;
        let voters = &membership.voters;
        let is_valid = voters.first().is_some_and(|first| first.node_id() >= 0)
            && voters.is_sorted_by(|a, b| a.node_id() < b.node_id());
        is_valid.then_some(membership)
    }
}
