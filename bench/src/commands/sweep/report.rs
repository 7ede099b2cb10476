//! The result of a sweep, as text and as JSON.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};
use std::time::SystemTime;

use ringlog_node_cli::units::{duration, number, plural, thousands};

use super::search::End;
use super::sizing::Shortage;
use crate::environment::host::HostFacts;
use crate::measurement::latency_log::LatencySummary;
use crate::measurement::rate::RateReport;
use crate::options::AckClass;
use crate::output::report::sections::date_text;
use crate::output::report::{
    ACHIEVED_SHARE_MIN, ProduceReport, ProduceSettings, explanation_lines, host_lines, line,
    mode_text, topic_lines, warning_lines, wrapped_lines,
};
use crate::output::validity;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// One combination of the swept options.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub(super) struct Workload {
    pub(super) partitions: u32,
    pub(super) record_size: usize,
    pub(super) producers: usize,
    /// Set only with `--rate`.
    #[serde(skip)]
    pub(super) class: Option<AckClass>,
}

impl Workload {
    /// Returns the totals of a replayed shape, and its mean record size.
    pub(super) fn of_replay(run: &ProduceReport) -> Workload {
        let partitions = run.settings.shape.iter().flat_map(|it| &it.partitions);
        Workload {
            partitions: partitions.sum::<usize>() as u32,
            record_size: run.settings.record_size,
            producers: run.settings.producers,
            class: None,
        }
    }
}

impl Display for Workload {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (partitions, size, producers) = (self.partitions, self.record_size, self.producers);
        let (a, b) = (plural(partitions == 1), plural(producers == 1));
        if let Some(class) = self.class {
            write!(f, "{}, ", class.name())?;
        }
        write!(
            f,
            "{partitions} partition{a}, {size} B, {producers} producer{b}"
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verdict {
    Passed,
    RateNotAchieved,
    OverBound,
}

impl Verdict {
    fn of(is_achieved: bool, p99_us: f64, bound_us: f64) -> Verdict {
        if !is_achieved {
            Verdict::RateNotAchieved
        } else if p99_us > bound_us {
            Verdict::OverBound
        } else {
            Verdict::Passed
        }
    }

    pub(super) fn text(self) -> &'static str {
        match self {
            Verdict::Passed => "passed",
            Verdict::RateNotAchieved => "rate not achieved",
            Verdict::OverBound => "over the bound",
        }
    }
}

/// One run at a fixed rate, or at one scale of a shape.
#[derive(Clone, Copy, Debug, serde::Serialize)]
pub(super) struct Step {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) scale: Option<f64>,
    pub(super) offered_per_s: u64,
    /// With consumers and without a shape, the lower of the two sides' rates.
    pub(super) records_per_s: f64,
    pub(super) mb_per_s: f64,
    /// Record latency or, with consumers, end-to-end latency. For a shape, the higher one.
    pub(super) latency_us: LatencySummary,
    pub(super) verdict: Verdict,
}

impl Step {
    pub(super) fn new(offered_per_s: u64, run: &ProduceReport, bound_us: f64) -> Step {
        let mut records_per_s = run.rate.records_per_s;
        let mut mb_per_s = run.rate.mb_per_s;
        let mut latency_us = run.record_us;
        if let Some(read) = &run.end_to_end {
            latency_us = read.end_to_end_us;
            // Every group reads every record.
            let group_count = read.groups.max(1) as f64;
            records_per_s = records_per_s.min(read.consumed.records_per_s / group_count);
            mb_per_s = mb_per_s.min(read.consumed.mb_per_s / group_count);
        }
        let is_achieved = records_per_s >= ACHIEVED_SHARE_MIN * offered_per_s as f64;
        Step {
            scale: None,
            offered_per_s,
            records_per_s,
            mb_per_s,
            latency_us,
            verdict: Verdict::of(is_achieved, latency_us.p99, bound_us),
        }
    }

