//! The whole broker in a simulated world: all shards with their real handlers and real logs on
//! [`io::sim`](ringlog_io::sim), clients that reach it by frames, and a checker of its
//! guarantees.
//!
//! [`run_seed`] runs one seed. Brokers run one after another on one disk, each until it is stopped,
//! is killed or loses power, while the clients continue. At the end, faults stop and every
//! acknowledged record must be present.
//!
//! | file | what is in it |
//! |---|---|
//! | `run` | one seed from its beginning to its verdict |
//! | `lives` | the successive broker incarnations and their faults |
//! | `scenario` | what a seed draws before it begins |
//! | `group_plan` | the consumer groups of a seed |
//! | `swarm` | which faults a seed has |
//! | `damage`, `small_files` | disk corruption |
//! | `clients/` | the simulated clients |
//! | `compaction/` | a compacted topic with its own client and checks |
//! | `cluster/` | a separate simulation of several nodes: [`run_cluster_seed`] |
//! | `operator/` | a separate simulation of an operator who rearranges a broker's files |
//! | `transactions/` | transactional clients and a share group, for one broker and a cluster |
//! | `tiering/` | a faulty object store for tiered topics, for one broker and a cluster |
//! | `directed` | what the directed test of a break flag must show |
//! | `segments` | reads replicas directly from the simulated disks |
//! | `shard_moves` | the seeds that move partitions between shards |
//! | `wire` | raw frames over one connection |
//! | `checker/` | the invariants |
//! | `ledger` | what clients and driver share |
//! | `regular` | the sizes of a seed with equal batches |
//! | `imitation` | values that look like our own formats |
//! | `tally` | how often each fault fired and each rare state was reached |
//!
//! The test `tests/sim/broker.rs` and `ringlog sim --seed N` run the same code.
//!
//! # Non-obvious
//! - A client must not report a response from before a power cut as one from after it. The driver
//!   therefore resets all connections and lets the clients process their responses before it
//!   notifies the checker. Clients that may wait longer compare `power_cut_count`.
//! - The response to a request by topic name counts only if the name still refers to the same
//!   topic.

#![forbid(unsafe_code)]

mod checker;
mod clients;
mod cluster;
mod compaction;
mod damage;
#[cfg(test)]
mod default_cluster;
#[cfg(test)]
mod directed;
mod group_plan;
mod imitation;
mod ledger;
mod lives;
mod operator;
mod regular;
mod run;
mod scenario;
mod segments;
mod shard_moves;
mod small_files;
mod swarm;
mod tally;
mod tiering;
mod transactions;
mod wire;

pub use checker::{Invariant, Violation};
pub use cluster::run_mirror_seed;
pub use cluster::{ClusterOptions, ClusterOutcome, run_cluster_seed};
pub use imitation::Imitation;
pub use operator::{OperatorOptions, run_operator_seed};
pub use regular::RegularLoad;
pub use run::{Outcome, SeedOptions, faults_of, run_seed, run_transaction_seed};
pub use swarm::{Fault, FaultSet};
pub use tally::Tally;
pub use tiering::is_tiered_seed;
pub use tiering::run_store_operator_seed;
