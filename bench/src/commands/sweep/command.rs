//! The options of `bench sweep`, and its runs.

use std::ops::ControlFlow;

use anyhow::{Context, Result, ensure};
use clap::{Arg, Args, value_parser};
use ringlog_client::client::{Acks, ClientProperties};
use ringlog_node_cli::parse_seconds;

use super::report::{Step, SweepReport, Verdict, Workload, WorkloadResult, disturbances};
use super::scales;
use super::search::{End, GROWTH, Limits, Search};
use super::sizing::{Shortage, SizingReport};
use crate::agents;
use crate::base::console::note;
use crate::base::interrupt::Interrupt;
use crate::commands::consume;
use crate::commands::produce;
use crate::load::producer;
use crate::load::sizing::{PARTITIONS_PER_CPU, producer_count};
use crate::options::measuring::BaselineArgs;
use crate::options::measuring::DiskArgs;
use crate::options::rate::Rate;
use crate::options::read_back::ReadBack;
use crate::options::{
    FormatArgs, LoadArgs, ProduceArgs, ReportArgs, client_count, record_size, seconds,
};
use crate::options::{quantity, shape};
use crate::output::outputs::Outputs;
use crate::output::report::ProduceReport;

const WORKLOAD_COUNT_MAX: usize = 64;
const STEP_COUNT_DEFAULT: u32 = 10;
/// A search from `--rate` can be far from the limit, so it takes larger steps, and more of them.
const SIZING_GROWTH: f64 = 2.0;
const SIZING_STEP_COUNT_DEFAULT: u32 = 14;
/// With `--rate`, a step that the host disturbs runs at most this often.
const ATTEMPT_COUNT_MAX: usize = 3;

#[derive(Args, Clone, Debug)]
#[command(mut_arg("class", with_several_modes))]
pub(crate) struct SweepArgs {
    /// Size this load, in records per second or bytes such as 200MB/s: report whether it meets the
    /// bound, its headroom, and the resource that runs out first
    #[arg(long, value_parser = Rate::parse, conflicts_with_all = ["shape", "max_scale"])]
    rate: Option<Rate>,
    /// The bound for p99 latency: milliseconds, or a duration such as 1s
    #[arg(long, value_name = "TIME", default_value_t = 20.0, value_parser = bound_ms)]
    p99_ms: f64,
    /// Numbers of partitions, separated by commas [default: 8 per core]
    #[arg(long, value_name = "N", value_delimiter = ',')]
    #[arg(value_parser = quantity::positive::<u32>)]
    partitions: Vec<u32>,
    /// Sizes of each record's value, separated by commas
    #[arg(
        long,
        value_name = "BYTES",
        value_delimiter = ',',
        default_value = "1024"
    )]
    #[arg(value_parser = record_size)]
    record_size: Vec<usize>,
    /// Numbers of producers, separated by commas. Each has one connection to each broker [default:
    /// 1; with --rate, one per four cores of the load machines]
    #[arg(
        long,
        visible_alias = "connections",
        value_name = "N",
        value_delimiter = ','
    )]
    #[arg(value_parser = client_count)]
    producers: Vec<usize>,
    /// Also run a consumer group of this size, and apply the bound to end-to-end latency
    #[arg(long, value_name = "N", value_parser = client_count)]
    consumers: Option<usize>,
    /// Run this many such groups, each of which reads every record. Without --consumers, a group
    /// has as many members as there are producers
    #[arg(long, value_name = "N", value_parser = client_count)]
    #[arg(conflicts_with_all = ["shape", "max_scale"])]
    groups: Option<usize>,
    /// The lowest rate to try, in records per second or bytes such as 1MB/s
    #[arg(long, value_name = "RATE", default_value = "100", value_parser = Rate::parse)]
    #[arg(conflicts_with_all = ["shape", "max_scale"])]
    min_rate: Rate,
    /// The highest rate to try and, without --rate, the first one [default: start at the rate of a
    /// run at full speed]
    #[arg(long, value_name = "RATE", value_parser = Rate::parse)]
    #[arg(conflicts_with_all = ["shape", "max_scale"])]
    max_rate: Option<Rate>,
    /// The highest scale of --shape to try [default: 10000]
    #[arg(long, value_name = "FACTOR", value_parser = shape::scale, requires = "shape")]
    #[arg(conflicts_with_all = shape::CONFLICTS)]
    max_scale: Option<f64>,
    /// The most rates to try for each workload [default: 10, or 14 with --rate or --shape]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=100))]
    max_steps: Option<u32>,
    /// Length of each step's measurement: seconds, or a duration such as 5m
    #[arg(long, value_name = "TIME", default_value_t = 5.0, value_parser = seconds)]
    seconds: f64,
    #[command(flatten)]
    format: FormatArgs,
    #[command(flatten)]
    load: LoadArgs,
}

