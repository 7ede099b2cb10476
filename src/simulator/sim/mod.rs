//! The whole broker in a simulated world: all shards with their real handlers and real logs on
//! [`io::sim`](ringlog_runtime::io::sim), clients that reach it by frames, and a checker of what
//! was promised.
//!
//! [`run_seed`] plays one seed: brokers live one after the other on one disk, each until it is
//! stopped, killed, or its machine loses the power, while the clients go on. In the end nothing
//! fails any more, and everything that was acknowledged must be there.
//!
//! | file | what is in it |
//! |---|---|
//! | `run` | one seed from its beginning to its verdict |
//! | `lives` | the brokers, one after the other, and what befalls them |
//! | `scenario` | what a seed draws before it begins |
//! | `group_plan` | the consumer groups of a seed |
//! | `swarm` | which faults a seed has |
//! | `damage`, `small_files` | a disk that rots and lies |
//! | `clients/` | who sends and reads what |
//! | `compaction/` | a compacted topic with its own client and checks |
//! | `cluster/` | a separate simulation of several nodes: [`run_cluster_seed`] |
//! | `operator/` | a separate simulation of an operator who rearranges a broker's files |
//! | `transactions/` | transactional clients and a share group, for one broker and a cluster |
//! | `tiering/` | a faulty object store for tiered topics, for one broker and a cluster |
//! | `directed` | what the directed test of a break flag must show |
//! | `segments` | reads replicas directly from the simulated disks |
//! | `shard_moves` | the seeds that move partitions between shards |
//! | `wire` | frames made by hand |
//! | `checker/` | the invariants |
//! | `ledger` | what clients and driver share |
//! | `regular` | the sizes of a seed with equal batches |
//! | `imitation` | values that look like our own formats |
//! | `tally` | how often each fault fired and each rare state was reached |
//!
//! The test `tests/sim/broker.rs` and `ringlog sim --seed N` run the same code.
//!
//! # Non-obvious
//! - A client that holds an answer from before a power cut must not report it as one from after it:
//!   the driver resets all connections and lets the clients finish what they have before it tells
//!   the checker of the cut; what may wait longer compares `power_cut_count`.
//! - An answer to something that was sent by name counts only if the name stands for the same topic
//!   as when it was sent.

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
