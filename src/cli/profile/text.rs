//! The text output of `ringlog profile`.

use std::io::{Result, Write};

use ringlog_broker::profile::{Activity, ApiProfile, Cause, Profile, SlowRequest, format_us};
use ringlog_node_cli::terminal::escapes::escape_control;
use ringlog_node_cli::terminal::text::write_table;
use ringlog_protocol::metrics::Stage;
use ringlog_protocol::types::NodeId;

use super::findings::{DATA_APIS, Findings, is_data, now_ms};

/// The requests that `--details` lists by default.
const DETAILED_COUNT: usize = 5;

#[derive(Clone, Copy)]
pub(super) struct Style {
    /// How many of the slowest requests to list.
    pub(super) limit: Option<usize>,
    pub(super) is_detailed: bool,
}

pub(super) fn write(out: &mut impl Write, findings: &Findings, style: Style) -> Result<()> {
    for failure in findings.failures.iter().filter(|_| findings.is_cluster) {
        let line = format!("Cannot profile {}: {}", failure.node, failure.error);
        writeln!(out, "{}\n", escape_control(&line))?;
    }
    let lines = findings.verdict_lines();
    if !lines.is_empty() {
        writeln!(out, "{}\n", lines.join("\n"))?;
    }
    let is_filtered = !findings.filter.query().is_empty();
    let requests = if is_filtered {
        "matching requests"
    } else {
        "requests"
    };
    let limit = style.limit.or(style.is_detailed.then_some(DETAILED_COUNT));
    if let Some(limit) = limit.filter(|_| style.is_detailed) {
        write_details(out, findings, limit, requests)?;
    }
    let (nodes, period) = (findings.nodes_text(), findings.period_text());
    let slowest = findings.slowest();
    if slowest.is_empty() && is_filtered && findings.profiles.is_empty() {
        writeln!(
            out,
            "None of the slowest requests {period} matches; try --seconds."
        )?;
    } else if slowest.is_empty() {
        writeln!(out, "There were no {requests} on {nodes} {period}.")?;
    } else if let Some(limit) = limit {
        if limit > 0 {
            writeln!(out, "Slowest {requests} of {nodes} {period}:")?;
        }
        for listed in slowest.iter().copied().enumerate().take(limit) {
            write_request(out, findings, listed, style)?;
        }
        write_other_apis(out, &slowest, limit)?;
    } else {
        let index = example(findings, &slowest);
        writeln!(out, "One of the slowest {requests} of {nodes} {period}:")?;
        write_request(out, findings, (index, slowest[index]), style)?;
        writeln!(out, "\n--details adds more requests, stalls and tables.")?;
    }
    write_notes(out, findings)
}

/// Returns the index of the slowest request that has the main cause, or else 0.
fn example(findings: &Findings, slowest: &[(NodeId, &SlowRequest)]) -> usize {
    let Some(main) = findings.verdict().alarm else {
        return 0;
    };
    let has_main_cause = |(_, request): &(NodeId, &SlowRequest)| {
        let origin = request.causes.first().map(|it| &it.origin);
        let is_follower = request.follower == Some(main.origin.node_id);
        is_data(request) && (origin == Some(&main.origin) || is_follower)
    };
    slowest.iter().position(has_main_cause).unwrap_or(0)
}

fn write_details(
    out: &mut impl Write,
    findings: &Findings,
    limit: usize,
    requests: &str,
) -> Result<()> {
    write_stalls(out, findings, limit)?;
    write_clients(out, findings, limit)?;
    for profile in &findings.profiles {
        write_folding(out, profile)?;
        write_window(out, profile, requests)?;
        let times_us = profile.polling_us.iter().copied();
        let polling_us = times_us.fold(0, u64::saturating_add);
        if polling_us > 0 {
            let time = format_us(polling_us);
            writeln!(
                out,
                "\nIts shards spent {time} of CPU time polling for work."
            )?;
        }
        writeln!(out)?;
    }
    Ok(())
}

/// Lists the longest stall of each origin.
fn write_stalls(out: &mut impl Write, findings: &Findings, limit: usize) -> Result<()> {
    let stalls = findings.stalls(limit);
    if stalls.is_empty() {
        return Ok(());
    }
    let rows = stalls.iter().map(|it| {
        let age_s = now_ms().saturating_sub(it.at_ms).max(0) / 1000;
        [
            format_us(it.us),
            format!("{age_s} s ago"),
            escape_control(&it.origin.to_string()),
        ]
    });
    write_table(out, ["LONGEST-STALL", "WHEN", "CAUSE"], rows)?;
    writeln!(out)
}

