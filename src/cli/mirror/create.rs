//! `ringlog mirror create`.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use clap::Args;
use ringlog_client::client::Admin;
use ringlog_node_cli::time_options::{PointInTime, parse_milliseconds, setting_value};
use ringlog_protocol::mirror::{MirrorAction, MirrorSpec, MirrorStart};
use ringlog_protocol::types::Timestamp;
use ringlog_state::metadata::TopicSelection;

use super::status::{describe, listed};
use crate::cluster::{counted, parse_rate, print_status};

#[derive(Args, Clone, Debug)]
pub(super) struct CreateArgs {
    /// Name of the mirror
    name: String,
    /// Brokers of the source, separated by commas
    #[arg(long, value_name = "HOST:PORT")]
    from: String,
    /// Regular expression that matches the whole name of each topic, such as 'orders|logs-.*'
    #[arg(long, value_name = "PATTERN")]
    topics: String,
    /// The same for topics to leave out; an existing copy continues until you delete it here
    #[arg(long, value_name = "PATTERN")]
    exclude: Option<String>,
    /// The same for the groups whose offsets are copied [default: all]
    #[arg(long, value_name = "PATTERN")]
    groups: Option<String>,
    /// The same for topics that continue at the source's log start whenever it passes the copy,
    /// such as '.*-repartition' [default: only a first copy does]
    #[arg(long, value_name = "PATTERN")]
    skip_to_start: Option<String>,
    /// Where the topics that this command adds begin: `latest`, an ISO 8601 time, or an age such as
    /// 2d [default: the source's log start]
    #[arg(long, value_name = "TIME", value_parser = parse_start)]
    start_at: Option<Start>,
    /// Absolute path, on every broker, of a file with the source's client properties:
    /// bootstrap.servers, TLS and SASL
    #[arg(long, value_name = "PATH")]
    source_config: Option<String>,
    /// Bytes per second that the whole cluster may copy, such as 50M [default: no limit]
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    rate_limit: Option<u64>,
    /// Pause between two reads of the source's topics and groups: milliseconds, or a duration
    /// [default: 2s]
    #[arg(long, value_name = "MS", value_parser = parse_milliseconds)]
    sync_interval_ms: Option<u64>,
    /// Number of replicas of new topics [default: the source's, up to the number of brokers and at
    /// least default.replication.factor]
    #[arg(short, long, value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Topic configuration that replaces or adds to the source's (repeatable)
    #[arg(short, long = "config", value_name = "KEY=VALUE")]
    configs: Vec<String>,
    /// Also copy the ACLs of the topics, of groups and of transactional IDs
    #[arg(long)]
    acls: bool,
}

#[derive(Clone, Copy, Debug)]
enum Start {
    Latest,
    At(PointInTime),
}

fn parse_start(text: &str) -> Result<Start, &'static str> {
    match PointInTime::parse(text) {
        _ if text == "latest" => Ok(Start::Latest),
        // A number could be meant as an offset.
        None | Some(PointInTime::Number(_)) => {
            Err("expected latest, an ISO 8601 time, or an age such as 2d")
        }
        Some(time) => Ok(Start::At(time)),
    }
}

impl CreateArgs {
    fn spec(&self) -> Result<MirrorSpec> {
        let configs = self.configs.iter().map(|setting| {
            let (key, value) = (setting.split_once('='))
                .with_context(|| format!("--config {setting}: expected KEY=VALUE"))?;
            Ok((key.trim().to_owned(), setting_value(key, value.trim())?))
        });
        let mut spec = MirrorSpec::new(&self.from, &self.topics);
        spec.groups = self.groups.clone();
        spec.source_config = self.source_config.clone();
        spec.rate_limit = self.rate_limit;
        spec.sync_interval_ms = self.sync_interval_ms;
        spec.replication_factor = self.replication_factor;
        spec.configs = configs.collect::<Result<_>>()?;
        spec.copies_acls = self.acls;
        spec.excluded_topics = self.exclude.clone();
        spec.skippable_topics = self.skip_to_start.clone();
        Ok(spec)
    }
}

pub(super) async fn run(admin: &Admin, args: &CreateArgs, now: Timestamp) -> Result<()> {
    let spec = args.spec()?;
    let start = args.start_at.map(|it| match it {
        Start::Latest => MirrorStart::Latest,
        Start::At(time) => MirrorStart::Time(time.timestamp(now)),
    });
    if start.is_some() {
        admin
            .change_mirror(&args.name, MirrorAction::Define { spec, start })
            .await?;
    } else {
        admin.create_mirror(&args.name, &spec).await?;
    }
    let view = describe(admin, &args.name).await?;
    let topics: BTreeSet<_> = view.partitions.iter().map(|it| &it.topic).collect();
    print_status(&format!(
        "Mirror `{}` is {}, with {}.",
        view.name,
        view.phase,
        counted(topics.len(), "topic")
    ));
    if topics.is_empty() {
        print_status(
            "Topics are added when they match. --topics is a regular expression for whole names, \
             such as 'orders|logs-.*', and the source hides topics that its user may not describe.",
        );
    }
    let selection = TopicSelection::new(&view.spec, BTreeSet::new())?;
    let left = Vec::from_iter(
        topics
            .into_iter()
            .filter(|it| !selection.contains(it))
            .cloned(),
    );
    if !left.is_empty() {
        let names = listed(&left);
        print_status(&format!(
            "No longer selected, but copied while they exist here: {names}."
        ));
    }
    for problem in &view.problems {
        print_status(&format!("Problem: {problem}"));
    }
    Ok(())
}
