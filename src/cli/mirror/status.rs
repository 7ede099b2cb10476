//! `ringlog mirror status`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use anyhow::{Context, Result};
use clap::Args;
use ringlog_client::client::Admin;
use ringlog_node_cli::terminal::escapes::escape_control;
use ringlog_node_cli::terminal::output::Output;
use ringlog_node_cli::terminal::text::{or_dash, write_json, write_table};
use ringlog_protocol::mirror::{MirrorPartitionView, MirrorView};

use crate::cluster::{counted, print_status, size_text};

/// The partitions or groups that a sentence names.
const NAMES_MAX: usize = 5;

#[derive(Args, Clone, Debug)]
pub(super) struct StatusArgs {
    /// Name of the mirror [default: all]
    name: Option<String>,
    /// Print a row for each partition instead of each topic
    #[arg(long, conflicts_with = "json")]
    partitions: bool,
    /// Print one JSON object per mirror
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(admin: &Admin, args: &StatusArgs) -> Result<()> {
    let views = match &args.name {
        Some(name) => vec![describe(admin, name).await?],
        None => describe_all(admin).await?,
    };
    if views.is_empty() && !args.json {
        print_status("The cluster has no mirrors.");
    }
    let mut out = Output::new();
    for (index, view) in views.iter().enumerate() {
        if args.json {
            write_json(&mut out, &serde_json::to_value(view)?)?;
            continue;
        }
        if index > 0 {
            writeln!(out)?;
        }
        write_mirror(&mut out, view, args.partitions)?;
    }
    Ok(out.flush()?)
}

async fn describe_all(admin: &Admin) -> Result<Vec<MirrorView>> {
    (admin.describe_mirrors().await?)
        .context("--bootstrap-server must name the destination, which needs Ringlog 0.4.0 or later")
}

pub(super) async fn describe(admin: &Admin, name: &str) -> Result<MirrorView> {
    let mut views = describe_all(admin).await?.into_iter();
    views
        .find(|it| it.name == name)
        .with_context(|| unknown(name))
}

pub(super) fn unknown(name: &str) -> String {
    format!("mirror `{name}` does not exist; `ringlog mirror status` lists all")
}

pub(super) fn write_mirror(
    out: &mut impl Write,
    view: &MirrorView,
    has_partition_rows: bool,
) -> std::io::Result<()> {
    for (title, text) in summary(view) {
        writeln!(out, "{:15}{}", format!("{title}:"), escape_control(&text))?;
    }
    if !view.partitions.is_empty() {
        writeln!(out)?;
        if has_partition_rows {
            write_partitions(out, view)?;
        } else {
            write_topics(out, view)?;
        }
    }
    for fault in faults(view.partitions.iter()) {
        writeln!(out, "\n{}", escape_control(&fault))?;
    }
    for problem in &view.problems {
        writeln!(out, "\nProblem: {}", escape_control(problem))?;
    }
    Ok(())
}

fn summary(view: &MirrorView) -> impl Iterator<Item = (&'static str, String)> {
    let spec = &view.spec;
    let groups = |names: &[String], note: &str| (!names.is_empty()).then(|| listed(names) + note);
    let source = format!(
        "{} (cluster {})",
        spec.bootstrap_servers, view.source_cluster_id
    );
    let configs = Vec::from_iter(
        spec.configs
            .iter()
            .map(|(key, value)| format!("{key}={value}")),
    );

    let lines = [
        ("Mirror", Some(format!("{} ({})", view.name, view.phase))),
        ("Source", Some(source)),
        ("Properties", spec.source_config.clone()),
        ("Topics", Some(spec.topics.clone())),
        ("Excluded", spec.excluded_topics.clone()),
        ("Skip to start", spec.skippable_topics.clone()),
        ("Groups", spec.groups.clone()),
        ("Replicas", spec.replication_factor.map(|it| it.to_string())),
        ("Settings", (!configs.is_empty()).then(|| configs.join(" "))),
        ("ACLs", spec.copies_acls.then(|| "included".to_owned())),
        ("Rate limit", spec.rate_limit.map(|it| size_text(it) + "/s")),
        (
            "Sync interval",
            spec.sync_interval_ms.map(|it| format!("{it} ms")),
        ),
        (
            "Group offsets",
            (!view.partitions.is_empty()).then(|| offsets_text(view)),
        ),
        (
            "Active groups",
            groups(&view.active_source_groups, " (at the source)"),
        ),
        (
            "Local groups",
            groups(
                &view.active_local_groups,
                " (offsets in use here are not copied)",
            ),
        ),
        (
            "Skipping",
            groups(&view.skipping_groups, " (would skip records)"),
        ),
    ];
    (lines.into_iter()).filter_map(|(title, text)| Some((title, text?)))
}

pub(super) fn group_count(view: &MirrorView) -> Option<String> {
    Some(match view.source_group_count? {
        0 => "no group of these topics (it hides those that its user may not describe)".to_owned(),
        count => counted(count, "group"),
    })
}

fn offsets_text(view: &MirrorView) -> String {
    let extent = if view.active_local_groups.is_empty() {
        "copied"
    } else {
        "partly copied"
    };
    let state = match view.offsets_age_ms {
        _ if view.source_group_count == Some(0) => "none".to_owned(),
        Some(age_ms) => format!("{extent} {} s ago", age_ms / 1000),
        None => "not known to be copied".to_owned(),
    };
    state + &group_count(view).map_or_else(String::new, |it| format!("; the source shows {it}"))
}

/// A topic's lag is unknown if that of any partition is.
fn write_topics(out: &mut impl Write, view: &MirrorView) -> std::io::Result<()> {
    let rows = view
        .partitions
        .chunk_by(|a, b| a.topic == b.topic)
        .map(|all| {
            let states: BTreeSet<_> = all.iter().map(|it| it.state.as_str()).collect();
            let lag_ms = (all.iter()).try_fold(0_u64, |most, it| Some(most.max(it.lag_ms?)));
            [
                all[0].topic.clone(),
                all.len().to_string(),
                Vec::from_iter(states).join(","),
                or_dash(all.iter().map(|it| it.lag_records).sum::<Option<u64>>()),
                or_dash(lag_ms.map(|it| it / 1000)),
            ]
        });
    write_table(
        out,
        ["TOPIC", "PARTITIONS", "STATE", "LAG", "LAG-SECONDS"],
        rows,
    )
}

fn write_partitions(out: &mut impl Write, view: &MirrorView) -> std::io::Result<()> {
    let rows = view.partitions.iter().map(|it| {
        [
            name_of(it),
            it.state.clone(),
            or_dash(it.end_offset),
            or_dash(it.source_end_offset),
            or_dash(it.lag_records),
            or_dash(it.lag_ms.map(|ms| ms / 1000)),
        ]
    });
    let titles = [
        "PARTITION",
        "STATE",
        "END",
        "SOURCE-END",
        "LAG",
        "LAG-SECONDS",
    ];
    write_table(out, titles, rows)
}

/// Returns a message for each distinct fault, with its partitions and its remedy.
pub(super) fn faults<'a>(partitions: impl Iterator<Item = &'a MirrorPartitionView>) -> Vec<String> {
    let mut faults: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for it in partitions {
        if let Some(reason) = &it.reason {
            faults
                .entry((&it.state, reason, &it.remedy))
                .or_default()
                .push(name_of(it));
        }
    }
    let messages = faults.into_iter().map(|((state, reason, remedy), names)| {
        let remedy = remedy
            .as_ref()
            .map_or_else(String::new, |it| format!("; {it}"));
        let count = counted(names.len(), "partition");
        format!("{count} {state} ({}): {reason}{remedy}", listed(&names))
    });
    messages.collect()
}

pub(super) fn name_of(partition: &MirrorPartitionView) -> String {
    format!("{}-{}", partition.topic, partition.partition)
}

pub(super) fn listed(names: &[String]) -> String {
    if names.len() <= NAMES_MAX {
        return names.join(", ");
    }
    format!(
        "{} and {} more",
        names[..NAMES_MAX].join(", "),
        names.len() - NAMES_MAX
    )
}
