//! The subcommands, one for each script or hook.

use anyhow::Result;
use clap::Subcommand;

use super::node::{self, NodeArgs};
use super::pod::{self, DrainedArgs, StopArgs};
use super::tools::{self, Tool};

#[derive(Subcommand)]
pub(crate) enum ImageCommand {
    /// Run the broker, after formatting a cluster node whose log directories are all empty
    Run(NodeArgs),
    /// Wait until this node can stop without an outage, while no other node does
    AwaitStop(StopArgs),
    /// Keep announcing the result of await-stop on the socket that is standard input
    HoldIntent { intent: u8 },
    /// Fail unless the brokers that will be removed are drained
    CheckDrained(DrainedArgs),
    #[command(flatten)]
    Tool(Box<Tool>),
}

impl ImageCommand {
    pub(crate) fn is_kafka_tool(&self) -> bool {
        matches!(self, ImageCommand::Tool(_))
    }
}

pub(crate) fn run(command: &ImageCommand) -> Result<()> {
    match command {
        ImageCommand::Run(args) => node::run(args),
        ImageCommand::AwaitStop(args) => pod::await_stop(args),
        ImageCommand::HoldIntent { intent } => Ok(pod::hold_intent(*intent)?),
        ImageCommand::CheckDrained(args) => pod::check_drained(args),
        ImageCommand::Tool(tool) => tools::run(tool),
    }
}
