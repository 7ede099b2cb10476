//! Access to Kafka clusters, through the client API only.
//!
//! Ringlog's client is not `Send` and runs on a reactor thread of its own, which [`bridge`] reaches
//! from tokio. The [`collector`] polls each cluster and publishes an immutable [`Snapshot`], so
//! pages that list brokers, topics or groups send no requests.

mod ages;
mod bridge;
mod collector;
mod error;
mod groups;
mod handle;
mod offsets;
mod rate;
mod records;
mod scram;
mod settings;
mod snapshot;
mod topics;
mod transactions;

pub use error::KafkaError;
pub use handle::Cluster;
pub use rate::Rate;
pub use records::{FetchLimits, Fetched, Record};
pub(crate) use settings::ClientSettings;
pub use settings::bootstrap_servers_in;
pub use snapshot::{
    Broker, CatchUp, Disk, Group, GroupPartition, Lag, Member, Move, Partition, Quorum, QuorumNode,
    Snapshot, Topic, Totals,
};
pub use transactions::Transaction;
