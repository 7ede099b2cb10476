//! Names what limits the producers' throughput, and what to try next.
//!
//! A saturated resource is the limit. Without one, the producers wait for responses, and the limit
//! is what their requests wait for longest. The profiler's verdict says what a disk is busy with.

use ringlog_base::metrics::{RequestStage, Unread};
use ringlog_broker::profile::{DiskLoad, Finding};

use crate::output::report::ProduceReport;
use crate::output::validity;

/// A thread or a set of cores counts as saturated from this share of its time.
pub(super) const SATURATED_SHARE: f64 = 0.85;
/// CPU times have a resolution of 10 ms.
pub(super) const ELAPSED_S_MIN: f64 = 0.5;
/// The brokers' stages explain a batch's latency only if they make up this share of it.
const BROKER_SHARE_MIN: f64 = 0.5;

const DISK_ADVICE: &str = "use a faster disk, or give the broker several log directories";
const NETWORK_ADVICE: &str =
    "compare the rate with the network's bandwidth, or try --compression lz4";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
enum Side {
    Rate,
    Client,
    Consumers,
    Disk,
    SharedCores,
    Broker,
    Responses,
    #[default]
    Unknown,
}

#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct Bottleneck {
    side: Side,
    /// With [`Side::Responses`], if the brokers were profiled.
    waits_for: Option<&'static str>,
    /// A cause that `side` and `waits_for` cannot name. It takes precedence over them.
    cause: Option<&'static str>,
    pub(crate) text: String,
    /// The one thing to try next.
    pub(crate) advice: String,
}

impl Bottleneck {
    /// Call it once the report has its disk limit.
    pub(crate) fn of(report: &ProduceReport) -> Bottleneck {
        let mut found = of_load(report)
            .or_else(|| of_saturation(report))
            .or_else(|| of_longest_wait(report))
            .unwrap_or_else(|| unexplained(report))
            .refined(report);
        if validity::other_programs(&report.cpu, report.rate.elapsed_s).is_some() {
            found.cause = Some("other_programs");
            "other programs, which held the CPUs".clone_into(&mut found.text);
            "stop them, or run on an idle machine".clone_into(&mut found.advice);
        }
        if let Some(node) = report.nodes.iter().find(|it| it.is_lost) {
            found.advice = format!("check the log of node {}, and repeat the run", node.node_id);
        }
        found
    }

    /// Adds what the brokers' verdict knows about this limit.
    fn refined(mut self, report: &ProduceReport) -> Bottleneck {
        let Some(verdict) = &report.explanation.verdict else {
            return self;
        };
        let spread = verdict.spread.as_ref().filter(|it| it.api == "Produce");
        let usual = spread.and_then(|it| it.median.findings.first());
        let is_waiting = matches!(self.waits_for, Some("disk" | "followers"));
        if let Some(alarm) = verdict.alarm.as_ref().filter(|_| self.side == Side::Rate) {
            self.advice = as_advice(alarm);
        } else if let Some(usual) = usual.filter(|_| self.side == Side::Disk || is_waiting)
            && let Some(load) = &usual.load
        {
            let limit = match load.limit.as_deref() {
                Some(DiskLoad::BYTES) => ", at its bandwidth",
                Some(DiskLoad::OPERATIONS) => ", at its operations per second",
                _ => "",
            };
            let (title, percent) = (usual.origin.title(), load.work_percent);
            self.text += &format!("; {title} ({percent} % of its load){limit}");
            self.advice = as_advice(usual);
        }
        self
    }

    fn new(side: Side, text: &str, advice: &str) -> Bottleneck {
        Bottleneck {
            side,
            waits_for: None,
            cause: None,
            text: text.to_owned(),
            advice: advice.to_owned(),
        }
    }
}

/// Turns a finding's sentence into the form of the report's advice.
fn as_advice(finding: &Finding) -> String {
    let (first, rest) = finding.advice.split_at(1);
    first.to_lowercase() + rest.trim_end_matches('.')
}

