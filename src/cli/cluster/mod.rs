//! `ringlog cluster`: runs and administers a cluster.

mod balance;
mod catch_up;
mod command;
mod configure;
mod confirm;
mod copy_hold;
mod decommission;
mod degrade;
mod features;
mod layout;
mod local;
mod maintenance;
mod mover;
mod rebalance;
mod recover;
mod status;
mod throttles;
mod time_plan;
mod verify;

pub(super) use command::{ClusterArgs, run};
pub(super) use confirm::{counted, size_text};
pub(super) use copy_hold::explain_hold;
pub(super) use maintenance::{Avoid, check_risks};
pub(super) use mover::print_status;
use ringlog_node_cli::cluster::{local_files, local_nodes, local_security};
pub(super) use throttles::parse_rate;
pub(super) use verify::Unverified;
