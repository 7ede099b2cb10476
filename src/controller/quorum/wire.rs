//! The messages of the quorum protocol.
//!
//! Handshakes, requests and responses are JSON, and receivers ignore unknown fields. Any other
//! change needs a new protocol version, which a node may use only if the peer offers it.

use bytes::{Buf, BufMut, Bytes};
use raft::eraftpb::Message;
use ringlog_protocol::types::{DirectoryId, NodeId, Release, Timestamp};
use serde::{Deserialize, Serialize};

use super::codec::{self, directory_text};
use super::interface::{QuorumError, QuorumOptions, QuorumReply, QuorumRequest};
use super::link_error::PeerError;
use super::membership::{Address, Identity, ReplicaKey};
use super::rollback::LogEnd;

const VERSION_MIN: u16 = 1;
const VERSION_MAX: u16 = 1;

/// The largest entry, request or response of the application.
pub(super) const ENTRY_SIZE_MAX: usize = 64 << 20;

/// The largest snapshot of the application.
pub(super) const SNAPSHOT_SIZE_MAX: usize = 1 << 30;

pub(super) const MESSAGE_SIZE_MAX: usize = SNAPSHOT_SIZE_MAX + (1 << 20);

/// The handshake. Each side of a connection sends one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) version_min: u16,
    pub(super) version_max: u16,
    pub(super) cluster_id: String,
    pub(super) identity: Identity,
    pub(super) node_id: NodeId,
    #[serde(with = "directory_text")]
    pub(super) directory_id: DirectoryId,
    pub(super) raft_id: u64,
    /// The sender's controller listener.
    pub(super) address: Option<Address>,
    /// Whether the sender belongs to a quorum that was founded or has elected a leader.
    pub(super) has_log: bool,
    /// Zero from a release that does not send it.
    #[serde(default)]
    pub(super) log_end: LogEnd,
    /// The highest metadata version that the sender can read.
    #[serde(default = "previous_metadata_level")]
    pub(super) metadata_level: i16,
    /// Likewise for `ringlog.version`.
    #[serde(default)]
    pub(super) ringlog_level: i16,
    /// The sender's wall clock when the connection began. Releases before 0.7.0 do not send it.
    #[serde(default)]
    pub(super) wall_clock: Option<Timestamp>,
    /// Whether the sender has the broker role. Releases before 0.9.0 do not send it.
    #[serde(default)]
    pub(super) is_broker: bool,
}

fn previous_metadata_level() -> i16 {
    Release::V0_2.metadata_level()
}

impl Hello {
    /// The handshake of a node that has no quorum state.
    pub(super) fn new(options: &QuorumOptions) -> Hello {
        Hello {
            version_min: VERSION_MIN,
            version_max: VERSION_MAX,
            cluster_id: options.cluster_id.clone(),
            identity: Identity::default(),
            node_id: options.node_id,
            directory_id: options.directory_id,
            raft_id: 0,
            address: options.config.controller_address.clone(),
            has_log: false,
            log_end: LogEnd::default(),
            metadata_level: Release::CURRENT.metadata_level(),
            ringlog_level: Release::CURRENT.ringlog_level(),
            wall_clock: None,
            is_broker: options.config.is_broker,
        }
    }

    pub(super) fn release(&self) -> Release {
        Release::with_levels(self.metadata_level, self.ringlog_level)
    }

    pub(super) fn key(&self) -> ReplicaKey {
        ReplicaKey {
            node_id: self.node_id,
            directory_id: self.directory_id,
        }
    }

    /// Checks that a connection has not led back to this node.
    pub(super) fn check_is_other(&self, peer: &Hello) -> Result<(), PeerError> {
        if peer.key() == self.key() {
            return Err(PeerError::OwnAddress);
        }
        Ok(())
    }

