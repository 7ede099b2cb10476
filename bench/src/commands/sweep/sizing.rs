//! The result of `bench sweep --rate`: whether a load passes in each mode, and what limits it.
//!
//! **Invariant:** a resource is named only if a run above the limit has measured it as used up.

use std::fmt::{self, Display, Formatter};
use std::ops::ControlFlow;

use anyhow::Result;
use ringlog_broker::profile::Resource;
use ringlog_node_cli::escape_control;
use ringlog_node_cli::html::{Figure, Page};
use ringlog_node_cli::units::{duration, number, plural, thousands};
use serde::Serialize;

use super::report::{Step, SweepReport, Verdict, WorkloadResult};
use super::search::End;
use crate::options::AckClass;
use crate::output::bottleneck;
use crate::output::outputs::Report;
use crate::output::report::{ProduceReport, host_text, sections};

const LINE_COUNT_MAX: usize = 12;
/// Runs up to this many times the lowest failed rate look for the resource that runs out first.
const PROBE_FACTOR_MAX: u64 = 16;

/// What a run above the limit has used up.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Shortage {
    pub(super) resource: Resource,
    node_id: Option<i32>,
    percent: Option<u8>,
    text: String,
    offered_per_s: u64,
    /// The main cause of the slowest requests at the limit, if no resource explains them.
    cause: Option<String>,
}

impl Shortage {
    pub(super) fn of(step: &Step, run: &ProduceReport) -> Shortage {
        let limit = bottleneck::used_up(run);
        let cause = run.explanation.answer().into_iter().next();
        Shortage {
            resource: limit.resource,
            node_id: limit.node_id,
            percent: limit.percent,
            text: limit.text,
            offered_per_s: step.offered_per_s,
            cause: cause.filter(|_| limit.resource == Resource::Unknown),
        }
    }

    /// Returns whether more clients, or more cores for them, could raise the rate.
    fn is_of_clients(&self) -> bool {
        matches!(
            self.resource,
            Resource::ClientCores | Resource::Consumers | Resource::BytesInFlight
        )
    }

    /// Overloads the brokers until a resource runs out. The p99 usually exceeds its bound well
    /// before that, so the search itself rarely gets there.
    ///
    /// `measure` breaks with the reason if its run is invalid. Returns why the runs ended early.
    pub(super) fn probe(
        all: &mut Vec<Shortage>,
        rate_max: u64,
        mut measure: impl FnMut(u64) -> Result<ControlFlow<String, Shortage>>,
    ) -> Result<Option<String>> {
        while let Some(rate) = Shortage::next_probe_rate(all) {
            if rate > rate_max {
                return Ok(Some("the next run would exceed --max-rate".to_owned()));
            }
            match measure(rate)? {
                ControlFlow::Continue(shortage) => all.push(shortage),
                ControlFlow::Break(reason) => return Ok(Some(reason)),
            }
        }
        Ok(None)
    }

    fn next_probe_rate(all: &[Shortage]) -> Option<u64> {
        let rates = all.iter().map(|it| it.offered_per_s);
        let lowest = rates.clone().min()?;
        let rate = rates.max()?.checked_mul(2)?;
        let is_unknown = all.iter().all(|it| it.resource == Resource::Unknown);
        (is_unknown && rate <= lowest.saturating_mul(PROBE_FACTOR_MAX)).then_some(rate)
    }

