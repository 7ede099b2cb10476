//! The subcommands of `ringlog cluster`.

use anyhow::Result;
use clap::{Args, Subcommand};

use super::local::{self, LocalArgs};
use crate::cli::format::random_cluster_id;

#[derive(Args, Debug)]
pub(in crate::cli) struct ClusterArgs {
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Subcommand, Debug)]
enum ClusterCommand {
    /// Run a cluster of separate processes on loopback until Ctrl-C
    Local(LocalArgs),
    /// Print a new cluster ID for `ringlog format --cluster-id`
    RandomUuid,
}

pub(in crate::cli) fn run(args: &ClusterArgs) -> Result<()> {
    match &args.command {
        ClusterCommand::Local(args) => local::run(args),
        ClusterCommand::RandomUuid => {
            println!("{}", random_cluster_id()?);
            Ok(())
        }
    }
}
