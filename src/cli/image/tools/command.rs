//! The subcommands, one for each of Kafka's scripts.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Subcommand;
use ringlog_client::client::{Admin, ClientRole};
use ringlog_node_cli::terminal::escapes::escape_control;

use super::api_versions;
use super::console_consumer::{self, ConsumerArgs};
use super::console_producer::{self, ProducerArgs};
use super::consumer_groups::{self, GroupsArgs};
use super::topics::{self, TopicsArgs};
use crate::client::properties::PropertyArgs;
use crate::client::session::{self, ServerArgs};

/// Kafka's tools wait this long for a broker, and set-up containers rely on it.
pub(super) const BROKER_WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Subcommand)]
pub(crate) enum Tool {
    /// Create, list, describe, extend and delete topics, with some of the options of Kafka's tool
    #[command(override_usage = "kafka-topics.sh --bootstrap-server HOST:PORT [OPTIONS]")]
    Topics(TopicsArgs),
    /// Print the API versions of each broker
    #[command(override_usage = "kafka-broker-api-versions.sh --bootstrap-server HOST:PORT")]
    Versions(ServerArgs),
    /// Print the cluster's ID
    #[command(override_usage = "kafka-cluster.sh cluster-id --bootstrap-server HOST:PORT")]
    ClusterId(ServerArgs),
    /// Send each line of standard input as a record
    #[command(override_usage = "kafka-console-producer.sh --topic TOPIC [OPTIONS]")]
    ConsoleProducer(ProducerArgs),
    /// Print the records of a topic
    #[command(override_usage = "kafka-console-consumer.sh --topic TOPIC [OPTIONS]")]
    ConsoleConsumer(ConsumerArgs),
    /// List, describe and delete consumer groups, and reset their offsets
    #[command(override_usage = "kafka-consumer-groups.sh --bootstrap-server HOST:PORT [OPTIONS]")]
    ConsumerGroups(GroupsArgs),
}

pub(crate) fn run(tool: &Tool) -> Result<()> {
    match tool {
        Tool::Topics(args) => topics::run(args),
        Tool::Versions(args) => api_versions::run(args),
        Tool::ClusterId(args) => print_cluster_id(args),
        Tool::ConsoleProducer(args) => console_producer::run(args),
        Tool::ConsoleConsumer(args) => console_consumer::run(args),
        Tool::ConsumerGroups(args) => consumer_groups::run(args),
    }
}

fn print_cluster_id(args: &ServerArgs) -> Result<()> {
    let properties = args.load(&PropertyArgs::default(), &[])?;
    let role = ClientRole::Admin;
    session::run_when_reachable(&properties, role, BROKER_WAIT_MAX, |session| async move {
        let cluster = Admin::new(&session.client).describe_cluster().await?;
        let id = cluster.cluster_id.context("the cluster has no ID")?;
        Ok(writeln!(
            std::io::stdout(),
            "Cluster ID: {}",
            escape_control(&id)
        )?)
    })
}

/// Parses the `KEY=VALUE` of a console tool's `--property`.
pub(super) fn parse_property(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Parses the value of a Boolean property.
pub(super) fn is_true(key: &str, value: &str) -> Result<bool> {
    match &*value.trim().to_ascii_lowercase() {
        "true" => Ok(true),
        "false" => Ok(false),
        _ => bail!("--property {key} must be true or false"),
    }
}
