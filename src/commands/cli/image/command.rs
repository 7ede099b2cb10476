//! The subcommands, one for each script or hook.

use anyhow::Result;
use clap::Subcommand;

use super::node::{self, NodeArgs};
use super::tools::{self, Tool};

#[derive(Subcommand)]
pub(in crate::cli) enum ImageCommand {
    /// Run the broker, after formatting a cluster node whose log directories are all empty
    Run(NodeArgs),
    #[command(flatten)]
    Tool(Box<Tool>),
}

impl ImageCommand {
    pub(in crate::cli) fn is_kafka_tool(&self) -> bool {
        matches!(self, ImageCommand::Tool(_))
    }
}

pub(in crate::cli) fn run(command: &ImageCommand) -> Result<()> {
    match command {
        ImageCommand::Run(args) => node::run(args),
        ImageCommand::Tool(tool) => tools::run(tool),
    }
}