fn with_several_modes(class: Arg) -> Arg {
    class.value_delimiter(',').help(
        "Durability mode of the topic; with --rate, several separated by commas [default: the \
         broker's]",
    )
}

fn bound_ms(text: &str) -> Result<f64, String> {
    let ms = text
        .parse()
        .or_else(|_| parse_seconds(text).map(|it| it * 1e3));
    let ms = ms.ok().filter(|ms: &f64| ms.is_finite() && *ms > 0.0);
    ms.ok_or_else(|| "expected milliseconds above 0, or a duration such as 1s".to_owned())
}

impl SweepArgs {
    fn has_consumers(&self) -> bool {
        self.consumers.or(self.groups).is_some()
    }

    fn read_back(&self, workload: Workload) -> ReadBack {
        if !self.has_consumers() {
            return ReadBack::Never;
        }
        let default = workload.producers.min(workload.partitions as usize);
        ReadBack::Concurrently(Some(self.consumers.unwrap_or(default)))
    }

    /// Returns the limits of a search, in records of `record_size`.
    fn limits(&self, record_size: usize) -> Result<Limits> {
        let records = |rate: Rate| rate.records_per_s(record_size);
        let min_rate = records(self.min_rate);
        let max_rate = self.max_rate.map_or(u64::MAX, records);
        let Some(rate) = self.rate.map(records) else {
            ensure!(
                max_rate >= min_rate,
                "--max-rate is below --min-rate {min_rate}"
            );
            return Ok(Limits {
                min_rate,
                max_rate,
                step_count_max: self.max_steps.unwrap_or(STEP_COUNT_DEFAULT),
                growth: GROWTH,
            });
        };
        ensure!(max_rate >= rate, "--max-rate is below --rate");
        Ok(Limits {
            min_rate: min_rate.min(rate),
            max_rate,
            step_count_max: self.max_steps.unwrap_or(SIZING_STEP_COUNT_DEFAULT),
            growth: SIZING_GROWTH,
        })
    }

    fn producer_counts(&self) -> Result<Vec<usize>> {
        if !self.producers.is_empty() {
            return Ok(self.producers.clone());
        }
        let driver = &self.load.driver;
        Ok(vec![match (self.rate, driver.agents.len()) {
            (None, _) => 1,
            (Some(_), 0) => producer_count(1, ringlog_io::available_cpus().len()),
            (Some(_), agent_count) => producer_count(agent_count, agents::check(driver)?),
        }])
    }

    /// Returns every combination of the lists, after checking the options against each other.
    pub(super) fn workloads(&self) -> Result<Vec<Workload>> {
        ensure!(self.seconds > 0.0, "--seconds must be above 0");
        ensure!(
            self.load.shape.is_none() || self.producers.len() <= 1,
            "with --shape, --producers takes one number"
        );
        let default = [(PARTITIONS_PER_CPU * ringlog_io::available_cpus().len()) as u32];
        let partitions = if self.partitions.is_empty() {
            &default[..]
        } else {
            &self.partitions
        };
        let producer_counts = self.producer_counts()?;
        let count = partitions.len() * self.record_size.len() * producer_counts.len();
        ensure!(
            count <= WORKLOAD_COUNT_MAX,
            "the lists give {count} workloads, but a sweep takes at most {WORKLOAD_COUNT_MAX}"
        );
        let mut workloads = Vec::with_capacity(count);
        for &partitions in partitions {
            for &record_size in &self.record_size {
                self.limits(record_size)?;
                workloads.extend(producer_counts.iter().map(|&producers| Workload {
                    partitions,
                    record_size,
                    producers,
                    class: None,
                }));
            }
        }
        for &workload in &workloads {
            (self.read_back(workload)).check_record_size(workload.record_size)?;
        }
        self.in_each_mode(workloads)
    }