    /// Judges a replay by its lag, because a shape's topics can have any number of groups.
    pub(super) fn of_replay(run: &ProduceReport, bound_us: f64) -> Step {
        // A topic without a group has no end-to-end latency, and must meet the bound too.
        let read_us = run.end_to_end.as_ref().map(|it| it.end_to_end_us);
        let latency_us =
            (read_us.filter(|it| it.p99 >= run.record_us.p99)).unwrap_or(run.record_us);
        let is_achieved = latency_us.count > 0
            && run.shortfall_warning().is_none()
            && validity::slow_consumers(run).is_none();
        Step {
            scale: run.settings.shape.as_ref().map(|it| it.scale),
            offered_per_s: run.settings.rate.unwrap_or(0),
            records_per_s: run.rate.records_per_s,
            mb_per_s: run.rate.mb_per_s,
            latency_us,
            verdict: Verdict::of(is_achieved, latency_us.p99, bound_us),
        }
    }

    /// Returns the start of a text about this step, which is empty without a shape.
    pub(super) fn scale_prefix(&self) -> String {
        (self.scale).map_or_else(String::new, |it| format!("scale {}, ", number(it)))
    }
}

impl Display for Step {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (offered, achieved) = (thousands(self.offered_per_s), number(self.records_per_s));
        let (p99, verdict) = (duration(self.latency_us.p99), self.verdict.text());
        let scale = self.scale_prefix();
        write!(
            f,
            "{scale}{offered} records/s: achieved {achieved}, p99 {p99}, {verdict}"
        )
    }
}

/// The search of one workload.
#[derive(Debug, serde::Serialize)]
pub(super) struct WorkloadResult {
    #[serde(flatten)]
    pub(super) workload: Workload,
    /// The highest step that passed.
    pub(super) highest: Option<Step>,
    pub(super) ended_by: End,
    /// `None` with `--rate`, `--max-rate` or `--shape`.
    pub(super) full_speed: Option<RateReport>,
    /// In the order in which they ran.
    pub(super) steps: Vec<Step>,
    /// The whole report of `highest` or, if no step passed, of the last one.
    pub(super) run: Option<ProduceReport>,
    /// One for each step that failed, and for each later run that looked for a resource.
    #[serde(skip)]
    pub(super) shortages: Vec<Shortage>,
}

impl WorkloadResult {
    pub(super) fn new(workload: Workload) -> WorkloadResult {
        WorkloadResult {
            workload,
            highest: None,
            ended_by: End::Failed,
            full_speed: None,
            steps: Vec::new(),
            run: None,
            shortages: Vec::new(),
        }
    }

    /// Adds a step. The search tries only rates above the highest one that has passed.
    pub(super) fn add(&mut self, step: Step, run: ProduceReport) {
        self.steps.push(step);
        let has_passed = step.verdict == Verdict::Passed;
        if !has_passed {
            self.shortages.push(Shortage::of(&step, &run));
        }
        if has_passed || self.highest.is_none() {
            self.run = Some(run);
            self.highest = has_passed.then_some(step);
        }
    }

    /// Says what keeps the rate from being higher.
    fn limit_text(&self) -> &'static str {
        let last_failed = self.steps.iter().rfind(|it| it.verdict != Verdict::Passed);
        match (self.ended_by, last_failed.map(|step| step.verdict)) {
            (End::Converged | End::MinRate, Some(Verdict::OverBound)) => "latency",
            (End::Converged | End::MinRate, _) => "throughput",
            (End::MaxRate, _) if self.steps.iter().any(|it| it.scale.is_some()) => "--max-scale",
            (end, _) => end.text(),
        }
    }

    /// Returns the result of a sweep of a shape as a sentence, and `None` for any other sweep.
    pub(super) fn scale_text(&self) -> Option<String> {
        let (run, last_scale) = (self.run.as_ref()?, self.steps.last()?.scale?);
        let subject = if run.is_external { "cluster" } else { "host" };
        let peak = format!("times your peak ({})", run.shape_part()?);
        let Some(scale) = self.highest.and_then(|it| it.scale) else {
            let scale = number(last_scale);
            return Some(format!("this {subject} does not carry {scale} {peak}"));
        };
        let bound = if self.ended_by == End::Converged {
            ""
        } else {
            "at least "
        };
        let scale = number(scale);
        Some(format!("this {subject} carries {bound}{scale} {peak}"))
    }

    /// Returns the cells below [`COLUMNS`].
    pub(super) fn cells(&self) -> [String; 9] {
        let of_highest = |text: fn(Step) -> String| self.highest.map_or("-".to_owned(), text);
        let full_speed = self.full_speed.as_ref();
        [
            self.workload.partitions.to_string(),
            self.workload.record_size.to_string(),
            self.workload.producers.to_string(),
            of_highest(|step| thousands(step.offered_per_s)),
            of_highest(|step| number(step.mb_per_s)),
            of_highest(|step| duration(step.latency_us.p50)),
            of_highest(|step| duration(step.latency_us.p99)),
            full_speed.map_or("-".to_owned(), |rate| number(rate.mb_per_s)),
            self.limit_text().to_owned(),
        ]
    }
}

