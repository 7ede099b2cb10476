//! Decides which replicas and leaders should move between brokers.
//!
//! Heartbeat responses ask the brokers for a `report`. From those and an image, a `round` builds
//! the model of the `planner`, runs it, and leaves it to `schedule` which moves start. A round
//! advances in short steps, between which shard 0 does its other work. `cluster::balancing` turns
//! the result into records. `counts` plans for `ringlog cluster rebalance` and `decommission`,
//! which work without reports.
//!
//! Before it plans, a round finds the `losses` that need a repair, and checks the `running` moves
//! and their `progress`.
//!
//! # Non-obvious
//! - No plan is stored. Each round starts from the metadata and counts running moves as done, so a
//!   new controller needs only drains, maintenance and the reason of each running move.
//! - The planner gives a partition's leader traffic to its preferred leader. A failover therefore
//!   changes no plan.

mod balancer;
mod conditions;
pub mod counts;
mod directories;
mod generated;
mod history;
mod losses;
mod planner;
mod progress;
pub mod racks;
mod report;
mod round;
mod running;
mod schedule;

pub(super) use balancer::Balancer;
pub(super) use conditions::{BrokerCondition, Conditions};
pub use generated::GeneratedCluster;
pub use report::{DegradedLag, DirectoryMove, DiskLoad, LeaderTraffic, LoadReport, ReplicaLoad};
pub(super) use running::{Revision, Verdict};
pub(super) use schedule::Start;
