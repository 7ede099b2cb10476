//! The subcommands of `ringlog cluster`.

use std::io::Write;

use anyhow::Result;
use clap::{Args, Subcommand};
use ringlog_node_cli::format::random_cluster_id;

use super::balance::{self, BalanceArgs, UnpinArgs, WithdrawArgs};
use super::configure::{self, ConfigureArgs};
use super::copy_hold::{self, LiftHoldArgs};
use super::decommission::{self, DecommissionArgs};
use super::degrade::{self, DegradeArgs};
use super::features::{self, FeaturesArgs, FinalizeArgs};
use super::local::{self, LocalArgs};
use super::maintenance::{self, MaintenanceArgs};
use super::rebalance::{self, RebalanceArgs};
use super::recover::{self, RecoverArgs};
use super::status::{self, StatusArgs};
use super::time_plan::{self, TimePlanArgs};
use super::verify::{self, VerifyArgs};

#[derive(Args, Debug)]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Subcommand, Debug)]
enum ClusterCommand {
    /// Show the quorum, the brokers, and the partitions that lack replicas or a leader
    Status(StatusArgs),
    /// Compare the replicas of each partition, and list the offsets at which they differ
    Verify(VerifyArgs),
    /// Show each broker's load and the controller's plan, or set the balancer's mode
    Balance(BalanceArgs),
    /// Have the controller move all replicas off a broker
    Drain(WithdrawArgs),
    /// Have the controller move a broker's leaders away, and not replace it while it is down
    Maintenance(MaintenanceArgs),
    /// Keep a slow broker out of the ISRs that can do without it, or let it return
    Degrade(DegradeArgs),
    /// Let the balancer move partitions that were reassigned manually
    Unpin(UnpinArgs),
    /// Spread replicas and leaders evenly over the brokers and racks
    Rebalance(RebalanceArgs),
    /// Move a node's replicas to other brokers and remove it from the cluster
    Decommission(DecommissionArgs),
    /// Let tiered storage delete objects again, after a node was moved, restored or copied
    LiftHold(LiftHoldArgs),
    /// Show the feature levels in force, and the highest that each broker supports
    Features(FeaturesArgs),
    /// Turn on the features of a new release after an upgrade; no node can go back afterwards
    Finalize(FinalizeArgs),
    /// Rebuild the quorum from this stopped voter, after a majority is lost for good
    Recover(RecoverArgs),
    /// Run a cluster of separate processes on loopback until Ctrl-C
    Local(LocalArgs),
    /// Write the properties files of a new cluster from a list of hosts
    Configure(ConfigureArgs),
    /// Print a new cluster ID for `ringlog format --cluster-id`
    RandomUuid,
    /// Time the balancer's plan for a generated cluster, without any broker
    #[command(hide = true)]
    TimePlan(TimePlanArgs),
}

pub(crate) fn run(args: &ClusterArgs) -> Result<()> {
    match &args.command {
        ClusterCommand::Status(args) => status::run(args),
        ClusterCommand::Verify(args) => verify::run(args),
        ClusterCommand::Balance(args) => balance::show(args),
        ClusterCommand::Drain(args) => balance::drain(args),
        ClusterCommand::Maintenance(args) => maintenance::run(args),
        ClusterCommand::Degrade(args) => degrade::run(args),
        ClusterCommand::LiftHold(args) => copy_hold::lift(args),
        ClusterCommand::Unpin(args) => balance::unpin(args),
        ClusterCommand::TimePlan(args) => time_plan::run(args),
        ClusterCommand::Rebalance(args) => rebalance::run(args),
        ClusterCommand::Decommission(args) => decommission::run(args),
        ClusterCommand::Features(args) => features::show(args),
        ClusterCommand::Finalize(args) => features::finalize(args),
        ClusterCommand::Recover(args) => recover::run(args),
        ClusterCommand::Local(args) => local::run(args),
        ClusterCommand::Configure(args) => configure::run(args),
        ClusterCommand::RandomUuid => {
            writeln!(std::io::stdout(), "{}", random_cluster_id()?)?;
            Ok(())
        }
    }
}