    /// With `--rate`, returns the only workload once for each mode of `--class`.
    fn in_each_mode(&self, workloads: Vec<Workload>) -> Result<Vec<Workload>> {
        let classes = &self.load.topic.class;
        if self.rate.is_none() {
            ensure!(classes.len() <= 1, "several modes in --class need --rate");
            return Ok(workloads);
        }
        ensure!(
            workloads.len() == 1,
            "with --rate, --partitions, --record-size and --producers take one number each"
        );
        let mut in_modes = Vec::new();
        for &class in classes {
            let workload = Workload {
                class: Some(class),
                ..workloads[0]
            };
            let name = class.name();
            ensure!(!in_modes.contains(&workload), "--class has {name} twice");
            in_modes.push(workload);
        }
        Ok(if classes.is_empty() {
            workloads
        } else {
            in_modes
        })
    }
}

pub(crate) fn run(args: &SweepArgs) -> Result<()> {
    let workloads = args.workloads()?;
    let properties = args.load.properties()?;
    ensure!(
        args.has_consumers() || producer::options(&properties)?.acks != Acks::None,
        "with acks=0 the producers cannot measure latency; add --consumers 1 or change --acks"
    );
    ensure!(
        properties.transactional_id().is_none(),
        "a sweep does not use transactions; remove transactional.id"
    );
    let outputs = Outputs::open(&args.format, None)?;
    outputs.ensure_spared(args.load.shape.as_ref())?;
    let mut sweep = Sweep {
        args,
        properties,
        interrupt: Interrupt::install()?,
        report: SweepReport::new(args.p99_ms * 1e3, args.seconds),
    };
    sweep.report.is_sizing = args.rate.is_some();
    let mut outcome = Ok(());
    for workload in workloads {
        let mut result = WorkloadResult::new(workload);
        let searched = match &args.load.shape {
            Some(_) => sweep.search_scales(&mut result),
            None => sweep.search_rates(&mut result),
        };
        match searched {
            Ok(end) => result.ended_by = end,
            Err(_) if sweep.interrupt.is_set() => result.ended_by = End::Interrupted,
            Err(error) => {
                let file = args.load.shape.as_ref().map(|it| it.name());
                outcome = Err(error).context(file.unwrap_or_else(|| workload.to_string()));
            }
        }
        sweep.report.results.push(result);
        if outcome.is_err() || sweep.interrupt.is_set() {
            break;
        }
    }
    // The steps before an error are still worth reporting.
    let report = sweep.report;
    match args.rate {
        Some(rate) if report.has_steps() || !report.invalid.is_empty() => {
            let rate = rate.records_per_s(args.record_size[0]);
            outputs.write(&SizingReport::new(report, rate))?;
        }
        None if report.has_steps() => outputs.write(&report)?,
        _ => {}
    }
    outcome
}

struct Sweep<'a> {
    args: &'a SweepArgs,
    properties: ClientProperties,
    interrupt: Interrupt,
    report: SweepReport,
}