pub(super) const COLUMNS: [&str; 9] = [
    "partitions",
    "bytes",
    "producers",
    "records/s",
    "MB/s",
    "p50",
    "p99",
    "full MB/s",
    "limited by",
];

/// `bench sweep`.
#[derive(Debug, Default, serde::Serialize)]
pub(super) struct SweepReport {
    pub(super) invalid: Vec<String>,
    /// When the sweep began.
    pub(super) date: String,
    pub(super) bench_version: &'static str,
    /// `None` unless the brokers are Ringlog's, and were started or returned metrics.
    pub(super) broker_version: Option<String>,
    pub(super) broker: String,
    pub(super) mode: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) replication_factor: Option<u16>,
    pub(super) p99_bound_us: f64,
    /// `record` or `end_to_end`: a key of a run's `percentile_curves`.
    pub(super) bounded_latency: &'static str,
    pub(super) step_s: f64,
    /// Of each group.
    pub(super) consumers: Option<usize>,
    pub(super) groups: Option<usize>,
    pub(super) results: Vec<WorkloadResult>,
    pub(super) host: HostFacts,
    pub(super) warnings: Vec<String>,
    /// Of any run; the swept ones differ between runs.
    #[serde(skip)]
    pub(super) settings: ProduceSettings,
    /// Set with `--rate`, which reports clients that starve the broker as the limit.
    #[serde(skip)]
    pub(super) is_sizing: bool,
}

/// Returns the ways in which the host has disturbed a run.
pub(super) fn disturbances(run: &ProduceReport) -> Vec<String> {
    let others = validity::other_programs(&run.cpu, run.rate.elapsed_s);
    Vec::from_iter(
        validity::steal(run.cpu.steal_percent)
            .into_iter()
            .chain(others),
    )
}

fn broker_version(run: &ProduceReport) -> Option<String> {
    let mut versions = BTreeSet::from_iter(run.nodes.iter().filter_map(|it| it.version.as_deref()));
    versions.extend((!run.is_external).then_some(VERSION));
    let text = Vec::from_iter(versions).join(", ");
    (!text.is_empty()).then(|| format!("Ringlog {text}"))
}

impl SweepReport {
    pub(super) fn new(p99_bound_us: f64, step_s: f64) -> SweepReport {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        SweepReport {
            date: date_text(now.as_secs()),
            bench_version: VERSION,
            p99_bound_us,
            step_s,
            ..SweepReport::default()
        }
    }