/// Lists the clients' own figures beside their slowest request in a broker.
fn write_clients(out: &mut impl Write, findings: &Findings, limit: usize) -> Result<()> {
    let (clients, slowest) = (findings.clients(), findings.slowest());
    if clients.is_empty() || limit == 0 {
        return Ok(());
    }
    let cell = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let time = |us: Option<u64>| cell(us.map(format_us));
    let rows = clients.iter().take(limit).map(|client| {
        let own = slowest
            .iter()
            .find(|it| is_data(it.1) && it.1.client_id == client.client_id);
        [
            escape_control(&client.client_id),
            time(client.queue_mean_us),
            time(client.request_mean_us),
            time(client.request_max_us),
            time(own.map(|it| it.1.latency_us())),
            cell(client.buffer_used.map(|it| format!("{:.0}%", 100.0 * it))),
            cell(client.cause().map(|it| it.to_string())),
        ]
    });
    let header = [
        "CLIENT",
        "QUEUE",
        "REQUEST",
        "REQUEST-MAX",
        "BROKER-MAX",
        "BUFFER",
        "CAUSE",
    ];
    write_table(out, header, rows)?;
    writeln!(out)
}

/// Returns the time of all requests from their arrival.
fn total_us(api: &ApiProfile) -> u64 {
    api.waits
        .iter()
        .fold(api.delay_total_us, |sum, it| sum.saturating_add(it.us))
}

fn write_notes(out: &mut impl Write, findings: &Findings) -> Result<()> {
    let warnings = findings.warnings();
    if !findings.stacks.is_empty() || !warnings.is_empty() {
        writeln!(out)?;
    }
    for (id, stacks) in &findings.stacks {
        match stacks.sample_count.zip(stacks.duration_ms) {
            Some((count, ms)) => {
                let samples = counted(count, "stack sample", "stack samples");
                writeln!(out, "Node {id} took {samples} in {:.1} s.", ms as f64 / 1e3)?;
            }
            None => writeln!(
                out,
                "Node {id} does not report its number of stack samples."
            )?,
        }
    }
    warnings
        .iter()
        .try_for_each(|it| writeln!(out, "Warning: {it}."))
}

fn write_folding(out: &mut impl Write, profile: &Profile) -> Result<()> {
    let (node, counts) = (profile.node_id, &profile.folded_partitions);
    let (used, all) = (counts.iter().filter(|it| **it > 0).count(), counts.len());
    if used == 0 {
        return Ok(());
    }
    let partitions = counted(
        counts.iter().sum::<usize>() as u64,
        "partition",
        "partitions",
    );
    writeln!(
        out,
        "Node {node} has folded {partitions} onto {used} of its {all} shards.\n"
    )
}

fn write_window(out: &mut impl Write, profile: &Profile, requests: &str) -> Result<()> {
    let (node, seconds) = (profile.node_id, profile.duration_ms as f64 / 1e3);
    if profile.apis.is_empty() {
        return writeln!(out, "Node {node} served no {requests} in {seconds:.1} s.");
    }
    writeln!(out, "Requests of node {node} in {seconds:.1} s:\n")?;
    let mut apis = Vec::from_iter(&profile.apis);
    apis.sort_by_key(|api| DATA_APIS.map(|name| api.api != name));
    let rows = apis.iter().map(|api| {
        let slowest = api
            .slowest
            .iter()
            .map(SlowRequest::latency_us)
            .max()
            .unwrap_or(0);
        let cause = api.full_tail().causes.first().map(|it| it.cause);
        [
            api.api.clone(),
            api.count.to_string(),
            format_us(total_us(api) / api.count.max(1)),
            format_us(api.full_tail().threshold_us),
            format_us(slowest),
            cause.unwrap_or_default().to_string(),
        ]
    });
    write_table(
        out,
        ["API", "COUNT", "MEAN", "P99.9", "MAX", "TAIL-CAUSE"],
        rows,
    )?;
    let count_min = ApiProfile::P999_COUNT_MIN;
    if apis.iter().any(|it| it.count < count_min) {
        writeln!(
            out,
            "\nA COUNT below {count_min} is too few for a p99.9, so P99.9 repeats MAX."
        )?;
    }
    // The other APIs have few stages.
    for api in DATA_APIS.iter().filter_map(|name| profile.api(name)) {
        writeln!(out, "\n{}\n", escape_control(&api.full_tail().summary))?;
        write_stages(out, api)?;
    }
    Ok(())
}

fn write_stages(out: &mut impl Write, api: &ApiProfile) -> Result<()> {
    let share =
        |part: u64, whole: u64| format!("{:.0}%", 100.0 * part as f64 / whole.max(1) as f64);
    let stages = api.waits.iter().chain(&api.stages);
    let stages = stages.filter(|it| it.stage != Stage::WaitRecords.name());
    let rows = stages.map(|total| {
        let in_tail = api
            .full_tail()
            .stages
            .iter()
            .find(|it| it.stage == total.stage);
        let tail_us = in_tail.map_or(0, |it| it.us);
        [
            total.stage.clone(),
            format_us(total.us / api.count.max(1)),
            share(total.us, total_us(api)),
            format_us(tail_us),
            share(tail_us, api.full_tail().delay_mean_us),
        ]
    });
    write_table(
        out,
        ["STAGE", "MEAN", "SHARE", "TAIL-MEAN", "TAIL-SHARE"],
        rows,
    )
}

