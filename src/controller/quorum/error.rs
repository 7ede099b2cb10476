//! The errors that stop a node's part in the quorum, or prevent its start.

use std::path::PathBuf;
use std::{fmt, io};

use ringlog_protocol::types::{DirectoryId, NodeId};

use super::link_error::PeerError;
use super::wire::SNAPSHOT_SIZE_MAX;

/// An error of the replicated state machine. Like its entries, it is opaque to the quorum.
pub type ApplicationError = Box<dyn std::error::Error + Send + Sync>;

/// Why a node cannot found, join or follow a quorum.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(
        "this node has been a voter, but process.roles does not include controller. Add the role, \
         or remove the node from the voters and then delete {path}"
    )]
    FormerVoter { path: PathBuf },
    #[error("cannot form a cluster with the controller at {address}: {error}")]
    IncompatiblePeer { address: String, error: PeerError },
    #[error(
        "cannot form a cluster with the controller at {address}: it already belongs to a metadata \
         quorum, which does not contain this node's topics. To keep them, start this node first, \
         and the others with newly formatted directories"
    )]
    PeerHasQuorum { address: String },
    #[error(
        "this node has cluster ID {own}, but the quorum of node {node_id} at {address} has \
         cluster ID {}. Correct the list of controllers, or format an empty directory with that \
         cluster ID",
        .peer.escape_debug()
    )]
    WrongClusterId {
        own: String,
        node_id: NodeId,
        address: String,
        peer: String,
    },
    #[error("cannot load the metadata snapshot at offset {index}: {error}")]
    Restore { index: u64, error: ApplicationError },
    #[error("cannot apply the metadata at offset {index}: {error}")]
    Apply { index: u64, error: EntryError },
    #[error("the metadata exceeds {SNAPSHOT_SIZE_MAX} bytes")]
    SnapshotTooLarge,
}

/// Why a committed entry cannot be applied.
#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    #[error("the voter set is invalid")]
    InvalidVoters,
    #[error(transparent)]
    Raft(#[from] raft::Error),
    #[error(transparent)]
    Application(ApplicationError),
}

/// Why the quorum file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("cannot read the quorum file {path}: {error}")]
    Read { path: PathBuf, error: io::Error },
    #[error("cannot write the quorum file {path}: {error}")]
    Write { path: PathBuf, error: io::Error },
    /// The file is still valid, and no flush has failed.
    #[error("cannot write the quorum file {path}: {error}")]
    NoSpace { path: PathBuf, error: io::Error },
    #[error("{path} does not exist; only a voter of a cluster has the metadata")]
    Missing { path: PathBuf },
    #[error(
        "the quorum file {path} is corrupt in the frame at byte {position}. If a majority of the \
         voters is intact, move the file away and restart this node; it then copies the metadata \
         from the leader. Otherwise restore the file from a backup"
    )]
    Corrupt { path: PathBuf, position: usize },
    #[error(
        "the quorum file {path} has version {found}, but this release reads version {supported}. \
         Start the release that wrote it"
    )]
    Version {
        path: PathBuf,
        found: u32,
        supported: u32,
    },
    #[error(
        "the quorum file {path} belongs to {owner}, but this is {own}. Check node.id and \
         meta.properties"
    )]
    Foreign {
        path: PathBuf,
        owner: Box<NodeIdentity>,
        own: Box<NodeIdentity>,
    },
    #[error("the quorum file {path} has an invalid voter set")]
    InvalidVoters { path: PathBuf },
}

/// The identity that a quorum file and the node that opens it must agree on.
#[derive(PartialEq, Eq, Debug)]
pub struct NodeIdentity {
    pub(super) node_id: NodeId,
    pub(super) cluster_id: String,
    pub(super) directory_id: DirectoryId,
}

impl fmt::Display for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "node {} of cluster {} with directory ID {}",
            self.node_id, self.cluster_id, self.directory_id
        )
    }
}
