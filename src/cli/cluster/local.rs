//! `ringlog cluster local`: runs a cluster on loopback and reports on its nodes.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use clap::Args;
use ringlog_io::StopSignal;
use ringlog_node_cli::start::stop_signals;
use ringlog_node_cli::terminal::escapes::escape_control;
use ringlog_node_cli::terminal::signals::FirstSignal;
use ringlog_node_cli::time_options::convert_durations;
use ringlog_protocol::types::NodeId;

use super::local_files::{LocalOptions, NODE_COUNT_MAX};
use super::local_nodes::{LocalCluster, POLL_INTERVAL};
use super::local_security::ADMIN;
use crate::client::properties::FILE_VARIABLE;

const FAREWELL: &str = "ringlog: exiting on a second signal; the nodes finish stopping by \
                        themselves\n";

#[derive(Args, Clone, Debug)]
pub(super) struct LocalArgs {
    /// Number of nodes [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=NODE_COUNT_MAX))]
    nodes: Option<u8>,
    /// Node IDs, separated by commas [default: 1, 2, ...]
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    #[arg(value_parser = clap::value_parser!(NodeId).range(0..))]
    ids: Vec<NodeId>,
    /// Directory for the nodes' properties files, logs and data, which are kept between runs
    #[arg(long, value_name = "DIR", default_value = "ringlog-cluster")]
    dir: PathBuf,
    /// Client port of the first node; the others follow, and controller ports are 100 higher. 0
    /// selects free ports [default: 9092]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Require TLS and authentication, enable ACLs, and write DIR/client.properties for a generated
    /// super user. Inter-broker ports are 200 above the client ports
    #[arg(long)]
    secure: bool,
    /// Set one key in every node's properties file (repeatable)
    #[arg(short = 'o', value_name = "KEY=VALUE")]
    overrides: Vec<String>,
}

pub(super) fn run(args: &LocalArgs) -> Result<()> {
    let stop = StopSignal::new();
    FirstSignal::register(&stop_signals(), &stop, FAREWELL)?;
    let options = LocalOptions {
        directory: args.dir.clone(),
        node_count: args.nodes,
        node_ids: args.ids.clone(),
        first_port: args.port,
        overrides: convert_durations(&args.overrides)?,
        is_secure: args.secure,
    };
    let mut cluster = match LocalCluster::start(&options, || stop.is_set()) {
        Err(_) if stop.is_set() => return Ok(()),
        started => started?,
    };
    say(&summary(&cluster));
    while !stop.is_set() {
        for node in &mut cluster.nodes {
            if let Some(status) = node.take_exit()? {
                say(&format!(
                    "node {} has ended ({status}); restart it with: {}",
                    node.files.node_id,
                    restart_command(&node.files.properties)
                ));
            }
        }
        if cluster.process_ids().is_empty() {
            bail!("every node that this command started has ended; see their server.log files");
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    say("stopping the nodes");
    cluster.stop()?;
    say(&format!("stopped; the data is in {}", shown(&args.dir)));
    Ok(())
}

fn summary(cluster: &LocalCluster) -> String {
    let mut lines = vec![
        format!("Ringlog cluster {} is ready", cluster.cluster_id),
        format!("bootstrap servers: {}", cluster.bootstrap_servers()),
    ];
    for node in &cluster.nodes {
        let files = &node.files;
        let (node_id, address) = (files.node_id, &files.address);
        let metrics = node.metrics_url().map(|url| format!(", metrics at {url}"));
        let (pid, metrics) = (node.process_id(), metrics.unwrap_or_default());
        lines.push(format!("node {node_id}: pid {pid}, {address}{metrics}"));
        lines.push(format!("  log: {}", shown(&files.log)));
        lines.push(format!("  restart: {}", restart_command(&files.properties)));
    }
    if let Some(file) = &cluster.client_file {
        let file = shown(&std::path::absolute(file).unwrap_or_else(|_| file.clone()));
        lines.push(format!(
            "Clients need TLS and SCRAM. To connect as `{ADMIN}`:"
        ));
        lines.push(format!("  export {FILE_VARIABLE}={file}"));
    }
    lines.push("Ctrl-C stops these processes. Stop a node that you restart yourself.".to_owned());
    lines.join("\n")
}

fn restart_command(properties: &Path) -> String {
    let program = std::env::args_os().next().unwrap_or("ringlog".into());
    let program = shown(Path::new(&program));
    format!("{program} start -c {}", shown(properties))
}

/// Returns a path as a word for a shell.
fn shown(path: &Path) -> String {
    let text = escape_control(&path.to_string_lossy());
    let is_plain = |c: char| c.is_alphanumeric() || "/._-+:@".contains(c);
    if text.chars().all(is_plain) {
        text
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// A reader that has closed the pipe is no reason to stop the cluster.
fn say(text: &str) {
    let mut out = std::io::stdout().lock();
    let _ = writeln!(out, "{text}").and_then(|()| out.flush());
}