    /// Like [`Hello::admit`], but also checks that the peer is the `expected` node, if any.
    pub(super) fn admit_as(&self, peer: &Hello, expected: Option<NodeId>) -> Result<(), PeerError> {
        self.admit(peer)?;
        match expected.filter(|id| *id != peer.node_id) {
            Some(expected) => Err(PeerError::WrongNode {
                found: peer.node_id,
                expected,
            }),
            None => Ok(()),
        }
    }

    /// Checks that this node may exchange messages with `peer`.
    pub(super) fn admit(&self, peer: &Hello) -> Result<(), PeerError> {
        let node_id = peer.node_id;
        if self.version_min.max(peer.version_min) > self.version_max.min(peer.version_max) {
            return Err(PeerError::Versions {
                node_id,
                peer: peer.version_min..=peer.version_max,
                own: self.version_min..=self.version_max,
            });
        }
        if peer.cluster_id != self.cluster_id {
            return Err(PeerError::ClusterId {
                node_id,
                peer: peer.cluster_id.clone(),
                own: self.cluster_id.clone(),
            });
        }
        if self.identity.conflicts_with(peer.identity) {
            Err(PeerError::AnotherQuorum)
        } else {
            Ok(())
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// The payload is a request for the application.
    Call,
    Admin(QuorumRequest),
    /// Asks for the committed entries after `index`.
    Fetch {
        raft_id: u64,
        index: u64,
        wait_ms: u64,
    },
    /// Asks the leader to make the sender a voter.
    Join {
        raft_id: u64,
    },
    /// Asks an observer that has reached `index_min` to store its log, so that it can vote.
    Prepare {
        key: ReplicaKey,
        index_min: u64,
    },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Response {
    /// The payload is the application's response, or a Raft message in response to a fetch.
    Payload,
    Admin(QuorumReply),
    /// The request was not handled. `leader` is where to try next.
    NotLeader {
        leader: Option<Address>,
    },
    Failed(QuorumError),
    /// The sender of a fetch or join is a voter, and receives the log through Raft.
    Voter,
    /// The sender of a join was removed from the voters.
    Removed,
    /// Another running voter has the node ID of the sender of a join.
    Duplicate(String),
    Prepared {
        raft_id: u64,
    },
}

impl Response {
    pub(super) fn refused(reason: impl Into<String>) -> Response {
        Response::Failed(QuorumError::Refused(reason.into()))
    }
}

/// A message after the handshake. Responses repeat the number of their request.
pub(super) enum Packet {
    Raft(Box<Message>),
    Request(u64, Request, Bytes),
    Response(u64, Response, Bytes),
}

impl Packet {
    /// Every message carries the sender's quorum identity, which it may learn after the handshake.
    pub(super) fn encode(&self, identity: Identity) -> Bytes {
        let mut out = Vec::with_capacity(128);
        out.put_u64(identity.origin);
        out.put_u64(identity.id);
        let (tag, number, head, payload) = match self {
            Packet::Raft(message) => {
                out.put_u8(0);
                codec::put_message(&mut out, message);
                return out.into();
            }
            Packet::Request(number, head, payload) => (1, number, codec::json(head), payload),
            Packet::Response(number, head, payload) => (2, number, codec::json(head), payload),
        };
        out.put_u8(tag);
        out.put_u64(*number);
        codec::put_blob(&mut out, &head);
        out.put_slice(payload);
        out.into()
    }

    pub(super) fn decode(mut input: Bytes) -> Option<(Identity, Packet)> {
        let identity = Identity {
            origin: input.try_get_u64().ok()?,
            id: input.try_get_u64().ok()?,
        };
        let tag = input.try_get_u8().ok()?;
        if tag == 0 {
            let message = codec::get_message(&mut input)?;
            return Some((identity, Packet::Raft(Box::new(message))));
        }
        let number = input.try_get_u64().ok()?;
        let head = codec::get_blob(&mut input)?;
        let packet = match tag {
            1 => Packet::Request(number, serde_json::from_slice(&head).ok()?, input),
            2 => Packet::Response(number, serde_json::from_slice(&head).ok()?, input),
            _ => return None,
        };
        Some((identity, packet))
    }
}
