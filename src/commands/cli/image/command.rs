//! The subcommands, one for each script.

use anyhow::Result;
use clap::Subcommand;

use super::api_versions;
use super::node::{self, NodeArgs};
use super::topics::{self, TopicsArgs};
use crate::cli::client::session::ServerArgs;

#[derive(Subcommand)]
pub(in crate::cli) enum ImageCommand {
    /// Run the broker, after formatting a cluster node whose log directories are all empty
    Run(NodeArgs),
    /// Create, list, describe, extend and delete topics, with some of the options of Kafka's tool
    #[command(override_usage = "kafka-topics.sh --bootstrap-server HOST:PORT [OPTIONS]")]
    Topics(TopicsArgs),
    /// Print the API versions of each broker
    #[command(override_usage = "kafka-broker-api-versions.sh --bootstrap-server HOST:PORT")]
    Versions(ServerArgs),
}

pub(in crate::cli) fn run(command: &ImageCommand) -> Result<()> {
    match command {
        ImageCommand::Run(args) => node::run(args),
        ImageCommand::Topics(args) => topics::run(args),
        ImageCommand::Versions(args) => api_versions::run(args),
    }
}
