//! The reports of single runs, as text and as JSON. `pages` has their HTML form.

mod pages;
mod produce;
pub(crate) mod sections;
pub(crate) mod shape;
pub(crate) mod trial;

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter, Write as _};

use anyhow::Result;
use ringlog_broker::profile::{Gauges, Limit};
use ringlog_node_cli::escape_control;
use ringlog_node_cli::units::{compact, duration, plural, thousands};

use self::shape::{ShapeReport, ShapeSettings};
use self::trial::Trial;
use crate::agents::AgentReport;
use crate::base::console;
use crate::environment::contention::Contention;
use crate::environment::host::{CpuTimes, HostFacts};
use crate::limits::raw::RawReport;
use crate::load::backlog::Backlog;
use crate::load::busiest::Busiest;
use crate::load::end_to_end::EndToEndReport;
use crate::load::retention::Fill;
use crate::load::sizing::Sizing;
use crate::load::transactions::TransactionReport;
use crate::measurement::counts::CountReport;
use crate::measurement::disk_bytes::DiskReport;
use crate::measurement::fetch_paths::FetchPathBytes;
use crate::measurement::latencies::Latencies;
use crate::measurement::latency_log::LatencySummary;
use crate::measurement::nodes::NodeReport;
use crate::measurement::profiler::BrokerProfile;
use crate::measurement::rate::RateReport;
use crate::measurement::stages::{MeanRequest, StageReport};
use crate::measurement::timeline::{SlowestTenth, TimelinePoint};
use crate::options::workload::WorkloadFile;
use crate::output::baseline::Change;
use crate::output::explanation::Explanation;
use crate::records::checker::Faults;

/// A fixed rate counts as achieved from this share of it.
pub(crate) const ACHIEVED_SHARE_MIN: f64 = 0.98;

/// CPU time of each side.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct CpuReport {
    /// Milliseconds, user and system, for 10^6 bytes of record values.
    pub(crate) broker_ms_per_mb: Option<f64>,
    pub(crate) broker_cores: Option<f64>,
    /// The part of `broker_cores` in which shards polled for work. Known from a profile.
    pub(crate) broker_polling_cores: Option<f64>,
    pub(crate) client_ms_per_mb: f64,
    pub(crate) client_cores: f64,
    /// Share of the machine's time that its host gave to others.
    pub(crate) steal_percent: f64,
    /// `None` with agents, or if the CPU time of a broker on this machine is unknown.
    pub(crate) contention: Option<Contention>,
}

impl CpuReport {
    pub(crate) fn new(cpu: CpuTimes, bytes: u64, elapsed_s: f64, steal_percent: f64) -> CpuReport {
        let per_mb = |seconds: f64| 1e3 * seconds / (bytes.max(1) as f64 / 1e6);
        let cores = |seconds: f64| seconds / elapsed_s.max(1e-9);
        CpuReport {
            broker_ms_per_mb: cpu.broker.map(per_mb),
            broker_cores: cpu.broker.map(cores),
            broker_polling_cores: None,
            client_ms_per_mb: per_mb(cpu.client),
            client_cores: cores(cpu.client),
            steal_percent,
            contention: None,
        }
    }

    pub(crate) fn with_contention(self, contention: Option<Contention>) -> CpuReport {
        CpuReport { contention, ..self }
    }

    pub(crate) fn with_polling(mut self, shard_shares: &[f64]) -> CpuReport {
        self.broker_polling_cores = shard_shares.iter().copied().reduce(|sum, it| sum + it);
        self
    }

    /// Returns the text that follows the broker's CPU time, if it has polled.
    fn polling_text(&self) -> String {
        let cores = self.broker_polling_cores.filter(|it| *it > 0.0);
        cores.map_or_else(String::new, |it| format!(" with {it:.2} cores of polling"))
    }
}

