//! The types that the quorum exchanges with the rest of the broker.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::pin::Pin;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use ringlog_config::{ClusterConfig, InitialVoter};
use ringlog_io::{Closer, Devices, Reader, Writer};
use ringlog_log_state::FirstQuorum;
use ringlog_protocol::types::{ClockReading, DirectoryId, KafkaErrorCode, NodeId, Timestamp};
use serde::{Deserialize, Serialize};

use super::authentication::QuorumSecurity;
use super::codec::directory_text;
use super::error::ApplicationError;
use super::link_error::AcceptError;

/// The identity and configuration of one node.
#[derive(Clone, Debug)]
pub struct QuorumOptions {
    pub node_id: NodeId,
    /// The ID of the log directory that contains `path`.
    pub directory_id: DirectoryId,
    pub cluster_id: String,
    pub config: ClusterConfig,
    /// The quorum file. It is created, with its directory, when the node first has to store state.
    pub path: PathBuf,
    /// The devices beneath `path`, whose logs must learn of a failed flush.
    pub devices: Devices,
    /// The quorum that a node without state starts if it finds no existing one.
    pub first_quorum: FirstQuorum,
    pub security: QuorumSecurity,
}

impl QuorumOptions {
    /// Returns the voters of a new quorum: those of `controller.quorum.voters`, whose directory IDs
    /// are unassigned, or else those of `--initial-controllers`.
    pub(super) fn listed_voters(&self) -> Vec<InitialVoter> {
        if let (FirstQuorum::Listed(voters), []) = (&self.first_quorum, &self.config.voters[..]) {
            return voters.as_slice().to_vec();
        }
        let unassigned = |endpoint| InitialVoter {
            endpoint,
            directory_id: DirectoryId::UNASSIGNED,
        };
        self.config.voters.iter().cloned().map(unassigned).collect()
    }

    /// Returns how many of the listed voters must be present to form a new quorum.
    pub(super) fn founder_count_min(&self) -> usize {
        let listed_count = self.listed_voters().len();
        if self.config.waits_for_all_voters {
            listed_count
        } else {
            listed_count / 2 + 1
        }
    }
}

/// A connection to the controller listener that speaks Kafka's protocol. The TLS handshake is
/// complete, and SASL has not begun.
pub struct KafkaClient {
    pub peer: SocketAddr,
    /// The principal if the listener has no SASL.
    pub principal: String,
    /// The start of the first request.
    pub received: BytesMut,
    pub halves: (Reader, Writer, Closer),
}

/// A node's readings of the wall clocks of the voters.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VoterClocks {
    /// The latest reading of each other voter. It is `None` for a voter that has not been reached,
    /// or whose release does not send its clock.
    pub others: Vec<Option<ClockReading>>,
    /// Whether this node is a voter too.
    pub is_voter: bool,
    /// Whether every voter has responded once, or has had its time to do so.
    pub is_complete: bool,
}

/// The replicated state machine. Only the quorum's own tasks call it.
pub trait Application {
    /// Applies a committed entry. Entries arrive in order. An error stops the node.
    fn apply(&self, index: u64, entry: &Bytes) -> Result<(), ApplicationError>;

    /// Replaces the state. An empty snapshot means that there is no metadata yet.
    fn restore(&self, index: u64, snapshot: &Bytes) -> Result<(), ApplicationError>;

    /// Encodes the state as of the last applied entry.
    fn snapshot(&self) -> Bytes;

    /// Handles a request of [`Quorum::call`](super::Quorum::call) on the active leader. Many
    /// requests can be in progress at once.
    fn serve(
        self: Rc<Self>,
        request: Bytes,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, QuorumError>>>>;

    /// Returns whether a peer of the controller listener may send messages.
    fn allows_peer(&self, _principal: &str, _ip: IpAddr) -> bool {
        true
    }

    /// Takes over a client's connection. The error says why it was closed instead.
    fn accept_client(&self, _client: KafkaClient) -> Result<(), AcceptError> {
        Err(AcceptError::NoClients)
    }

    /// Receives new readings, after [`Quorum::watch_clocks`](super::Quorum::watch_clocks).
    fn voter_clocks_read(&self, _clocks: VoterClocks) {}

    /// Frees what space it can, because the quorum file's disk is full.
    fn make_space(self: Rc<Self>) -> Pin<Box<dyn Future<Output = ()>>> {
        Box::pin(async {})
    }

    /// Reports that the quorum has stopped on this node, and that the node must stop too.
    fn failed(&self, reason: String);
}

/// Why a proposal or request has no result.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum QuorumError {
    /// The request was certainly not applied.
    #[error("no active controller accepted the request")]
    NotLeader,
    /// The request may or may not be applied.
    #[error("the active controller did not respond")]
    TimedOut,
    #[error("the node is stopping")]
    Stopped,
    #[error("{0}")]
    Refused(String),
}

/// An administrative request about the quorum itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum QuorumRequest {
    Describe,
    AddVoter {
        node_id: NodeId,
        #[serde(with = "directory_text")]
        directory_id: DirectoryId,
        host: String,
        port: u16,
    },
    RemoveVoter {
        node_id: NodeId,
        #[serde(with = "directory_text")]
        directory_id: DirectoryId,
    },
    /// Forgets a controller that is not a voter. Sent only after the upgrade is finalized.
    Unregister {
        node_id: NodeId,
    },
}

/// The response to a [`QuorumRequest`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum QuorumReply {
    Described(QuorumDescription),
    Changed,
    /// `code` is a Kafka error code.
    Rejected {
        code: i16,
        message: String,
    },
}

impl QuorumReply {
    pub fn not_registered(node_id: NodeId) -> QuorumReply {
        QuorumReply::Rejected {
            code: KafkaErrorCode::CONTROLLER_ID_NOT_REGISTERED.code(),
            message: format!("Controller ID {node_id} is not currently registered."),
        }
    }
}

/// The leader's view of the quorum, in the terms of DescribeQuorum.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct QuorumDescription {
    pub leader_id: NodeId,
    pub leader_epoch: i32,
    pub high_watermark: i64,
    pub voters: Vec<ReplicaState>,
    pub observers: Vec<ReplicaState>,
}

/// The progress of a voter or observer. Offsets and times are -1 if the leader does not know them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReplicaState {
    pub node_id: NodeId,
    #[serde(with = "directory_text")]
    pub directory_id: DirectoryId,
    pub address: Option<(String, u16)>,
    pub log_end_offset: i64,
    pub last_fetch: Timestamp,
    pub last_caught_up: Timestamp,
}
