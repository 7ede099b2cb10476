//! The options of `bench groups`, and the topics that its workloads run on.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use anyhow::Result;
use clap::{Args, Subcommand};
use ringlog_client::client::{ClientOptions, ClientProperties, ClientRole, ClientSecurity};
use ringlog_io::Reactor;
use ringlog_node_cli::{PropertyArgs, PropertyOption};

use super::commits::{self, CommitsArgs};
use super::compaction::{self, CompactionArgs};
use super::members::{self, MembersArgs};
use super::requests::Cluster;
use super::stored_offsets::{self, OffsetsArgs};
use super::workers::{self, WorkersArgs};
use crate::base::interrupt::Interrupt;
use crate::clients;
use crate::environment::host::StealClock;
use crate::options::ignored::Roles;
use crate::output::report;
use crate::output::validity::{self, Judged};

#[derive(Args, Clone, Debug)]
pub(crate) struct GroupsArgs {
    /// A broker of a Ringlog or Kafka cluster
    #[arg(short, long, value_name = "HOST:PORT")]
    bootstrap_server: String,
    #[command(flatten)]
    properties: PropertyArgs,
    /// Print the report as JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    workload: Workload,
}

#[derive(Subcommand, Clone, Debug)]
enum Workload {
    /// Commit offsets at full speed, and report their rate and latency
    Commits(CommitsArgs),
    /// Form many classic groups, and report the broker's resident memory before and after
    Members(MembersArgs),
    /// Start many idle share consumers, and report the broker's resident memory before and after
    Workers(WorkersArgs),
    /// Commit many distinct offsets and keep them for `load`
    Store(OffsetsArgs),
    /// Wait until a starting broker serves the offsets of `store`, then verify all of them
    Load(OffsetsArgs),
    /// Report produce latency without compaction and while another topic is compacted
    Compaction(CompactionArgs),
}

/// The figures of a run, by names that end in their unit.
#[derive(serde::Serialize)]
pub(super) struct Figures(pub(super) BTreeMap<&'static str, f64>);

impl Display for Judged<Figures> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        report::warning_lines(f, &self.invalid, &self.warnings)?;
        let lines = self.figures.0.iter();
        let lines = lines.map(|(name, value)| format!("{name:<28}{value:.2}"));
        f.write_str(&lines.collect::<Vec<_>>().join("\n"))
    }
}

pub(crate) fn run(args: &GroupsArgs) -> Result<()> {
    let servers = Some(&args.bootstrap_server);
    let servers = PropertyOption::new("--bootstrap-server", "bootstrap.servers", servers);
    let properties = args.properties.load(&[servers])?;
    let topic = format!("ringlog-bench-groups-{}", std::process::id());
    let options = clients::options(&properties, ClientRole::Admin)?;
    let (workload, interrupt) = (args.workload.clone(), Interrupt::install()?);
    let name = topic.clone();
    let measure = || {
        clients::run(move |reactor| {
            let (options, interrupt) = (options.clone(), interrupt.clone());
            measure(reactor, options, interrupt, workload.clone(), name.clone())
        })
    };
    let steal = StealClock::now();
    let figures = match &args.workload {
        Workload::Commits(args) => on_topic(&properties, &topic, args.partitions, measure),
        Workload::Members(args) => on_topic(&properties, &topic, args.members, measure),
        Workload::Workers(_) => on_topic(&properties, &topic, 1, measure),
        Workload::Store(_) | Workload::Load(_) => measure(),
        Workload::Compaction(_) => {
            let dirty = compaction::dirty_topic(&topic);
            let with_dirty = || clients::delete_topic_after(measure(), &properties, &dirty);
            on_topic(&properties, &topic, compaction::PARTITION_COUNT, with_dirty)
        }
    };
    let invalid = Vec::from_iter(validity::steal(StealClock::now().percent_since(steal)));
    let warnings = Roles::default().warnings(&properties);
    report::print(&Judged::new(figures?, invalid, warnings), args.json)
}

/// Runs `measure` on a new topic. Deleting it afterwards also deletes its committed offsets.
fn on_topic(
    properties: &ClientProperties,
    topic: &str,
    partition_count: u16,
    measure: impl FnOnce() -> Result<Figures>,
) -> Result<Figures> {
    clients::create_topic(properties, topic, partition_count.into(), None)?;
    clients::delete_topic_after(measure(), properties, topic)
}

async fn measure(
    reactor: Reactor,
    (options, security): (ClientOptions, ClientSecurity),
    interrupt: Interrupt,
    workload: Workload,
    topic: String,
) -> Result<Figures> {
    let cluster = Cluster::new(reactor, options, security, interrupt);
    match workload {
        Workload::Commits(args) => commits::run(&cluster, &args, &topic).await,
        Workload::Members(args) => members::run(&cluster, &args, &topic).await,
        Workload::Workers(args) => workers::run(&cluster, &args, &topic).await,
        Workload::Store(args) => stored_offsets::store(&cluster, &args).await,
        Workload::Load(args) => stored_offsets::load(&cluster, &args).await,
        Workload::Compaction(args) => compaction::run(&cluster, &args, &topic).await,
    }
}
