//! Reads the reports of all brokers.

use std::io::IsTerminal;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use ringlog_broker::profile::{
    Filter, Followers, Profile, ProfileClient, RECENT_TIME, SlowRequests, Stacks,
};
use ringlog_io::StopSignal;
use ringlog_node_cli::terminal::signals::FirstSignal;
use signal_hook::consts::{SIGINT, SIGTERM};

use super::findings::{Failure, Findings, now_ms};
use super::sampling::{POLL_INTERVAL, prepare_sampling, wait_for_stacks};
use crate::client::nodes::{Node, Nodes, in_parallel};

fn client(node: &Node, filter: &Filter) -> Result<ProfileClient> {
    let url = node.url.clone().map_err(|reason| anyhow!(reason))?;
    Ok(ProfileClient::at(url, filter.clone()))
}

/// Reads the slowest requests of the last `period`. Fails only if no broker responds.
pub(super) fn recent(nodes: &Nodes, filter: &Filter, period: Duration) -> Result<Findings> {
    let mut findings = Findings::new(nodes, filter);
    findings.period = period;
    let start_ms = now_ms().saturating_sub_unsigned(period.as_millis() as u64);
    let read = |node: &Node| anyhow::Ok(client(node, filter)?.slow_requests_within(period)?);
    for (node, result) in nodes.all.iter().zip(in_parallel(&nodes.all, read)) {
        match result {
            Ok(mut recent) => {
                if recent.period_ms.is_none() && period < RECENT_TIME {
                    retain_since(&mut recent, start_ms);
                }
                findings.recent.push(recent);
            }
            Err(error) => findings.failures.push(Failure::new(node, &error)),
        }
    }
    ensure!(!findings.recent.is_empty(), findings.failure_text());
    let followers = Followers::of_recent(&findings.recent);
    let requests = findings.recent.iter_mut().flat_map(|it| &mut it.requests);
    requests.for_each(|it| followers.explain(it));
    Ok(findings)
}

/// Shortens the list of an older broker. Its percentiles cannot be shortened.
fn retain_since(recent: &mut SlowRequests, start_ms: i64) {
    recent.requests.retain(|it| it.finished_at_ms >= start_ms);
    recent.stalls.retain(|it| it.at_ms >= start_ms);
    recent.clients.retain(|it| it.received_at_ms >= start_ms);
    recent.percentiles.clear();
}

/// Profiles all brokers during the same interval. Fails only if no broker responds.
pub(super) fn watch(
    nodes: &Nodes,
    filter: &Filter,
    time: Duration,
    frequency: Option<u64>,
) -> Result<Findings> {
    let stop = StopSignal::new();
    FirstSignal::register(&[SIGINT, SIGTERM], &stop, "ringlog: interrupted\n")?;
    if frequency.is_some() {
        // The real window reports a failure.
        in_parallel(&nodes.all, |it| prepare_sampling(&client(it, filter)?));
    }
    if std::io::stderr().is_terminal() {
        eprintln!("Profiling for {time:?}; Ctrl-C ends it early.");
    }
    let watch = |node: &Node| watch_one(&client(node, filter)?, time, frequency, &stop);
    let mut findings = Findings::new(nodes, filter);
    for (node, result) in nodes.all.iter().zip(in_parallel(&nodes.all, watch)) {
        let added = result.and_then(|(profile, stacks)| {
            let node_id = profile.node_id;
            findings.profiles.push(profile);
            findings
                .stacks
                .extend(stacks.transpose()?.map(|it| (node_id, it)));
            Ok(())
        });
        findings
            .failures
            .extend(added.err().map(|it| Failure::new(node, &it)));
    }
    ensure!(!findings.profiles.is_empty(), findings.failure_text());
    let followers = Followers::of_profiles(&findings.profiles);
    let apis = findings.profiles.iter_mut().flat_map(|it| &mut it.apis);
    apis.flat_map(|it| &mut it.slowest)
        .for_each(|it| followers.explain(it));
    Ok(findings)
}

fn watch_one(
    client: &ProfileClient,
    time: Duration,
    frequency: Option<u64>,
    stop: &StopSignal,
) -> Result<(Profile, Option<Result<Stacks>>)> {
    let window = client.begin_sampling(time, frequency)?;
    let began = Instant::now();
    while !stop.is_set() && began.elapsed() < time {
        sleep(POLL_INTERVAL.min(time.saturating_sub(began.elapsed())));
    }
    let profile = client.end(window)?;
    Ok((profile, frequency.map(|_| wait_for_stacks(client, window))))
}
