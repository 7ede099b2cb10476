//! Why a connection to or from the controller listener was rejected or has ended.

use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use ringlog_config::security::SecurityError;
use ringlog_config::security::sasl::Rejection;
use ringlog_protocol::types::NodeId;

/// The failure of one connection. The node keeps running.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    #[error("cannot resolve the host: {0}")]
    Unresolved(io::Error),
    #[error("the host has no address")]
    NoAddress,
    #[error(transparent)]
    Connect(io::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("no handshake within {0:?}")]
    NoHandshake(Duration),
    #[error("no response for {0:?}")]
    Silent(Duration),
    #[error("the peer closed the connection")]
    Closed,
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
    #[error(transparent)]
    Authentication(#[from] AuthenticationError),
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error(transparent)]
    Accept(#[from] AcceptError),
}

impl LinkError {
    /// Returns whether the host is up, but no process listens at the address.
    pub(super) fn is_refused(&self) -> bool {
        matches!(self, LinkError::Connect(it) if it.kind() == io::ErrorKind::ConnectionRefused)
    }
}

/// The peer sent invalid bytes.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProtocolError {
    #[error("the peer does not speak Ringlog's quorum protocol")]
    Foreign,
    #[error("a frame of {size} bytes exceeds {size_max}")]
    FrameTooLarge { size: usize, size_max: usize },
    #[error("a frame has an invalid checksum")]
    Checksum,
    #[error("a frame has the unknown kind {0}")]
    UnknownKind(u8),
    #[error("a message exceeds {size_max} bytes")]
    MessageTooLarge { size_max: usize },
    #[error("the peer sent a malformed message")]
    Malformed,
}

/// One side did not prove its identity.
#[derive(Debug, thiserror::Error)]
pub(super) enum AuthenticationError {
    #[error(transparent)]
    Credentials(SecurityError),
    #[error("the peer rejected this node: {}", .message.escape_debug())]
    RejectedByPeer { message: String },
    #[error("{}", .0.reason)]
    Rejected(Rejection),
    #[error("the peer did not complete the SASL exchange")]
    Incomplete,
    #[error(
        "the peer did not authenticate; give every node the same security protocol for the \
         controller listener"
    )]
    Missing,
    #[error("the mechanism in sasl.mechanism.controller.protocol is not enabled")]
    MechanismDisabled,
    #[error("the peer sent more than {count_max} tokens")]
    TooManyTokens { count_max: usize },
}

/// The peer is not a node that this one may exchange messages with.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    #[error("the address leads to this node itself")]
    OwnAddress,
    #[error("node {found} responded instead of node {expected}")]
    WrongNode { found: NodeId, expected: NodeId },
    #[error(
        "node {node_id} supports quorum protocol versions {} to {}, but this node supports {} to \
         {}",
        .peer.start(), .peer.end(), .own.start(), .own.end()
    )]
    Versions {
        node_id: NodeId,
        peer: RangeInclusive<u16>,
        own: RangeInclusive<u16>,
    },
    #[error("node {node_id} has cluster ID {peer:?}, but this node has {own:?}")]
    ClusterId {
        node_id: NodeId,
        peer: String,
        own: String,
    },
    #[error(
        "the nodes belong to different quorums with the same cluster ID, because their metadata \
         was created separately"
    )]
    AnotherQuorum,
}

/// Why this node does not serve an incoming connection.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    #[error("this node has stopped")]
    Stopped,
    #[error(
        "{} lacks the ClusterAction permission; add the principal of every node to super.users",
        .principal.escape_debug()
    )]
    Unauthorized { principal: String },
    #[error("this node serves no Kafka clients")]
    NoClients,
    #[error("this node serves Kafka clients only after it has started")]
    Starting,
    #[error("it already serves {count_max} Kafka clients")]
    TooManyClients { count_max: usize },
}
