//! Transactional clients and their checks, for both the single broker and the cluster.
//!
//! | File | Contents |
//! |---|---|
//! | `plan` | The topics and settings that a seed selects |
//! | `world`, `event` | State that the clients share, their view of the driver, and the counters |
//! | `workload` | Creates the topics and starts the clients |
//! | `link` | Finds leaders and coordinators |
//! | `session` | The requests of one producer instance, in both protocols |
//! | `producer` | What producers do: commit, abort, stall, restart and send late requests |
//! | `reader` | `read_committed` fetches and OffsetFetch |
//! | `history` | The checker: every observation must agree about a transaction's outcome |
//! | `worker`, `deliveries` | A share group that consumes the same topics, and its checker |
//! | `dead_letters` | Reads and checks that group's dead-letter topic |
//! | `inspection` | The conditions that must hold after the faults |
//!
//! # Non-obvious
//! - In the old protocol, consecutive transactions share an epoch, so a late request can join or
//!   end the next one (KAFKA-17754). A producer that may have such a request in flight therefore
//!   bumps its epoch before its next transaction. With `transaction.version=2` it does not.

mod dead_letters;
mod deliveries;
mod event;
mod history;
mod inspection;
mod link;
mod plan;
mod producer;
mod reader;
mod session;
#[cfg(test)]
mod tests;
mod worker;
mod workload;
mod world;

pub(super) use inspection::inspect;
pub(super) use plan::{Policy, TransactionPlan};
pub(super) use workload::run_workload;
pub(super) use world::{Host, Partition, World};
