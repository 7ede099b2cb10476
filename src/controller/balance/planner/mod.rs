//! Chooses replicas and preferred leaders, in passes over the partitions from largest to smallest.
//!
//! The passes, in order: drains, dead brokers, racks, full disks, leaders, and then replicas and
//! leaders in turn. A partition changes for only one reason in a plan.
//!
//! **Invariant:** a plan keeps each replication factor, adds replicas only to ready brokers, and
//! keeps their disks within the limit even if no replica is deleted. It keeps the
//! [rack rule](super::racks), unless the operator has waived that.

mod load;
mod model;
mod passes;
#[cfg(test)]
mod tests;

pub(super) use load::Imbalance;
pub(super) use model::{Broker, Disk, Mobility, Partition, Planner, Replica, Standing};