/// `bench produce` and `bench e2e`.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct ProduceReport {
    pub(crate) invalid: Vec<String>,
    pub(crate) broker: String,
    /// `mode` in its original form: P, K, or the broker's default.
    pub(crate) class: String,
    /// `power-safe` or `kill-safe`; `None` if the topic's settings do not show it.
    pub(crate) mode: Option<&'static str>,
    pub(crate) settings: ProduceSettings,
    pub(crate) sizing: Sizing,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) agents: Vec<AgentReport>,
    /// The brokers in other processes whose metrics could be read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) nodes: Vec<NodeReport>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) producer_trials: Vec<Trial>,
    /// Set with `--find-producers`.
    #[serde(skip)]
    pub(crate) is_searched: bool,
    /// Set with `--details`.
    #[serde(skip)]
    pub(crate) is_detailed: bool,
    #[serde(skip)]
    pub(crate) mean_request: MeanRequest,
    #[serde(skip)]
    pub(crate) gauges: Gauges,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) backlog: Option<Backlog>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) workload: Option<WorkloadFile>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) shape: Option<ShapeReport>,
    /// `None` for the embedded broker. With `--brokers`, the shares of the limits count every copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) replication_factor: Option<u16>,
    #[serde(skip)]
    pub(crate) is_external: bool,
    /// Whether the clients may run on the cores of the broker.
    #[serde(skip)]
    pub(crate) shares_cores: bool,
    pub(crate) rate: RateReport,
    pub(crate) slowest_tenth: Option<SlowestTenth>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) steady: Option<Fill>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) counts: Option<CountReport>,
    /// From sending a batch to its acknowledgement, by batch, us.
    pub(crate) batch_us: LatencySummary,
    /// To the acknowledgement, by record, us: from when it was due at a fixed rate, otherwise from
    /// when its batch was opened in the client.
    pub(crate) record_us: LatencySummary,
    pub(crate) records_per_batch: f64,
    /// The bytes of the values divided by those of the batches as sent. `None` without a codec.
    pub(crate) compression_ratio: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) transactions: Option<TransactionReport>,
    /// Where the embedded broker's time for Produce requests went, warm-up included.
    pub(crate) broker_stages: Vec<StageReport>,
    pub(crate) cpu: CpuReport,
    pub(crate) busiest_threads: Busiest,
    pub(crate) limited_by: Limit,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) baseline: Vec<Change>,
    /// Folded, for `--flame`.
    #[serde(skip)]
    pub(crate) stacks: String,
    /// Set with `--disk-bytes`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) disk: Option<DiskReport>,
    pub(crate) raw: RawReport,
    /// The rate divided by the disk's rate for appends in the same mode.
    pub(crate) share_of_appends: Option<f64>,
    /// The rate divided by the disk's rate for overwrites in the same mode.
    pub(crate) share_of_overwrites: Option<f64>,
    /// The rate divided by the disk's rate for unflushed overwrites.
    pub(crate) share_of_disk: Option<f64>,
    /// The rate divided by the lower of the overwrite rate and the loopback rate.
    pub(crate) share_of_limit: Option<f64>,
    pub(crate) host: HostFacts,
    /// Why the run ended before its time.
    pub(crate) ended_by: Option<String>,
    pub(crate) verified: Option<ConsumeReport>,
    /// Where the data was left.
    pub(crate) kept: Option<String>,
    pub(crate) warnings: Vec<String>,
    #[serde(flatten)]
    pub(crate) end_to_end: Option<EndToEndReport>,
    pub(crate) explanation: Explanation,
    pub(crate) broker_profiles: Vec<BrokerProfile>,
    /// Acknowledged records.
    pub(crate) timeline: Vec<TimelinePoint>,
    #[serde(flatten)]
    pub(crate) latencies: Latencies,
}