    /// Returns that of the lowest failed step. If it used up nothing, returns the brokers' resource
    /// that ran out next, with that step's cause.
    fn first(all: &[Shortage]) -> Option<Shortage> {
        let lowest = all.iter().min_by_key(|it| it.offered_per_s)?;
        let is_named = |it: &&Shortage| it.resource != Resource::Unknown && !it.is_of_clients();
        let next = all
            .iter()
            .filter(is_named)
            .min_by_key(|it| it.offered_per_s);
        let next = next.filter(|_| lowest.resource == Resource::Unknown);
        Some(Shortage {
            cause: lowest.cause.clone(),
            ..next.unwrap_or(lowest).clone()
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    Passes,
    Fails,
    /// The load had no valid run, or the clients lacked the cores to offer it.
    Undecided,
}

/// The result of one durability mode.
#[derive(Debug, Serialize)]
pub(super) struct ModeResult {
    mode: Option<&'static str>,
    pub(super) outcome: Outcome,
    /// The run at `--rate`.
    at_rate: Option<Step>,
    /// The highest rate that passed, divided by `--rate`.
    pub(super) headroom: Option<f64>,
    pub(super) headroom_is_lower_bound: bool,
    pub(super) runs_out: Option<Shortage>,
    #[serde(skip)]
    record_size: usize,
    #[serde(skip)]
    ended_by: End,
}

impl ModeResult {
    pub(super) fn of(result: &WorkloadResult) -> ModeResult {
        let at_rate = result.steps.first().copied();
        let runs_out = Shortage::first(&result.shortages);
        let resource = runs_out.as_ref().map(|it| it.resource);
        let lacks_client_cores = resource == Some(Resource::ClientCores);
        let outcome = match at_rate.map(|it| it.verdict) {
            Some(Verdict::Passed) => Outcome::Passes,
            Some(_) if !lacks_client_cores => Outcome::Fails,
            _ => Outcome::Undecided,
        };
        let ratio = |(a, b): (Step, Step)| a.offered_per_s as f64 / b.offered_per_s as f64;
        let requested = result.workload.class.map(AckClass::name);
        ModeResult {
            mode: result.run.as_ref().map_or(requested, |it| it.mode),
            outcome,
            at_rate,
            headroom: result.highest.zip(at_rate).map(ratio),
            headroom_is_lower_bound: result.ended_by != End::Converged
                || runs_out.as_ref().is_some_and(Shortage::is_of_clients),
            runs_out,
            record_size: result.workload.record_size,
            ended_by: result.ended_by,
        }
    }

    fn name(&self) -> &'static str {
        self.mode.unwrap_or("unknown mode")
    }

    fn outcome_text(&self) -> &'static str {
        match self.outcome {
            Outcome::Passes => "PASSES",
            Outcome::Fails => "FAILS",
            Outcome::Undecided => "UNDECIDED",
        }
    }

    fn headroom_text(&self) -> String {
        let Some((headroom, step)) = self.headroom.zip(self.at_rate) else {
            return "no rate passed".to_owned();
        };
        let bound = if self.headroom_is_lower_bound {
            "at least "
        } else {
            ""
        };
        let rate = rate_text(headroom * step.offered_per_s as f64, self.record_size);
        format!("headroom {bound}{}x ({rate})", number(headroom))
    }

    fn lines(&self) -> Vec<(&'static str, String)> {
        let outcome = self.outcome_text();
        let Some(step) = self.at_rate else {
            let reason = self.ended_by.text();
            return vec![(self.name(), format!("{outcome}, because of {reason}"))];
        };
        let figure = match step.verdict {
            Verdict::RateNotAchieved => format!("only {} MB/s", number(step.mb_per_s)),
            _ => format!("a p99 of {}", duration(step.latency_us.p99)),
        };
        let result = format!("{outcome} with {figure}; {}", self.headroom_text());
        let resource = match &self.runs_out {
            Some(it) => {
                let rate = rate_text(it.offered_per_s as f64, self.record_size);
                format!("at {rate}, {}", it.text)
            }
            None => format!("unknown; no step failed before {}", self.ended_by.text()),
        };
        let mut lines = vec![(self.name(), result), ("  runs out", resource)];
        let cause = self.runs_out.as_ref().and_then(|it| it.cause.clone());
        lines.extend(cause.map(|it| ("  slowest", it)));
        lines
    }
}

fn rate_text(records_per_s: f64, record_size: usize) -> String {
    format!("{} MB/s", number(records_per_s * record_size as f64 / 1e6))
}

/// `bench sweep --rate`. The sweep has one result for each mode.
#[derive(Debug, Serialize)]
pub(super) struct SizingReport {
    #[serde(flatten)]
    sweep: SweepReport,
    /// In records.
    rate_per_s: u64,
    modes: Vec<ModeResult>,
}

impl SizingReport {
    pub(super) fn new(mut sweep: SweepReport, rate_per_s: u64) -> SizingReport {
        let modes = Vec::from_iter(sweep.results.iter().map(ModeResult::of));
        sweep.mode = sweep.mode.filter(|_| modes.len() == 1);
        SizingReport {
            sweep,
            rate_per_s,
            modes,
        }
    }

