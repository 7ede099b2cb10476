//! `ringlog cluster recover`: rebuilds the metadata quorum from one stopped voter.

use std::io::Write;

use anyhow::{Context, Result};
use clap::Args;
use ringlog_broker::shard::QuorumRecovery;
use ringlog_config::BrokerConfig;
use ringlog_io::{self as io, Reactor, ReactorOptions};
use ringlog_node_cli::ownership::OwnerGuard;
use ringlog_node_cli::start::ConfigArgs;
use ringlog_node_cli::terminal::output::Output;
use ringlog_node_cli::terminal::prompt::ask_to_proceed;
use ringlog_node_cli::terminal::signals::FirstSignal;
use ringlog_protocol::types::NodeId;

use super::confirm::counted;
use super::layout::id_list;

#[derive(Args, Clone, Debug)]
pub(super) struct RecoverArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// The nodes whose data is gone, separated by commas [default: all other voters]
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    lost: Option<Vec<NodeId>>,
    /// Rebuild the quorum without asking
    #[arg(short, long)]
    yes: bool,
    /// Only print what would be kept and what may be lost
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
}

pub(super) fn run(args: &RecoverArgs) -> Result<()> {
    let (config, args) = (args.config.load()?, args.clone());
    io::preflight_client()?;
    let driver = io::DriverOptions::of_tool(config.io_driver());
    let _owner = OwnerGuard::new(&config.log_dirs);
    let options = ReactorOptions {
        name: "recover".to_owned(),
        ..ReactorOptions::default()
    };
    let shards = io::start_with_driver(options, driver, move |reactor| {
        recover(reactor, config.clone(), args.clone())
    })?;
    let outcome = shards.join().into_iter().next();
    outcome.context("cannot read the log directories: no shard thread started")??
}

async fn recover(reactor: Reactor, config: BrokerConfig, args: RecoverArgs) -> Result<()> {
    let node_id = config.node_id;
    let recovery = QuorumRecovery::plan(&reactor, config, args.lost).await?;
    let mut out = Output::new();
    write_plan(&mut out, node_id, &recovery)?;
    out.flush()?;
    if args.dry_run {
        return Ok(());
    }
    if !args.yes {
        ask_to_proceed(&FirstSignal::default())?;
    }
    recovery.apply(&reactor).await?;
    writeln!(
        out,
        "Node {node_id} is now the only voter. Start it first. Then format the replaced nodes with \
         --cluster-id {}, and start them and the remaining brokers.",
        recovery.cluster_id()
    )?;
    Ok(out.flush()?)
}

fn write_plan(out: &mut impl Write, node_id: NodeId, plan: &QuorumRecovery) -> std::io::Result<()> {
    writeln!(
        out,
        "Node {node_id} has the metadata of cluster {} up to epoch {}, offset {}: {} and {}.\n\
         It becomes the only voter. Every other node must be stopped; this cannot be undone.\n\n\
         What may be lost:\n  \
         - The replicas on these nodes: {}\n  \
         - Metadata changes that this node had not received, and records committed after them.",
        plan.cluster_id(),
        plan.last_term,
        plan.last_index,
        counted(plan.image().topic_count(), "topic"),
        counted(plan.image().acls().count(), "ACL"),
        id_list(&plan.lost)
    )?;
    if !plan.incomplete.is_empty() {
        writeln!(
            out,
            "  - Records of these partitions, which have no in-sync replica left and may need an \
             unclean election:\n      {}",
            plan.incomplete.join("\n      ")
        )?;
    }
    writeln!(out)
}
