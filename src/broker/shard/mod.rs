//! The per-core driver: runs the state machines of the partitions and of the controller on the
//! shard's disk, and carries requests between shards. No protocol, no decisions: those are made in
//! [`partition`](crate::partition) and [`controller`](crate::controller).
//!
//! A [`Shard`] is one core's handle, used by the connections that live there. Whatever they ask of
//! a partition goes to the shard that owns it, as a plain call when that is this one.
//!
//! # Non-obvious
//! - A request's messages are pushed before the call returns; only the answer is awaited. Together
//!   with the mesh's FIFO order that keeps the order of a connection's requests for each partition.
//! - Shard 0 runs the controller, or in a cluster forwards to it. A metadata change is durable,
//!   then applied by all shards, then published for all at once, and only then answered. A client
//!   that has the response, or has seen the change, finds the topic on every core of this node.
//! - Progress of a log is told from the log's own task, so it is only noted there; the machine
//!   steps in a task of the shard.

mod activity;
mod balance;
mod broken_promise;
mod broker_connection;
mod calls;
mod cluster;
mod coordinators;
mod core;
mod directories;
mod error;
mod fetch;
mod gauges;
mod hanging_disk;
mod image_log;
mod message;
mod metadata;
mod mirror;
mod plan;
mod profiling;
mod released;
mod replicas;
mod replication;
mod share;
mod startup;
mod tiering;
pub mod transactions;

pub use self::core::Shard;
pub(crate) use activity::ConnectionSample;
pub use balance::RandomMoves;
pub use broken_promise::{Broken, BrokenPromise};
pub(crate) use broker_connection::REPLICA_CLIENT_ID;
pub use cluster::quorum_recovery::QuorumRecovery;
pub(crate) use cluster::start::Sockets;
pub use directories::LogDirState;
pub use error::ShardError;
pub(crate) use fetch::delivery::DELIVERED_SIZE_MAX;
pub(crate) use fetch::query::{
    DeferredRange, DeferredRecords, DiskPath, FetchQuery, FetchReader, PartitionQuery,
    PartitionRead, RangeChunk, RangeQuery,
};
pub use fetch::released::{FetchOutcome, FetchWait};
pub(crate) use fetch::subscription::{Subscription, SubscriptionTerms};
pub use image_log::ImageLog;
pub(crate) use message::OffsetResult;
pub use message::{
    DeleteRecordsItem, EpochEndItem, FetchItem, FetchLimits, Incoming, ListOffsetsItem,
    ProduceItem, RangeItem, RangeRead, RecordsRange, ServerEvent,
};
pub use metadata::state::TopicView;
pub use plan::ShardPlan;
pub use released::{ListedOffset, ProduceOutcome};
pub(crate) use replicas::describe::RemoteLogs;
pub use replicas::describe::{DescribedLogDir, LogSize};
pub(crate) use replicas::enlistment::Transaction;
pub use replicas::leader_epochs::EpochEnd;
pub(crate) use replicas::list_offsets::OffsetQuery;
pub(crate) use replicas::moves::MoveProgress;
pub(crate) use replicas::replica::ProduceResult;
pub use replication::BrokenReplication;
pub(crate) use replication::push::access::FollowerAccess;
pub(crate) use replication::push::receiver::GrantedStream;
pub(crate) use share::message::{AcquireTerms, AcquiredRecords, Capacity};
pub(crate) use share::session::{ShareConnection, ShareSession, ShareWait};
pub use startup::format::FormatOutcome;
pub use startup::lifecycle::{Formatted, Opened, ServerStart};
pub use startup::progress::{StartupProgress, StartupState};