    fn load_text(&self) -> String {
        let (sweep, settings) = (&self.sweep, &self.sweep.settings);
        let rate = rate_text(self.rate_per_s as f64, settings.record_size);
        let mut text = format!("{rate} of {}-byte records", settings.record_size);
        for (count, noun) in [
            (Some(settings.partitions as u64), "partition"),
            (settings.keys.map(u64::from), "key"),
            (
                Some(sweep.replication_factor.map_or(1, u64::from)),
                "replica",
            ),
            (sweep.groups.map(|it| it as u64), "group"),
        ] {
            text.extend(count.map(|it| format!(", {} {noun}{}", thousands(it), plural(it == 1))));
        }
        text
    }

    /// Returns the names and texts of all lines but the warnings.
    fn lines(&self) -> Vec<(&'static str, String)> {
        let sweep = &self.sweep;
        let (acks, linger_ms) = (&sweep.settings.acks, sweep.settings.linger_ms);
        let bound = format!("{}, with acks={acks}", sweep.bound_text());
        let bound = format!("{bound} and linger.ms={linger_ms}");
        let mut lines = vec![("load", self.load_text()), ("bound", bound)];
        lines.extend(self.modes.iter().flat_map(ModeResult::lines));
        let version = sweep.broker_version_text();
        lines.push(("brokers", format!("{}; {version}", sweep.broker)));
        let is_debug = sweep.host.build_profile.as_deref() == Some("debug");
        let build = if is_debug { "; a debug build" } else { "" };
        lines.push(("this host", host_text(&sweep.host) + build));
        lines
    }
}

impl Display for SizingReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (invalid, warnings) = (&self.sweep.invalid, &self.sweep.warnings);
        let others = warnings.iter().filter(|it| !invalid.contains(it));
        let mut notes = Vec::from_iter(invalid.iter().map(|it| ("INVALID", it.clone())));
        notes.extend(others.map(|it| ("WARNING", it.clone())));
        let lines = self.lines();
        let omitted_count = (notes.len() + lines.len()).saturating_sub(LINE_COUNT_MAX);
        notes.truncate(notes.len().saturating_sub(omitted_count));
        if let Some((_, last)) = notes.last_mut().filter(|_| omitted_count > 0) {
            *last += &format!(" ({omitted_count} more with --json or --html)");
        }
        let row = |(name, text): (&str, String)| format!("{name:<14}{}", escape_control(&text));
        let rows = Vec::from_iter(notes.into_iter().chain(lines).map(row));
        f.write_str(&rows.join("\n"))
    }
}

impl Report for SizingReport {
    fn page(&self) -> Result<Page> {
        let mut page = sections::new_page("Headroom of a load", &[self.load_text()]);
        page.verdict(&self.sweep.invalid, &self.sweep.warnings);
        let figure =
            |it: &ModeResult| Figure::new(it.name(), it.outcome_text(), it.headroom_text());
        page.figures(self.modes.iter().map(figure).collect());
        page.facts(self.lines());
        if self.sweep.has_steps() {
            self.sweep.search_sections(&mut page)?;
        }
        self.sweep.setup_sections(&mut page);
        Ok(page)
    }
}