/// Takes a request with its index among the slowest.
fn write_request(
    out: &mut impl Write,
    findings: &Findings,
    (index, (node_id, request)): (usize, (NodeId, &SlowRequest)),
    style: Style,
) -> Result<()> {
    let mut lines = describe(index + 1, findings.is_cluster.then_some(node_id), request);
    if style.is_detailed {
        lines.extend(activity_lines(request));
    }
    writeln!(out)?;
    (lines.iter()).try_for_each(|it| writeln!(out, "{}", escape_control(it)))
}

fn write_other_apis(
    out: &mut impl Write,
    slowest: &[(NodeId, &SlowRequest)],
    limit: usize,
) -> Result<()> {
    let other = slowest.iter().enumerate().find(|(_, it)| !is_data(it.1));
    if let Some((_, (_, request))) = other.filter(|it| (1..=it.0).contains(&limit)) {
        let (api, delay) = (
            escape_control(&request.api),
            format_us(request.latency_us()),
        );
        writeln!(
            out,
            "\nOf the other APIs, {api} was the slowest, with {delay}; see --api."
        )?;
    }
    Ok(())
}

pub(super) fn cause_text(request: &SlowRequest) -> String {
    let main = request.causes.first();
    main.map_or(request.cause.to_string(), |it| it.origin.title())
}

pub(super) fn client_text(request: &SlowRequest) -> String {
    let mut text = format!("'{}' at {}", request.client_id, request.client_address);
    if let Some(topic) = &request.topic {
        let partitions = counted(request.partition_count.into(), "partition", "partitions");
        text += &format!(", topic {topic}, {partitions}");
    }
    text
}

fn describe(number: usize, node_id: Option<NodeId>, request: &SlowRequest) -> Vec<String> {
    let age_s = now_ms().saturating_sub(request.finished_at_ms).max(0) / 1000;
    let (api, cause, delay) = (&request.api, request.cause, format_us(request.latency_us()));
    let stages = request.waits.iter().chain(&request.stages);
    // A stage below 1 % of the delay would only hide the others.
    let stages = stages.filter(|it| it.us >= request.latency_us() / 100);
    let stages = stages.map(|it| format!("{} {}", it.stage, format_us(it.us)));
    let node = node_id
        .map(|id| format!(" on node {id}"))
        .unwrap_or_default();
    let title = format!("{number}. {api}{node} took {delay}, {age_s} s ago");
    let mut lines = match cause {
        Cause::NotSlow => vec![title],
        _ => vec![
            format!("{title}: {}", cause_text(request)),
            format!("   {}", request.explanation),
        ],
    };
    lines.push(format!("   Client: {}", client_text(request)));
    lines.push(format!(
        "   Stages: {}",
        stages.collect::<Vec<_>>().join(", ")
    ));
    lines
}

fn activity_lines(request: &SlowRequest) -> Vec<String> {
    let mut lines = Vec::new();
    let is_owner = request.owner_shard == Some(request.shard);
    let role = if is_owner {
        "connection and owner"
    } else {
        "connection"
    };
    for (activity, role) in [
        (&request.activity, role),
        (&request.owner_activity, "owner"),
    ] {
        if let Some(it) = activity {
            lines.push(format!("   Shard {} ({role}): {}", it.shard, meanwhile(it)));
        }
    }
    lines
}

/// Lists the parts of an activity that are not zero.
fn meanwhile(activity: &Activity) -> String {
    let time = |label: &str, us: u64| (us > 0).then(|| format!("{label} {}", format_us(us)));
    let size = |label: &str, bytes: u64| match bytes {
        0 => None,
        1..1024 => Some(format!("{label} {bytes} B")),
        1024..1_048_576 => Some(format!("{label} {} KiB", bytes >> 10)),
        _ => Some(format!("{label} {:.1} MiB", bytes as f64 / 1_048_576.0)),
    };
    let requests = counted(activity.requests, "other request", "other requests");
    let flushes = counted(activity.flushes, "flush", "flushes") + " taking";
    let parts = [
        time("on CPU", activity.cpu_us.unwrap_or(0)),
        time("descheduled", activity.descheduled_us.unwrap_or(0)),
        time("timers late by", activity.stall_us),
        Some(requests),
        size("received", activity.received_bytes),
        size("sent", activity.sent_bytes),
        size("wrote", activity.written_bytes),
        time(&flushes, activity.flush_us),
    ];
    let background = activity.background.iter().map(|it| it.replace('_', " "));
    let parts: Vec<_> = parts.into_iter().flatten().chain(background).collect();
    parts.join(", ")
}

fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}
