//! The options of `bench sweep`, and its runs.

use anyhow::{Context, Result, ensure};
use clap::{Args, value_parser};
use ringlog_client::client::{Acks, ClientProperties};
use ringlog_node_cli::parse_seconds;

use super::report::{Step, SweepReport, Verdict, Workload, WorkloadResult};
use super::scales;
use super::search::{End, GROWTH, Limits, Search};
use crate::base::console::note;
use crate::base::interrupt::Interrupt;
use crate::commands::consume;
use crate::commands::produce;
use crate::load::producer;
use crate::load::sizing::PARTITIONS_PER_CPU;
use crate::options::measuring::BaselineArgs;
use crate::options::measuring::DiskArgs;
use crate::options::read_back::ReadBack;
use crate::options::{
    FormatArgs, LoadArgs, ProduceArgs, ReportArgs, client_count, record_size, seconds,
};
use crate::options::{quantity, shape};
use crate::output::outputs::Outputs;
use crate::output::report::ProduceReport;

const WORKLOAD_COUNT_MAX: usize = 64;
const STEP_COUNT_DEFAULT: u32 = 10;

#[derive(Args, Clone, Debug)]
pub(crate) struct SweepArgs {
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
    /// Numbers of producers, separated by commas. Each has one connection to each broker
    #[arg(
        long,
        visible_alias = "connections",
        value_name = "N",
        value_delimiter = ','
    )]
    #[arg(default_value = "1", value_parser = client_count)]
    producers: Vec<usize>,
    /// Also run a consumer group of this size, and apply the bound to end-to-end latency
    #[arg(long, value_name = "N", value_parser = client_count)]
    consumers: Option<usize>,
    /// The lowest rate to try, in records per second
    #[arg(long, value_name = "RECORDS", default_value_t = 100)]
    #[arg(value_parser = quantity::positive::<u64>, conflicts_with_all = ["shape", "max_scale"])]
    min_rate: u64,
    /// The highest rate to try, and the first one [default: start at the rate of a run at full
    /// speed]
    #[arg(long, value_name = "RECORDS", value_parser = quantity::parse::<u64>)]
    #[arg(conflicts_with_all = ["shape", "max_scale"])]
    max_rate: Option<u64>,
    /// The highest scale of --shape to try [default: 10000]
    #[arg(long, value_name = "FACTOR", value_parser = shape::scale, requires = "shape")]
    #[arg(conflicts_with_all = shape::CONFLICTS)]
    max_scale: Option<f64>,
    /// The most rates to try for each workload [default: 10, or 14 with --shape]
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

fn bound_ms(text: &str) -> Result<f64, String> {
    let ms = text
        .parse()
        .or_else(|_| parse_seconds(text).map(|it| it * 1e3));
    let ms = ms.ok().filter(|ms: &f64| ms.is_finite() && *ms > 0.0);
    ms.ok_or_else(|| "expected milliseconds above 0, or a duration such as 1s".to_owned())
}

impl SweepArgs {
    fn read_back(&self) -> ReadBack {
        self.consumers
            .map_or(ReadBack::Never, |count| ReadBack::Concurrently(Some(count)))
    }

    /// Returns every combination of the lists, after checking the options against each other.
    pub(super) fn workloads(&self) -> Result<Vec<Workload>> {
        let min_rate = self.min_rate;
        ensure!(
            self.max_rate.is_none_or(|it| it >= min_rate),
            "--max-rate is below --min-rate {min_rate}"
        );
        ensure!(self.seconds > 0.0, "--seconds must be above 0");
        ensure!(
            self.load.shape.is_none() || self.producers.len() == 1,
            "with --shape, --producers takes one number"
        );
        let default = [(PARTITIONS_PER_CPU * ringlog_io::available_cpus().len()) as u32];
        let partitions = if self.partitions.is_empty() {
            &default[..]
        } else {
            &self.partitions
        };
        let count = partitions.len() * self.record_size.len() * self.producers.len();
        ensure!(
            count <= WORKLOAD_COUNT_MAX,
            "the lists give {count} workloads, but a sweep takes at most {WORKLOAD_COUNT_MAX}"
        );
        let mut workloads = Vec::with_capacity(count);
        for &partitions in partitions {
            for &record_size in &self.record_size {
                self.read_back().check_record_size(record_size)?;
                workloads.extend(self.producers.iter().map(|&producers| Workload {
                    partitions,
                    record_size,
                    producers,
                }));
            }
        }
        Ok(workloads)
    }
}

pub(crate) fn run(args: &SweepArgs) -> Result<()> {
    let workloads = args.workloads()?;
    let properties = args.load.properties()?;
    ensure!(
        args.consumers.is_some() || producer::options(&properties)?.acks != Acks::None,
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
        report: SweepReport::new(args.p99_ms * 1e3, args.seconds, args.consumers),
    };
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
    if sweep.report.results.iter().any(|it| !it.steps.is_empty()) {
        outputs.write(&sweep.report)?;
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
        let first_rate = match args.max_rate {
            Some(rate) => rate,
            None => {
                let run = self.measure(workload, None, None)?;
                self.report.describe(&run);
                let rate = run.rate;
                note(format!("  full speed: {rate}"));
                result.full_speed.insert(rate).records_per_s as u64
            }
        };
        let limits = Limits {
            min_rate: args.min_rate,
            max_rate: args.max_rate.unwrap_or(u64::MAX),
            step_count_max: args.max_steps.unwrap_or(STEP_COUNT_DEFAULT),
            growth: GROWTH,
        };
        let mut search = Search::new(first_rate, limits);
        loop {
            let rate = match search.next_rate() {
                Ok(rate) => rate,
                Err(end) => return Ok(end),
            };
            let run = self.measure(workload, Some(rate), None)?;
            self.report.describe(&run);
            let step = Step::new(rate, &run, self.report.p99_bound_us);
            note(format!("  {step}"));
            search.record(rate, step.verdict == Verdict::Passed);
            result.add(step, run);
        }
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
        let args = ProduceArgs {
            load: self.args.load.clone(),
            partitions: Some(workload.partitions),
            record_size: workload.record_size,
            producers: Some(workload.producers),
            find_producers: false,
            rate,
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
        };
        let read_back = self.args.read_back();
        let mut run = produce::measure(&args, read_back, &self.properties, &self.interrupt)?;
        ensure!(!self.interrupt.is_set(), "interrupted");
        if let Some(verified) = &run.verified {
            consume::verdict(verified).with_context(|| verified.faults.to_string())?;
        }
        run.latencies.drop_logs();
        Ok(run)
    }
}
