//! Plans by replica counts. Pure functions of the current assignment.
//!
//! The goals, in order: spread each partition over the racks, give the brokers equal replica
//! counts, move few replicas, and give the brokers equal counts of preferred leaders. Among equal
//! choices, it spreads each topic evenly. It does not consider sizes or traffic.

mod leaders;
mod replicas;
#[cfg(test)]
mod tests;

pub use replicas::{Broker, Goal, Partition, plan};