impl Sweep<'_> {
    /// Searches for the highest rate of one workload, and adds each step to `result`.
    fn search_rates(&mut self, result: &mut WorkloadResult) -> Result<End> {
        let (args, workload) = (self.args, result.workload);
        note(workload);
        let first_rate = match args.rate.or(args.max_rate) {
            Some(rate) => rate.records_per_s(workload.record_size),
            None => {
                let run = self.measure(workload, None, None)?;
                self.report.describe(&run);
                let rate = run.rate;
                note(format!("  full speed: {rate}"));
                result.full_speed.insert(rate).records_per_s as u64
            }
        };
        // The first step decides the outcome, and a cold JVM would fail it.
        if args.rate.is_some() && self.properties.get("bootstrap.servers").is_some() {
            note("  warming up the brokers");
            self.measure(workload, Some(first_rate), None)?;
        }
        let mut search = Search::new(first_rate, args.limits(workload.record_size)?);
        loop {
            let rate = match search.next_rate() {
                Ok(rate) => rate,
                Err(end) => return self.probe(result).map(|()| end),
            };
            let run = self.measure_step(workload, rate)?;
            self.report.describe(&run);
            if self.disturbance(&run).is_some() {
                return Ok(End::Invalid);
            }
            let step = Step::new(rate, &run, self.report.p99_bound_us);
            note(format!("  {step}"));
            search.record(rate, step.verdict == Verdict::Passed);
            result.add(step, run);
        }
    }

    /// With `--rate`, looks for the resource that runs out. These runs decide no headroom, so their
    /// warnings are not reported.
    fn probe(&mut self, result: &mut WorkloadResult) -> Result<()> {
        if self.args.rate.is_none() {
            return Ok(());
        }
        let workload = result.workload;
        let rate_max = self.args.limits(workload.record_size)?.max_rate;
        let reason = Shortage::probe(&mut result.shortages, rate_max, |rate| {
            let run = self.measure_step(workload, rate)?;
            if let Some(reason) = self.disturbance(&run) {
                return Ok(ControlFlow::Break(reason));
            }
            let step = Step::new(rate, &run, self.report.p99_bound_us);
            note(format!("  looking for a resource at {step}"));
            Ok(ControlFlow::Continue(Shortage::of(&step, &run)))
        })?;
        let warning = |it| format!("stopped looking for the resource that runs out: {it}");
        self.report.warnings.extend(reason.map(warning));
        Ok(())
    }

    /// Returns why a step of a search from `--rate` does not count.
    fn disturbance(&self, run: &ProduceReport) -> Option<String> {
        self.args.rate.and(disturbances(run).pop())
    }

    /// Returns the first run that counts, or the last attempt.
    fn measure_step(&self, workload: Workload, rate: u64) -> Result<ProduceReport> {
        for _ in 1..ATTEMPT_COUNT_MAX {
            let run = self.measure(workload, Some(rate), None)?;
            match self.disturbance(&run) {
                Some(reason) => note(format!("  invalid: {reason}")),
                None => return Ok(run),
            }
        }
        self.measure(workload, Some(rate), None)
    }

    /// Searches for the highest scale of `--shape`, and adds each step to `result`.
    ///
    /// The search overshoots, so only the two runs that decide the result describe the sweep.
    fn search_scales(&mut self, result: &mut WorkloadResult) -> Result<End> {
        let mut search = scales::search(self.args.max_scale, self.args.max_steps);
        let mut lowest_failed = None;
        let end = loop {
            let rate = match search.next_rate() {
                Ok(rate) => rate,
                Err(end) => break Ok(end),
            };
            let run = match self.measure(result.workload, None, Some(scales::scale_of(rate))) {
                Ok(run) => run,
                Err(error) => break Err(error),
            };
            let step = Step::of_replay(&run, self.report.p99_bound_us);
            note(step);
            search.record(rate, step.verdict == Verdict::Passed);
            if step.verdict != Verdict::Passed {
                // An overloaded replay differs from its shape, which is no reason to warn.
                lowest_failed = Some(ProduceReport {
                    warnings: Vec::new(),
                    ..run.clone()
                });
            }
            result.add(step, run);
        };
        for run in lowest_failed.iter().chain(&result.run) {
            self.report.describe(run);
        }
        result.workload = (result.run.as_ref()).map_or(result.workload, Workload::of_replay);
        end
    }

    /// Runs one load on a new topic and, unless the broker is external, on a new broker.
    fn measure(
        &self,
        workload: Workload,
        rate: Option<u64>,
        scale: Option<f64>,
    ) -> Result<ProduceReport> {
        let mut load = self.args.load.clone();
        load.topic.class = Vec::from_iter(workload.class.or(load.topic.class()));
        let args = ProduceArgs {
            load,
            partitions: Some(workload.partitions),
            record_size: workload.record_size,
            producers: Some(workload.producers),
            find_producers: false,
            rate: rate.map(Rate::Records),
            transaction_ms: None,
            transaction_records: None,
            scale,
            seconds: Some(self.args.seconds),
            records: None,
            keep: false,
            steady: None,
            counts: false,
            broker_dir: None,
            disk: DiskArgs::default(),
            report: ReportArgs::default(),
            hdr_log: None,
            details: false,
            flame: None,
            baseline: BaselineArgs::default(),
            workload: None,
            backlog_size: None,
            groups: self.args.groups,
        };
        let read_back = self.args.read_back(workload);
        let mut run = produce::measure(&args, read_back, &self.properties, &self.interrupt)?;
        ensure!(!self.interrupt.is_set(), "interrupted");
        if let Some(verified) = &run.verified {
            consume::verdict(verified).with_context(|| verified.faults.to_string())?;
        }
        run.latencies.drop_logs();
        Ok(run)
    }
}
