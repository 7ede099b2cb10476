//! Errors that keep a shard from starting or running.

use std::path::Path;

/// A fatal error, whose message states the problem and the remedy. It is `Send` because shard 0
/// reports the errors of all shards.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ShardError {
    #[error(
        "cannot resolve {host} in max.connections.per.ip.overrides: {reason}; correct the host \
         name or use an IP address"
    )]
    Overrides { host: String, reason: String },
    #[error("cannot listen on {listener}: {reason}")]
    Listen { listener: String, reason: String },
    /// The log directory cannot be used.
    #[error("{0}")]
    Directory(String),
    /// A partition's log cannot be opened.
    #[error("partition {partition}: {reason}")]
    Partition { partition: String, reason: String },
    /// The partitions need more open files than the process's limit allows.
    #[error(
        "{partition_count} partitions need more open files than RLIMIT_NOFILE ({limit}) allows; \
         raise it to at least {wanted} with `ulimit -n {wanted}`, LimitNOFILE= in the systemd \
         unit, or `docker run --ulimit nofile={wanted}`"
    )]
    OpenFiles {
        partition_count: u64,
        limit: u64,
        wanted: u64,
    },
    /// The metadata log is inconsistent.
    #[error("metadata log: {0}")]
    Metadata(String),
    /// A write or flush failed while the broker ran.
    #[error("{0}")]
    Storage(String),
    /// The audit log cannot be opened.
    #[error("{0}")]
    AuditLog(String),
    /// The node cannot join or stay in its cluster.
    #[error("{0}")]
    Cluster(String),
    /// Startup ended only because a shutdown was requested.
    #[error("the node was stopped while it waited for its cluster")]
    Interrupted,
    #[error("a shard stopped before it responded")]
    Stopped,
}

impl ShardError {
    pub(in crate::shard) fn cluster(reason: impl std::fmt::Display) -> ShardError {
        ShardError::Cluster(reason.to_string())
    }

    pub(in crate::shard) fn directory(path: &Path, what: impl std::fmt::Display) -> ShardError {
        ShardError::Directory(format!("log directory {}: {what}", path.display()))
    }
}
