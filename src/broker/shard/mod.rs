//! The per-core driver: performs the I/O for the state machines of partitions, coordinators and the
//! controller, and carries requests between shards and to other brokers. It also makes the
//! decisions that depend on I/O, such as the choice of a fetch path and the checks at startup.
//!
//! A [`Shard`] is the handle that one core's connections use. A request for a partition goes to the
//! shard that owns it, as a plain call if that is the same shard.
//!
//! [`kernel`] serves replicas, [`assembly`] connects it to the features, and each other folder is
//! one feature. `docs/architecture.md` says what each may use.
//!
//! # Non-obvious
//! - A request's messages are enqueued before the call returns; only the result is awaited. With
//!   the mesh's FIFO order, this keeps a connection's requests in order for each partition.
//! - Shard 0 runs the controller, or in a cluster forwards to it. A metadata change is durable,
//!   then applied by all shards, then published for all at once, and only then acknowledged. A
//!   client that has the response, or has seen the change, finds the topic on every core of this
//!   node.
//! - A log reports progress from its own task, where it is only recorded. A task of the shard then
//!   steps the state machine.

mod assembly;
mod balance;
mod cluster;
mod coordinators;
mod kernel;
mod mirror;
mod share;
mod single_node;
mod startup;
mod tiering;
pub mod transactions;

pub use assembly::lifecycle::Opened;
pub use assembly::plan::ShardPlan;
pub use balance::RandomMoves;
pub use cluster::quorum_recovery::QuorumRecovery;
pub(crate) use cluster::start::Sockets;
pub(crate) use coordinators::new_groups::OnNewGroup;
pub(crate) use kernel::activity::ConnectionSample;
pub use kernel::broken_guarantee::{Broken, BrokenGuarantee};
pub(crate) use kernel::broker_connection::REPLICA_CLIENT_ID;
pub use kernel::core::Shard;
pub use kernel::directories::LogDirState;
pub use kernel::error::ShardError;
pub(crate) use kernel::fetch::delivery::DELIVERED_SIZE_MAX;
pub(crate) use kernel::fetch::query::{
    DeferredRange, DeferredRecords, DiskPath, DiskReads, FetchQuery, FetchReader, PartitionQuery,
    PartitionRead, PendingPath, PendingRead, RangeChunk, RangeQuery, ResidentRecords,
};
pub(crate) use kernel::fetch::subscription::{Subscription, SubscriptionTerms};
pub use kernel::image_log::ImageLog;
pub(crate) use kernel::items::{
    DeleteRecordsItem, EpochEndItem, Incoming, ListOffsetsItem, ListedOffset, ServerEvent,
};
pub use kernel::lifecycle::ServerStart;
pub use kernel::metadata::state::TopicView;
pub use kernel::progress::{StartupProgress, StartupState};
pub(crate) use kernel::replicas::describe::{DescribedLogDir, LogSize};
pub(crate) use kernel::replicas::enlistment::Transaction;
pub use kernel::replicas::leader_epochs::EpochEnd;
pub(crate) use kernel::replicas::moves::MoveProgress;
pub(crate) use kernel::replicas::produce_entry::{
    BatchLocation, EntryState, ProduceBatch, ProduceEntries, ProduceEntry, Sequences,
};
pub(crate) use kernel::replicas::replica::ProduceResult;
pub use kernel::replication::BrokenReplication;
pub(crate) use kernel::replication::push::access::FollowerAccess;
pub(crate) use kernel::replication::push::receiver::GrantedStream;
pub(crate) use share::message::{AcquireTerms, AcquiredRecords, Capacity};
pub(crate) use share::session::{ShareConnection, ShareSession, ShareWait};
pub use startup::format::Formatted;