#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct ProduceSettings {
    pub(crate) acks: String,
    /// Set if there are several. `partitions` then counts those of each.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) topics: Option<usize>,
    pub(crate) partitions: usize,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) topic_config: BTreeMap<String, String>,
    /// The contents of the values, unless they are the default letters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) payload: Option<String>,
    pub(crate) record_size: usize,
    pub(crate) batch_size: usize,
    pub(crate) linger_ms: u64,
    pub(crate) compression: &'static str,
    pub(crate) producers: usize,
    pub(crate) in_flight: usize,
    pub(crate) idempotent: bool,
    pub(crate) rate: Option<u64>,
    pub(crate) keys: Option<u32>,
    pub(crate) spread: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) ignores_keys: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) transaction_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) transaction_records: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) backlog_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) idle_partitions: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) broker_rtt_ms: Option<u64>,
    /// With it, `partitions` and `batch_size` are the largest, and `record_size` and `rate` means.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) shape: Option<ShapeSettings>,
    pub(crate) warmup_s: f64,
}

/// `bench consume`, and `bench produce --verify`.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct ConsumeReport {
    pub(crate) invalid: Vec<String>,
    pub(crate) broker: String,
    pub(crate) topic: String,
    /// Read from a broker that was restarted before.
    pub(crate) is_cold: bool,
    /// Records and CRCs were looked at.
    pub(crate) is_checked: bool,
    pub(crate) rate: RateReport,
    pub(crate) cpu: CpuReport,
    /// `None` for an external broker.
    pub(crate) fetch_path_bytes: Option<FetchPathBytes>,
    pub(crate) faults: Faults,
    pub(crate) loopback_mb_per_s: Option<f64>,
    /// `None` in the report of a writing run, which has them.
    pub(crate) host: Option<HostFacts>,
    pub(crate) warnings: Vec<String>,
    pub(crate) consumers: usize,
    pub(crate) group: Option<String>,
    /// Whether `group` is a share group. The rate then counts confirmed acceptances.
    pub(crate) is_queue: bool,
    /// The embedded broker's Fetch requests, by stage.
    pub(crate) broker_stages: Vec<StageReport>,
    pub(crate) broker_profiles: Vec<BrokerProfile>,
    pub(crate) timeline: Vec<TimelinePoint>,
    /// `[percentile, microseconds]` of the embedded broker's Fetch requests.
    pub(crate) fetch_percentile_curve: Vec<[f64; 2]>,
}

/// `bench latency`. All in us.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct LatencyReport {
    pub(crate) invalid: Vec<String>,
    pub(crate) broker: String,
    pub(crate) class: String,
    pub(crate) mode: Option<&'static str>,
    pub(crate) acks: String,
    pub(crate) record_size: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) replication_factor: Option<u16>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) topic_config: BTreeMap<String, String>,
    /// From handing over a record to its acknowledgement.
    pub(crate) acknowledged_us: LatencySummary,
    /// From handing over a record to reading it, behind its acknowledgement.
    pub(crate) consumed_us: LatencySummary,
    /// A round trip of the same client to a thread that only echoes.
    pub(crate) echo_us: Option<LatencySummary>,
    /// 4 KiB to already-written blocks, and with a flush.
    pub(crate) write_us: Option<LatencySummary>,
    pub(crate) write_flush_us: Option<LatencySummary>,
    pub(crate) steal_percent: f64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) baseline: Vec<Change>,
    pub(crate) host: HostFacts,
    pub(crate) warnings: Vec<String>,
    pub(crate) explanation: Explanation,
    pub(crate) broker_profiles: Vec<BrokerProfile>,
    pub(crate) timeline: Vec<TimelinePoint>,
    #[serde(flatten)]
    pub(crate) latencies: Latencies,
}

/// Prints a report.
pub(crate) fn print<R: Display + serde::Serialize>(report: &R, as_json: bool) -> Result<()> {
    let text = if as_json {
        serde_json::to_string_pretty(report)?
    } else {
        report.to_string()
    };
    console::print(&(text + "\n"))
}

/// One line: a name and what is said of it.
pub(crate) fn line(f: &mut Formatter<'_>, name: &str, text: impl Display) -> fmt::Result {
    writeln!(f, "{name:<14}{text}")
}

