//! The cluster of `--brokers`: child processes that run this program as `ringlog`.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use ringlog_client::client::ClientProperties;
use ringlog_node_cli::{LocalCluster, LocalOptions, convert_durations};

use crate::base::interrupt::Interrupt;
use crate::base::progress::Phase;
use crate::environment::ports::free_addresses;
use crate::environment::relay::Relay;
use crate::environment::target;
use crate::options::{AckClass, BrokerArgs, LoadArgs, load_config};

/// Identifies a local cluster in the `broker` field of a report.
pub(crate) const DESCRIPTION: &str = "local brokers";

/// A running cluster. Dropping it stops the brokers.
pub(crate) struct Cluster {
    pub(crate) nodes: LocalCluster,
    pub(crate) properties: ClientProperties,
    pub(crate) class: AckClass,
    pub(crate) description: String,
    _relays: Vec<Relay>,
}

/// Returns how many copies of each record a cluster of `broker_count` stores.
pub(crate) fn replication_factor(broker_count: u8, args: &BrokerArgs) -> Result<u16> {
    let config = load_config(&settings(broker_count, args))?;
    Ok(config.default_replication_factor.unsigned_abs())
}

fn settings(broker_count: u8, args: &BrokerArgs) -> Vec<String> {
    let min_insync = if broker_count >= 3 { 2 } else { 1 };
    let mut settings = vec![
        format!("default.replication.factor={}", broker_count.min(3)),
        format!("min.insync.replicas={min_insync}"),
    ];
    settings.extend(args.shards.map(|count| format!("shards={count}")));
    settings.extend(args.overrides.iter().cloned());
    settings
}

/// Starts a relay for each node, and makes it the node's inter-broker listener.
fn start_relays(options: &LocalOptions, rtt_ms: u64) -> Result<Vec<Relay>> {
    let files = options.prepare()?;
    let mut relays = Vec::new();
    for (file, address) in files.iter().zip(free_addresses(files.len())?) {
        let relay = Relay::start(&address)?;
        relay.set_rtt_ms(rtt_ms);
        let text = fs::read_to_string(file)?;
        // Appended settings override earlier ones, so after a restart the first is the original.
        let listeners = text.lines().find_map(|it| it.strip_prefix("listeners="));
        let added = relay.broker_settings(listeners.context("a node has no listeners")?);
        fs::write(file, format!("{text}{}\n", added.join("\n")))?;
        relays.push(relay);
    }
    Ok(relays)
}

impl Cluster {
    /// Starts the brokers in `directory`, on the data that they left there, if any.
    pub(crate) fn start(
        broker_count: u8,
        args: &LoadArgs,
        properties: &ClientProperties,
        directory: &Path,
        interrupt: &Interrupt,
    ) -> Result<Cluster> {
        let _phase = Phase::start("starting the brokers");
        let overrides = settings(broker_count, &args.broker);
        let class = target::default_class(&load_config(&overrides)?);
        let mut description = format!("{broker_count} {DESCRIPTION}, {}", overrides.join(" "));
        let options = LocalOptions {
            directory: directory.to_owned(),
            node_count: Some(broker_count),
            first_port: Some(0),
            overrides: convert_durations(&overrides)?,
            ..LocalOptions::default()
        };
        let mut relays = Vec::new();
        if let Some(rtt_ms) = args.broker_rtt_ms {
            relays = start_relays(&options, rtt_ms)?;
            description += &format!(", {rtt_ms} ms round trip");
        }
        let nodes = LocalCluster::start(&options, || interrupt.is_set());
        let nodes = nodes.context("cannot start the local cluster")?;
        let mut properties = properties.clone();
        properties.set("--brokers", "bootstrap.servers", nodes.bootstrap_servers());
        Ok(Cluster {
            nodes,
            properties,
            class,
            description,
            _relays: relays,
        })
    }
}
