//! The Cluster section: brokers, the quorum, disks, balance, reassignments and transactions.

mod balance;
mod list;
mod transactions;

pub(super) use list::routes;