/// As [`line()`], for prose: wraps it near 100 columns and escapes control characters.
pub(crate) fn wrapped_lines(f: &mut Formatter<'_>, mut name: &str, text: &str) -> fmt::Result {
    let mut row = String::new();
    for word in escape_control(text).split(' ') {
        if !row.is_empty() && row.len() + word.len() > 86 && !word.starts_with('%') {
            line(f, std::mem::take(&mut name), row.trim_end())?;
            row.clear();
        }
        write!(row, "{word} ")?;
    }
    line(f, name, row.trim_end())
}

/// Prints several texts under one name.
fn list_lines(f: &mut Formatter<'_>, mut name: &str, texts: &[String]) -> fmt::Result {
    texts
        .iter()
        .try_for_each(|text| wrapped_lines(f, std::mem::take(&mut name), text))
}

/// Prints the explanation, then what the slowest requests of each broker have in common.
pub(crate) fn explanation_lines(
    f: &mut Formatter<'_>,
    explanation: &Explanation,
    profiles: &[BrokerProfile],
) -> fmt::Result {
    list_lines(f, "cause", &explanation.answer())?;
    if !explanation.text.is_empty() {
        wrapped_lines(f, "p99.9", &explanation.text)?;
    }
    for profile in profiles {
        wrapped_lines(
            f,
            &format!("node {}", profile.node_id),
            &profile.tail_text(),
        )?;
        if let Some(request) = profile.slowest.first() {
            let (total, text) = (duration(request.latency_us() as f64), &request.explanation);
            wrapped_lines(f, "", &format!("The slowest took {total}: {text}"))?;
        }
    }
    writeln!(f)
}

/// Names a durability mode, or says that it is not known.
pub(crate) fn mode_text(mode: Option<&'static str>) -> &'static str {
    mode.unwrap_or("unknown durability")
}

/// Prints why a run is invalid, and then its other warnings.
pub(crate) fn warning_lines(
    f: &mut Formatter<'_>,
    invalid: &[String],
    warnings: &[String],
) -> fmt::Result {
    invalid
        .iter()
        .try_for_each(|text| line(f, "INVALID", text))?;
    let mut others = warnings.iter().filter(|it| !invalid.contains(it));
    others.try_for_each(|text| line(f, "WARNING", text))
}

pub(crate) fn topic_lines(
    f: &mut Formatter<'_>,
    replication_factor: Option<u16>,
    configs: &BTreeMap<String, String>,
) -> fmt::Result {
    let fact = sections::topic_fact(replication_factor, configs);
    fact.map_or(Ok(()), |(_, text)| wrapped_lines(f, "topic config", &text))
}

fn loopback_line(f: &mut Formatter<'_>, limit: Option<f64>, mb_per_s: f64) -> fmt::Result {
    let Some(limit) = limit else {
        return Ok(());
    };
    let percent = 100.0 * mb_per_s / limit.max(1e-9);
    line(
        f,
        "loopback",
        format_args!("{limit:.0} MB/s over TCP; this run reached {percent:.0} %"),
    )
}

impl ProduceSettings {
    fn partitions_text(&self) -> String {
        let topics = self.topics.map(|count| format!("{count} topics of "));
        let idle = self
            .idle_partitions
            .map(|count| format!(" beside {count} idle ones"));
        if let Some(shape) = &self.shape {
            return shape.partitions_text() + &idle.unwrap_or_default();
        }
        format!(
            "{}{} partitions{}",
            topics.unwrap_or_default(),
            self.partitions,
            idle.unwrap_or_default()
        )
    }
}

impl Display for ProduceSettings {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if self.shape.is_some() {
            return write!(f, "{}", self.producers);
        }
        write!(f, "{}, acks={}", self.producers, self.acks)?;
        if self.idempotent {
            f.write_str(", idempotent")?;
        }
        let (batch_size, linger_ms, in_flight) = (self.batch_size, self.linger_ms, self.in_flight);
        write!(
            f,
            ", batch.size={batch_size}, linger.ms={linger_ms}, {in_flight} requests in flight"
        )?;
        if self.compression != "none" {
            write!(f, ", {}", self.compression)?;
        }
        if let Some(keys) = self.keys {
            write!(f, ", {keys} keys")?;
        }
        if self.ignores_keys {
            f.write_str(" that do not select the partition")?;
        }
        if self.spread {
            f.write_str(", round-robin per record")?;
        }
        if let Some(ms) = self.transaction_ms {
            write!(f, ", a commit every {ms} ms")?;
        }
        if let Some(count) = self.transaction_records {
            write!(f, ", a commit every {count} records")?;
        }
        if let Some(rate) = self.rate {
            write!(f, ", {} records/s", thousands(rate))?;
        }
        Ok(())
    }
}

