//! The log cleaner on the simulated disk.

mod committed;
mod crashes;
mod economy;
mod faults;
pub(super) mod fixture;
mod moves;
mod policy;
mod readers;
mod replicas;
mod rewinding;
mod transaction_model;
mod transactions;
mod verification;
