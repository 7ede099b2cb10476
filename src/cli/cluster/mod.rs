//! `ringlog cluster`: runs and administers a cluster.

mod balance;
mod command;
mod confirm;
mod copy_hold;
mod decommission;
mod features;
mod layout;
mod local;
mod local_files;
mod local_nodes;
mod local_security;
mod maintenance;
mod mover;
mod rebalance;
mod recover;
mod status;
mod throttles;
mod time_plan;

pub(super) use command::{ClusterArgs, run};
pub(super) use confirm::{counted, size_text};
pub(super) use copy_hold::explain_hold;
pub use local_files::LocalOptions;
pub use local_nodes::LocalCluster;
pub(super) use mover::tell;
pub(super) use throttles::parse_rate;
