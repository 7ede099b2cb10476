//! The Cluster section: brokers, the quorum, disks, balance, reassignments, transactions, mirrors.

mod balance;
mod creators;
mod list;
mod mirrors;
mod transactions;

pub(super) use list::routes;
