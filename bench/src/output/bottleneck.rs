//! Gives the profiler's [`Gauges`](ringlog_broker::profile::Gauges) what only `bench` knows, and
//! words their limit for a report.

use ringlog_broker::profile::{InFlight, Limit, Load, MeasuredDisk, Resource};

use crate::output::report::ProduceReport;
use crate::output::validity;

/// A thread or a set of cores counts as saturated from this share of its time.
pub(super) const SATURATED_SHARE: f64 = Limit::USED_UP_PERCENT as f64 / 100.0;
/// CPU times have a resolution of 10 ms.
pub(super) const ELAPSED_S_MIN: f64 = 0.5;

/// Other programs limit the rate if the run's threads waited for this many CPUs on average. Less
/// waiting distorts only the latency.
const WAITING_CORES_MIN: f64 = 0.5;

/// Returns the `limited_by` object of a report. Call it once the report has its disk limit.
pub(super) fn of(report: &ProduceReport) -> Limit {
    let mut limit = report.gauges.limit(&load(report));
    if let Some(advice) = own_advice(report, limit.resource) {
        limit.advice = advice;
    }
    let (first, rest) = limit.advice.split_at(1);
    limit.advice = first.to_lowercase() + rest.trim_end_matches('.');
    limit
}

/// As [`of`], but looks past the offered rate and lagging consumers for a resource that is used up.
pub(crate) fn used_up(report: &ProduceReport) -> Limit {
    let limit = of(report);
    if has_queue(&limit) {
        return limit;
    }
    let mut load = load(report);
    load.gauges.retain(has_queue);
    // Producers that reach their rate could send more.
    load.in_flight = None;
    let found = report.gauges.limit(&load);
    match (found.resource, limit.resource) {
        (Resource::Unknown, Resource::Consumers) => limit,
        _ => found,
    }
}

/// Returns whether requests have queued for `limit`. That queue then explains their latency.
pub(super) fn has_queue(limit: &Limit) -> bool {
    !matches!(limit.resource, Resource::OfferedRate | Resource::Consumers)
}

fn load(report: &ProduceReport) -> Load {
    let mut gauges = Vec::from_iter(hindrance(report));
    gauges.extend(client_gauges(report));
    // Without a profile, the shards' CPU time is still known from their threads or metrics.
    let shard_share = report.busiest_threads.shard_share;
    if let Some(share) = shard_share.filter(|_| !report.gauges.is_complete()) {
        let text = format!("the core of a shard: {} busy", percent(share));
        let advice = "--flame cpu.svg, which shows where the broker's CPU time goes";
        gauges.push(Limit::new(Resource::Shard, text, advice).at(share));
    }
    let bytes_per_second = 1e6 * report.rate.mb_per_s;
    let in_flight = InFlight {
        size: bytes_per_second * report.batch_us.mean / 1e6,
        us: report.batch_us.mean as u64,
        advice: more_producers(report),
    };
    let disk = disk_share(report)
        .filter(|it| *it > 0.0)
        .map(|share| MeasuredDisk {
            bytes_per_second: bytes_per_second * report.copies() / share,
            share,
        });
    Load {
        gauges,
        disk,
        in_flight: (report.settings.acks != "0").then_some(in_flight),
    }
}

/// Returns what has kept the run from reaching the brokers' limit.
fn hindrance(report: &ProduceReport) -> Option<Limit> {
    let (resource, text, advice) = if report.rate.elapsed_s < ELAPSED_S_MIN {
        let advice = "raise --seconds, --records or --max-bytes";
        (Resource::Unknown, "unknown; the run was too short", advice)
    } else if is_held_by_other_programs(report) {
        let advice = "stop them, or run on an idle machine";
        (
            Resource::OtherPrograms,
            "other programs, which held the CPUs",
            advice,
        )
    } else if validity::starved_broker(report).is_some() {
        let text = "the clients, which starved the broker";
        (Resource::ClientCores, text, more_client_cores(report))
    } else if !has_reached_rate(report) {
        return None;
    } else if validity::slow_consumers(report).is_some() {
        let advice = match report.shape {
            Some(_) => "add consumers, or lower --scale",
            None => "add consumers, or lower --rate",
        };
        (
            Resource::Consumers,
            "the consumers, which fell behind",
            advice,
        )
    } else {
        let verdict = report.explanation.verdict.as_ref();
        let alarm = verdict.and_then(|it| it.alarm.as_ref());
        let sweep = "`bench sweep`, which finds the highest rate within a latency bound";
        (
            Resource::OfferedRate,
            "the offered rate",
            alarm.map_or(sweep, |it| it.advice),
        )
    };
    Some(Limit::new(resource, text, advice))
}

fn is_held_by_other_programs(report: &ProduceReport) -> bool {
    let cpu = &report.cpu;
    let running_cores = cpu.client_cores + cpu.broker_cores.unwrap_or(0.0);
    let waiting_percent = cpu.contention.map_or(0.0, |it| it.waiting_percent);
    let waiting_cores = running_cores * waiting_percent / (100.0 - waiting_percent).max(1.0);
    waiting_cores >= WAITING_CORES_MIN
        && validity::other_programs(cpu, report.rate.elapsed_s).is_some()
}