impl Display for TransactionReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (count, records) = (thousands(self.count), self.records_per_transaction);
        write!(
            f,
            "{:.1}/s ({count}, with {records:.1} records on average",
            self.per_s
        )?;
        if let Some(version) = self.protocol_version {
            write!(f, "; protocol {version}")?;
        }
        f.write_str(")")
    }
}

impl RateReport {
    fn records_line(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (records, per_second) = (
            thousands(self.records),
            thousands(self.records_per_s as u64),
        );
        line(
            f,
            "records",
            format_args!("{per_second}/s ({records} in {:.2} s)", self.elapsed_s),
        )
    }

    /// Prints both rates on one line.
    fn brief_line(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let per_second = compact(self.records_per_s);
        let mut text = format!("{:.1} MB/s, {per_second} records/s", self.mb_per_s);
        if let Some([least, _, largest]) = self.mb_per_s_of_seconds {
            write!(text, " (each second: {least:.0} to {largest:.0} MB/s)")?;
        }
        line(f, "throughput", text)
    }

    fn throughput_line(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut text = format!("{:.1} MB/s", self.mb_per_s);
        if let Some([least, median, largest]) = self.mb_per_s_of_seconds {
            write!(
                text,
                " (per second: min {least:.0}, median {median:.0}, max {largest:.0})"
            )?;
        }
        line(f, "throughput", text)
    }
}

impl Display for CpuReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.broker_ms_per_mb.zip(self.broker_cores) {
            Some((cost, cores)) => write!(f, "broker {cost:.2} ms/MB ({cores:.2} cores)")?,
            None => f.write_str("broker unknown (see --broker-pid)")?,
        }
        write!(f, "{}, ", self.polling_text())?;
        let (cost, cores) = (self.client_ms_per_mb, self.client_cores);
        write!(
            f,
            "client {cost:.2} ms/MB ({cores:.2} cores), {:.1} % steal time",
            self.steal_percent
        )
    }
}

impl Display for ConsumeReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        warning_lines(f, &self.invalid, &self.warnings)?;
        line(f, "broker", &self.broker)?;
        let state = if self.is_cold { ", cold" } else { "" };
        line(f, "topic", format_args!("{}{state}", self.topic))?;
        self.rate.records_line(f)?;
        self.rate.throughput_line(f)?;
        line(f, "CPU", self.cpu)?;
        if let Some(bytes) = self.fetch_path_bytes {
            line(f, "served from", bytes)?;
        }
        loopback_line(f, self.loopback_mb_per_s, self.rate.mb_per_s)?;
        self.verdict_line(f)?;
        self.host.iter().try_for_each(|host| host_lines(f, host))
    }
}

impl ConsumeReport {
    fn verdict_text(&self) -> String {
        let count = thousands(self.rate.records);
        let text = match (self.faults.count(), self.is_checked) {
            (0, true) if self.is_queue => {
                format!("{count} accepted records: none lost, duplicated or corrupt")
            }
            (0, true) => format!("{count} records: none lost, duplicated, reordered or corrupt"),
            (0, false) => "the record count only".to_owned(),
            _ => return self.faults.to_string(),
        };
        match self.faults.removed {
            0 => text,
            count => format!(
                "{text}; retention or compaction had removed {}",
                thousands(count)
            ),
        }
    }

    fn verdict_line(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let name = if self.faults.count() == 0 {
            "verified"
        } else {
            "FAILED"
        };
        line(f, name, self.verdict_text())
    }
}