fn percent(share: f64) -> String {
    format!("{:.0} %", 100.0 * share)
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

/// Finds a limit that follows from the load that was requested.
fn of_load(report: &ProduceReport) -> Option<Bottleneck> {
    let (side, text, advice) = if report.rate.elapsed_s < ELAPSED_S_MIN {
        let advice = "raise --seconds, --records or --max-bytes";
        (Side::Unknown, "unknown; the run was too short", advice)
    } else if validity::starved_broker(report).is_some() {
        let text = "the clients, which starved the broker";
        (Side::Client, text, more_client_cores(report))
    } else if report.settings.rate.is_none() || report.shortfall_warning().is_some() {
        return None;
    } else if validity::slow_consumers(report).is_some() {
        let advice = match report.shape {
            Some(_) => "add consumers, or lower --scale",
            None => "add consumers, or lower --rate",
        };
        (Side::Consumers, "the consumers, which fell behind", advice)
    } else {
        let advice = "`bench sweep`, which finds the highest rate within a latency bound";
        (Side::Rate, "the offered rate", advice)
    };
    Some(Bottleneck::new(side, text, advice))
}

fn of_saturation(report: &ProduceReport) -> Option<Bottleneck> {
    let (cpu, sizing, busiest) = (&report.cpu, &report.sizing, report.busiest_threads);
    let more_cores = more_client_cores(report);
    let saturated = |side: Side, share: Option<f64>, text: &str, advice: &str| {
        let text = text.replace("{}", &percent(share.filter(|it| *it >= SATURATED_SHARE)?));
        Some(Bottleneck::new(side, &text, advice))
    };
    let share_of = |cores: f64, count: usize| (count > 0).then(|| cores / count as f64);
    let agent = report.agents.iter().find_map(|it| {
        let text = format!("agent {}, whose cores were {{}} busy", it.address);
        let share = share_of(it.busy_cores, it.cpu_count);
        saturated(Side::Client, share, &text, more_cores)
    });
    let has_own_machine = report.is_external && !report.shares_cores && report.agents.is_empty();
    let own_cpu_count = if has_own_machine {
        sizing.cpu_count
    } else {
        sizing.client_cpus.len()
    };
    let client = saturated(
        Side::Client,
        share_of(cpu.client_cores, own_cpu_count),
        "the client, whose cores were {} busy",
        more_cores,
    );
    let total = cpu.client_cores + cpu.broker_cores.unwrap_or(0.0);
    // Time that the host gave to other guests was not available.
    let total = total / (1.0 - cpu.steal_percent / 100.0).max(0.5);
    let shared = saturated(
        Side::SharedCores,
        share_of(total, sizing.cpu_count).filter(|_| report.shares_cores),
        "the cores that client and broker share, which were {} busy",
        more_cores,
    );
    let on_free_cores = more_producers(report).filter(|_| shared.is_none());
    let producer = saturated(
        Side::Client,
        Some(busiest.producer_share),
        "the client: a producer was {} busy",
        on_free_cores.unwrap_or(more_cores),
    );
    let disk = saturated(
        Side::Disk,
        disk_share(report),
        "the disk, at {} of its limit",
        DISK_ADVICE,
    );
    // One shard reads all requests of a connection, so more producers can spread the work.
    let shard = saturated(
        Side::Broker,
        busiest.shard_share,
        "the broker: a shard was {} busy",
        more_producers(report)
            .filter(|_| has_spare_shards(report))
            .unwrap_or("--flame cpu.svg, which shows where the broker's CPU time goes"),
    );
    agent.or(client).or(producer).or(disk).or(shared).or(shard)
}

/// Returns whether a broker has more shards than connections from producers.
fn has_spare_shards(report: &ProduceReport) -> bool {
    let shard_counts = report.nodes.iter().map(|it| it.shard_count);
    shard_counts
        .max()
        .unwrap_or(report.sizing.broker_cpus.len())
        > report.settings.producers
}

/// What a request waits for in some of its stages.
struct Wait {
    name: &'static str,
    subject: &'static str,
    stages: Vec<&'static str>,
    advice: &'static str,
}

/// Omits the stages in which a request waits for earlier ones: `reply_queue`, and `socket` unless
/// the shards lacked the CPU time to read it.
fn waits(more_producers: Option<&'static str>, cpu_advice: Option<&'static str>) -> [Wait; 6] {
    use RequestStage::{
        Admit, Append, Decode, Enqueue, Flush, ReadFrame, Replicate, Validate, WaitHighWatermark,
        Write,
    };
    let names = |stages: &[RequestStage]| Vec::from_iter(stages.iter().map(|it| it.name()));
    // More requests in flight hide a latency, so try that before other hardware.
    let unless_hidden = |advice: &'static str| more_producers.unwrap_or(advice);
    let mut on_shards = names(&[Decode, Validate, Enqueue, Append]);
    on_shards.extend(cpu_advice.and(Some(Unread::SOCKET)));
    let profile = unless_hidden("`ringlog profile` during a run, to see what delays the shards");
    [
        Wait {
            name: "disk",
            subject: "the disk",
            stages: names(&[Write, Flush]),
            advice: unless_hidden(DISK_ADVICE),
        },
        Wait {
            name: "followers",
            subject: "the followers",
            stages: names(&[Replicate, WaitHighWatermark]),
            advice: unless_hidden("`ringlog profile -b` during a run, to find the slow follower"),
        },
        Wait {
            name: "network",
            subject: "the network",
            stages: names(&[ReadFrame, RequestStage::Send]),
            advice: unless_hidden(NETWORK_ADVICE),
        },
        Wait {
            name: "shards",
            subject: "the shards",
            stages: on_shards,
            advice: cpu_advice.unwrap_or(profile),
        },
        Wait {
            name: "memory",
            subject: "request memory",
            stages: names(&[Admit]),
            advice: "raise the broker's shard.request.memory.bytes",
        },
        Wait {
            name: "quota",
            subject: "a quota",
            stages: vec![Unread::THROTTLE],
            advice: "raise the client's quota with `ringlog quota set`",
        },
    ]
}

fn of_longest_wait(report: &ProduceReport) -> Option<Bottleneck> {
    let request = &report.mean_request;
    if request.total_us == 0.0 || report.settings.acks == "0" {
        return None;
    }
    let found = |name: &'static str, text: String, advice: &str| Bottleneck {
        waits_for: Some(name),
        ..Bottleneck::new(Side::Responses, &text, advice)
    };
    let share_of = |wait: &Wait| -> f64 { request.among(&wait.stages).map(|it| it.1).sum() };
    let all = waits(more_producers(report), request.cpu_advice);
    let longest = all
        .iter()
        .max_by(|a, b| share_of(a).total_cmp(&share_of(b)))?;
    let in_broker = request.total_us / report.batch_us.mean;
    // A paused connection also holds requests back in the client's socket.
    let pauses_reading = matches!(longest.name, "quota" | "memory");
    if in_broker < BROKER_SHARE_MIN && !pauses_reading {
        let text = format!(
            "the network or socket queues: batches spent {} of their time outside the broker",
            percent(1.0 - in_broker)
        );
        let advice = more_producers(report).unwrap_or(NETWORK_ADVICE);
        return Some(found("transport", text, advice));
    }
    let stages = Vec::from_iter(request.among(&longest.stages).map(|it| it.0));
    let mut text = format!(
        "waiting for {}: requests spent {} of their time in {}",
        longest.subject,
        percent(share_of(longest)),
        stages.join(" + ")
    );
    let queues = [Unread::SOCKET, RequestStage::ReplyQueue.name()];
    let queued: f64 = request.among(&queues).map(|it| it.1).sum();
    if queued > share_of(longest) && !stages.contains(&Unread::SOCKET) {
        text += &format!(", and {} in the connection's queues", percent(queued));
    }
    (!stages.is_empty()).then(|| found(longest.name, text, longest.advice))
}

fn unexplained(report: &ProduceReport) -> Bottleneck {
    let advice = "watch the brokers' CPUs, disks and network during a run";
    Bottleneck::new(
        Side::Responses,
        "the broker or the network; no producer was saturated",
        more_producers(report).unwrap_or(advice),
    )
}

#[cfg(test)]
mod tests;
