//! The arguments of `ringlog top`, and its request.

use std::io::{IsTerminal, Write, stdin, stdout};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use ringlog_client::client::ClientProperties;
use ringlog_node_cli::terminal::output::Output;
use ringlog_protocol::metrics::Activity;

use super::cluster::Cluster;
use super::{plain, terminal};
use crate::client::nodes::{Node, NodeArgs, discover, in_parallel};

/// How often the listener of an unavailable broker is looked for again.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Args, Clone, Debug)]
pub(crate) struct TopArgs {
    #[command(flatten)]
    nodes: NodeArgs,
    /// Print one second of activity as plain text and exit; the default without a terminal
    #[arg(long)]
    once: bool,
}

pub(crate) fn run(args: &TopArgs) -> Result<()> {
    let is_dumb = std::env::var_os("TERM").is_some_and(|name| name == "dumb");
    let is_terminal = stdin().is_terminal() && stdout().is_terminal() && !is_dumb;
    let nodes = args.nodes.find()?;
    let mut cluster = Cluster::new(&nodes.all);
    if is_terminal && !args.once {
        let sources = nodes
            .all
            .iter()
            .map(|it| source(it.clone(), nodes.properties.clone()));
        return terminal::run(cluster, sources.collect());
    }
    let mut missing = Vec::new();
    for (index, response) in in_parallel(&nodes.all, measure).into_iter().enumerate() {
        let response = match response {
            Err(error) if nodes.all.len() == 1 => return Err(error),
            other => other.map_err(|it| format!("{it:#}")),
        };
        missing.extend(response.is_err().then(|| nodes.all[index].name.as_str()));
        cluster.nodes[index].on_response(Duration::ZERO, response);
    }
    let mut out = Output::new();
    plain::write_cluster(&mut out, &cluster)?;
    out.flush()?;
    ensure!(missing.is_empty(), "cannot read {}", missing.join(", "));
    Ok(())
}

/// Returns a function that measures a broker, also after it has restarted with another port.
fn source(
    mut node: Node,
    properties: Option<ClientProperties>,
) -> impl FnMut() -> Result<Activity> {
    let mut found_at = Instant::now();
    move || {
        let activity = measure(&node);
        if let Some(properties) = &properties
            && activity.is_err()
            && found_at.elapsed() > DISCOVERY_INTERVAL
        {
            let mut found = discover(properties).into_iter().flatten();
            if let Some(found) = found.find(|it| it.name == node.name && it.url.is_ok()) {
                node = found;
            }
            found_at = Instant::now();
        }
        activity
    }
}

/// Returns after the broker has measured one interval.
fn measure(node: &Node) -> Result<Activity> {
    let url = node.url.clone().map_err(|reason| anyhow!(reason))?;
    let body = url.get("/activity")?;
    serde_json::from_slice(&body)
        .with_context(|| format!("{url} is not the metrics.listener of a Ringlog broker"))
}