impl Display for RateReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let per_second = thousands(self.records_per_s as u64);
        write!(f, "{per_second} records/s, {:.1} MB/s", self.mb_per_s)
    }
}

impl Display for Faults {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let kinds = [
            (self.lost, "lost"),
            (self.doubled, "duplicated"),
            (self.reordered, "reordered"),
            (self.damaged, "corrupt"),
            (self.misplaced, "in the wrong partition"),
        ];
        let told = kinds.iter().filter(|(count, _)| *count > 0);
        let told: Vec<String> = told
            .map(|(count, kind)| format!("{} {kind}", thousands(*count)))
            .collect();
        f.write_str(&told.join(", "))?;
        for text in &self.described {
            write!(f, "\n  {text}")?;
        }
        Ok(())
    }
}

impl Display for LatencyReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        warning_lines(f, &self.invalid, &self.warnings)?;
        line(f, "broker", &self.broker)?;
        topic_lines(f, self.replication_factor, &self.topic_config)?;
        let (size, mode, acks) = (self.record_size, mode_text(self.mode), &self.acks);
        line(
            f,
            "records",
            format_args!("{size} bytes, one at a time, acks={acks}, {mode}"),
        )?;
        latency_head(f)?;
        latency_line(f, "acknowledged", &self.acknowledged_us)?;
        latency_line(f, "consumed", &self.consumed_us)?;
        let beside = [
            ("TCP echo", &self.echo_us),
            ("write", &self.write_us),
            ("write + flush", &self.write_flush_us),
        ];
        for (name, summary) in beside {
            if let Some(summary) = summary {
                latency_line(f, name, summary)?;
            }
        }
        writeln!(f)?;
        explanation_lines(f, &self.explanation, &self.broker_profiles)?;
        line(f, "steal time", format_args!("{:.1} %", self.steal_percent))?;
        host_lines(f, &self.host)?;
        change_lines(f, &self.baseline)
    }
}

fn latency_head(f: &mut Formatter<'_>) -> fmt::Result {
    write!(f, "\n{:<14}", "latency (us)")?;
    for name in ["p50", "p90", "p99", "p99.9", "p99.99", "max"] {
        write!(f, "{name:>10}")?;
    }
    writeln!(f)
}

fn latency_line(f: &mut Formatter<'_>, name: &str, of: &LatencySummary) -> fmt::Result {
    write!(f, "{name:<14}")?;
    for us in of.columns() {
        write!(
            f,
            "{:>10}",
            us.map_or("-".to_owned(), |us| format!("{us:.0}"))
        )?;
    }
    if let Some(shortage) = of.shortage() {
        write!(f, "  {} samples: {shortage}", thousands(of.count))?;
    }
    writeln!(f)
}

pub(crate) fn host_text(host: &HostFacts) -> String {
    let memory = host.memory_bytes as f64 / f64::from(1 << 30);
    let (model, cores, kernel) = (&host.cpu_model, host.core_count, &host.kernel);
    let ending = plural(cores == 1);
    format!("{cores} core{ending}, {model}, {memory:.0} GiB, Linux {kernel}")
}

pub(crate) fn host_lines(f: &mut Formatter<'_>, host: &HostFacts) -> fmt::Result {
    line(f, "host", host_text(host))?;
    host.file_system
        .iter()
        .try_for_each(|text| line(f, "", text))?;
    host.build_profile
        .iter()
        .try_for_each(|it| line(f, "bench build", it))?;
    host.io_driver
        .iter()
        .try_for_each(|it| line(f, "I/O driver", it))?;
    let mut name = "tune check";
    for finding in &host.tune_findings {
        wrapped_lines(
            f,
            std::mem::take(&mut name),
            &format!("{}: {finding}", finding.name()),
        )?;
    }
    Ok(())
}

fn change_lines(f: &mut Formatter<'_>, changes: &[Change]) -> fmt::Result {
    let mut name = "baseline";
    for change in changes {
        line(
            f,
            std::mem::take(&mut name),
            format_args!("{}: {change}", change.figure),
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
