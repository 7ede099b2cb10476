//! A cluster of three or five real nodes on simulated machines, with clients and invariant checks.
//!
//! [`run_cluster_seed`] runs one seed: a fault phase, then a healed phase in which the cluster must
//! recover completely.
//!
//! | File | Contents |
//! |---|---|
//! | `run` | The phases of a seed |
//! | `plan` | The nodes, settings, topics and faults that a seed selects |
//! | `nodes` | The nodes' processes and the network between them |
//! | `faults` | The fault phase |
//! | `liveness` | Faults that last until the other nodes work without the faulty one |
//! | `majority` | Crashes of all nodes, after which one stays down |
//! | `moves/` | Faults during moves between brokers and disks, and the checks of moves |
//! | `recovery` | The conditions that a healed cluster must meet |
//! | `clients/` | Producers, consumers, offset commits, group members and an administrator |
//! | `checker/` | Invariants of records and metadata, and the rules for permissible loss |
//! | `transactions` | Adds the transactional clients |
//! | `tiering` | The conditions that tiered partitions must meet after the faults |
//! | `mirror/` | A separate simulation of two clusters and a mirror between them |
//! | `shared`, `event` | State shared by the driver and the clients; the tally's counters |
//!
//! # Non-obvious
//! - Clients see only the Kafka protocol. The checks also see every metadata image that a shard
//!   applies, before the shard acts on it.
//! - A deposed leader may serve stale reads, as in Kafka. Checks for monotonic reads therefore
//!   apply only if the responding node led the partition from the request until the response.

#[cfg(test)]
mod broken_rules;
mod checker;
mod clients;
mod event;
mod faults;
mod liveness;
mod majority;
mod mirror;
mod moves;
mod nodes;
mod old_format;
mod plan;
mod recovery;
mod run;
mod shared;
#[cfg(test)]
mod tests;
mod tiering;
mod transactions;

pub use mirror::run_mirror_seed;
pub use run::{ClusterOptions, ClusterOutcome, run_cluster_seed};