fn client_gauges(report: &ProduceReport) -> Vec<Limit> {
    let more_cores = more_client_cores(report);
    let gauge = |resource, name: &str, share: f64, advice| {
        let text = format!("{name}: {} busy", percent(share));
        Limit::new(resource, text, advice).at(share)
    };
    let mut gauges = Vec::from_iter(agent_shares(report).map(|(address, share)| {
        let name = format!("the cores of agent {address}");
        gauge(Resource::ClientCores, &name, share, more_cores)
    }));
    let own = own_cores_share(report);
    gauges.extend(own.map(|it| gauge(Resource::ClientCores, "the client's cores", it, more_cores)));
    let shared = shared_cores_share(report);
    let name = "the cores that client and broker share";
    gauges.extend(shared.map(|it| gauge(Resource::SharedCores, name, it, more_cores)));
    let has_free_core = gauges
        .iter()
        .all(|it| it.percent < Some(Limit::USED_UP_PERCENT));
    let advice = more_producers(report)
        .filter(|_| has_free_core)
        .unwrap_or(more_cores);
    let share = report.busiest_threads.producer_share;
    gauges.push(gauge(
        Resource::ClientCores,
        "the core of a producer",
        share,
        advice,
    ));
    gauges
}

/// Returns advice that is more direct than the profiler's.
fn own_advice(report: &ProduceReport, resource: Resource) -> Option<String> {
    if let Some(node) = report.nodes.iter().find(|it| it.is_lost) {
        return Some(format!(
            "check the log of node {}, and repeat the run",
            node.node_id
        ));
    }
    let do_producers_help = match resource {
        // Their requests share flushes.
        Resource::DiskFlushes => true,
        // One shard reads all requests of a connection.
        Resource::Shard => has_spare_shards(report),
        _ => false,
    };
    more_producers(report)
        .filter(|_| do_producers_help)
        .map(str::to_owned)
}

fn percent(share: f64) -> String {
    format!("{:.0} %", 100.0 * share)
}

fn has_reached_rate(report: &ProduceReport) -> bool {
    report.settings.rate.is_some() && report.shortfall_warning().is_none()
}

/// Says how to add producers, unless the run has already found that more do not help.
fn more_producers(report: &ProduceReport) -> Option<&'static str> {
    let advice = if report.workload.is_some() {
        "raise producersPerTopic in the workload file"
    } else if report.shape.is_some() {
        "lower --scale, or raise `producers` in the shape file"
    } else if report.settings.rate.is_some() {
        "raise --producers, or lower --rate"
    } else {
        "--find-producers, which adds producers until the rate stops rising"
    };
    (!report.is_searched).then_some(advice)
}

fn more_client_cores(report: &ProduceReport) -> &'static str {
    if report.is_external && !report.shares_cores {
        "add load machines with --agents"
    } else {
        "run bench on another machine than the broker, with -b and --find-producers"
    }
}

/// A run that clearly beats appends has written to used blocks, so their rate is its limit.
fn disk_share(report: &ProduceReport) -> Option<f64> {
    let of_appends = report.share_of_appends?;
    let has_beaten_appends = of_appends * SATURATED_SHARE > 1.0;
    Some(
        report
            .share_of_overwrites
            .filter(|_| has_beaten_appends)
            .unwrap_or(of_appends),
    )
}

fn share_of(cores: f64, count: usize) -> Option<f64> {
    (count > 0).then(|| cores / count as f64)
}

fn agent_shares(report: &ProduceReport) -> impl Iterator<Item = (&str, f64)> {
    let agents = report.agents.iter();
    agents.filter_map(|it| Some((it.address.as_str(), share_of(it.busy_cores, it.cpu_count)?)))
}

/// Returns `None` unless the clients have cores of their own on this machine.
fn own_cores_share(report: &ProduceReport) -> Option<f64> {
    let has_own_machine = report.is_external && !report.shares_cores && report.agents.is_empty();
    let count = if has_own_machine {
        report.sizing.cpu_count
    } else {
        report.sizing.client_cpus.len()
    };
    share_of(report.cpu.client_cores, count)
}

fn shared_cores_share(report: &ProduceReport) -> Option<f64> {
    let cpu = &report.cpu;
    let total = cpu.client_cores + cpu.broker_cores.unwrap_or(0.0);
    // Time that the host gave to other guests was not available.
    let total = total / (1.0 - cpu.steal_percent / 100.0).max(0.5);
    share_of(total, report.sizing.cpu_count).filter(|_| report.shares_cores)
}

/// Returns whether a broker has more shards than connections from producers.
fn has_spare_shards(report: &ProduceReport) -> bool {
    let shard_counts = report.nodes.iter().map(|it| it.shard_count);
    shard_counts
        .max()
        .unwrap_or(report.sizing.broker_cpus.len())
        > report.settings.producers
}

#[cfg(test)]
mod tests;