    /// Takes from a run what applies to the whole sweep.
    pub(super) fn describe(&mut self, run: &ProduceReport) {
        (self.broker, self.mode) = (run.broker.clone(), run.mode);
        self.broker_version = broker_version(run);
        self.replication_factor = run.replication_factor;
        let read = run.end_to_end.as_ref();
        self.bounded_latency = read.map_or("record", |_| "end_to_end");
        self.consumers = read.map(|it| it.consumers);
        self.groups = read.map(|it| it.groups);
        (self.host, self.settings) = (run.host.clone(), run.settings.clone());
        // A step that misses its rate is a result here, not a reason to warn.
        let warnings = run.warnings.iter().filter(|it| !run.invalid.contains(it));
        // The run at full speed only chooses the first step.
        let starved = run.settings.rate.and(validity::starved_broker(run));
        let mut invalid = disturbances(run);
        invalid.extend(starved.filter(|_| !self.is_sizing));
        let cut = run.ended_by.as_ref();
        let cut = cut.map(|reason| format!("some runs were shortened by {reason}"));
        for warning in warnings.cloned().chain(cut).chain(invalid.clone()) {
            // The default of --max-bytes follows the free space, so its digits vary.
            let words = |text: &str| text.replace(|it: char| it.is_ascii_digit(), "");
            if !self.warnings.iter().any(|it| words(it) == words(&warning)) {
                if invalid.contains(&warning) {
                    self.invalid.push(warning.clone());
                }
                self.warnings.push(warning);
            }
        }
    }

    pub(super) fn has_steps(&self) -> bool {
        self.results.iter().any(|it| !it.steps.is_empty())
    }

    pub(super) fn broker_version_text(&self) -> &str {
        self.broker_version.as_deref().unwrap_or("unknown version")
    }

    pub(super) fn bound_text(&self) -> String {
        let latency = self.bounded_latency.replace('_', "-");
        format!(
            "p99 {latency} latency of at most {}",
            duration(self.p99_bound_us)
        )
    }

    /// Returns what the replay of a shape assumed.
    pub(super) fn assumptions(&self) -> &[String] {
        let shape = self.featured().and_then(|(_, run)| run.shape.as_ref());
        shape.map_or(&[], |it| &it.assumed)
    }

    /// Returns the workload with the most MB/s under the bound or, if none passed, any with a run.
    pub(super) fn featured(&self) -> Option<(&WorkloadResult, &ProduceReport)> {
        let mb_per_s = |it: &WorkloadResult| it.highest.map_or(0.0, |step| step.mb_per_s);
        let results = self
            .results
            .iter()
            .filter_map(|it| Some((it, it.run.as_ref()?)));
        results.max_by(|a, b| mb_per_s(a.0).total_cmp(&mb_per_s(b.0)))
    }
}

/// Names a run by its workload and rate.
pub(super) fn run_text(result: &WorkloadResult, run: &ProduceReport) -> String {
    let rate = thousands(run.settings.rate.unwrap_or(0));
    format!("{} at {rate} records/s", result.workload)
}

impl Display for SweepReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        warning_lines(f, &self.invalid, &self.warnings)?;
        for text in self.results.iter().filter_map(WorkloadResult::scale_text) {
            wrapped_lines(f, "result", &text)?;
        }
        line(f, "broker", &self.broker)?;
        topic_lines(f, self.replication_factor, &self.settings.topic_config)?;
        let (acks, linger_ms) = (&self.settings.acks, self.settings.linger_ms);
        let mode = mode_text(self.mode);
        if self.settings.shape.is_some() {
            line(f, "load", mode)?;
        } else {
            let load = format_args!("{mode}, acks={acks}, linger.ms={linger_ms}");
            line(f, "load", load)?;
        }
        for text in self.assumptions() {
            wrapped_lines(f, "assumed", text)?;
        }
        let (bound, seconds) = (self.bound_text(), self.step_s);
        line(
            f,
            "bound",
            format_args!("{bound}, in steps of {seconds} s\n"),
        )?;
        let rows = self.results.iter().map(WorkloadResult::cells);
        for [numbers @ .., limit] in [COLUMNS.map(str::to_owned)].into_iter().chain(rows) {
            numbers
                .iter()
                .try_for_each(|cell| write!(f, "{cell:>10} "))?;
            writeln!(f, " {limit}")?;
        }
        writeln!(f)?;
        if let Some((result, run)) = self.featured() {
            line(f, "details of", run_text(result, run))?;
            explanation_lines(f, &run.explanation, &run.broker_profiles)?;
        }
        host_lines(f, &self.host)
    }
}
