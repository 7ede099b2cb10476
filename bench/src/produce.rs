//! `bench produce`: from the arguments to the report.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail};
use ringlog::client::{Acks, ClientProperties, ClientRole};

use crate::appends::{AppendPlan, Appends};
use crate::checker::Written;
use crate::clients;
use crate::consume::{self, Reading};
use crate::host::{self, CpuMeter};
use crate::interrupt::Interrupt;
use crate::latency_log::LatencyLog;
use crate::load::{LoadPlan, LoadState, Watched, watch};
use crate::local_cluster::{self, Cluster};
use crate::options::{AckClass, ProduceArgs, ReadingArgs, Verify};
use crate::producer::{self, ProducePlan, Produced};
use crate::progress::Phase;
use crate::raw::{self, DiskProbe, RawReport};
use crate::report::{self, CpuReport, ProduceReport, ProduceSettings, RateReport};
use crate::stages::{self, StageReport};
use crate::target::Target;
use crate::transactions::Commits;
use crate::workspace::{Base, Manifest, Workspace};

/// Most that a run writes unless it is told otherwise.
const MAX_BYTES: u64 = 8 << 30;
/// Share of the free space that a run may fill.
const FREE_SHARE: u64 = 2;
const PARTITIONS_PER_CORE: usize = 8;

pub(crate) fn run(args: &ProduceArgs) -> Result<()> {
    let properties = args.properties()?;
    let interrupt = Interrupt::install()?;
    let external = Target::external(&args.broker, args.dir.as_deref(), &properties)?;
    let report = match external.filter(|_| args.brokers.is_none()) {
        Some(target) => run_external(args, target, &interrupt)?,
        None => run_embedded(args, &properties, &interrupt)?,
    };
    report::print(&report, args.report.json)?;
    report.verified.as_ref().map_or(Ok(()), consume::verdict)
}

fn run_external(
    args: &ProduceArgs,
    target: Target,
    interrupt: &Interrupt,
) -> Result<ProduceReport> {
    let properties = target.properties();
    let run = Run::new(args, properties, args.max_bytes.unwrap_or(MAX_BYTES))?;
    run.create_topic(&target)?;
    let outcome = run.load(&target, interrupt).and_then(|loaded| {
        let verified = run.verify(&target, &loaded, false, interrupt)?;
        Ok((loaded, verified))
    });
    let (loaded, verified) = match args.keep {
        true => {
            outcome.with_context(|| format!("the run failed; topic `{}` is kept", run.topic))?
        }
        false => clients::delete_topic_after(outcome, properties, &run.topic)?,
    };
    let mut report = run.report(&target, loaded);
    report.verified = verified;
    report.raw.loopback_mb_per_s = run.loopback_rate()?;
    report.host = host::facts(None);
    report.kept = args.keep.then(|| format!("topic {}", run.topic));
    if args.verify == Some(Verify::Cold) {
        let warning = "--verify cold cannot restart an external broker, so the read was hot";
        report.warnings.push(warning.to_owned());
    }
    Ok(report)
}

fn run_embedded(
    args: &ProduceArgs,
    properties: &ClientProperties,
    interrupt: &Interrupt,
) -> Result<ProduceReport> {
    let base = Base::create(args.dir.as_deref())?;
    let free_size = base.free_size()?;
    let factor = (args.brokers).map(|count| local_cluster::replication_factor(count, &args.broker));
    let factor = factor.transpose()?;
    let copies = factor.map_or(1, u64::from);
    let bytes_max = args
        .max_bytes
        .unwrap_or(MAX_BYTES.min(free_size / FREE_SHARE) / copies);
    let run = Run::new(args, properties, bytes_max)?;
    let probe_duration = args
        .report
        .baseline_duration()
        .filter(|_| !base.is_in_memory());
    let probe_size = probe_duration.map_or(0, |_| raw::FILE_SIZE);
    let needed = bytes_max.saturating_mul(copies).saturating_add(probe_size);
    let mut workspace = Workspace::create(base.path(), needed)?;
    let data = workspace.data();
    let start = || match args.brokers {
        Some(count) => Cluster::start(count, &args.broker, properties, &data, interrupt)
            .map(|cluster| Target::Cluster(Box::new(cluster))),
        None => Target::embedded(&args.broker, properties, &data, args.producers),
    };

    let mut target = start()?;
    let mut baselines = None;
    if let Some((duration, class)) = probe_duration.zip(target.class(args.class)) {
        let spare_size = free_size.saturating_sub(needed);
        let plan = AppendPlan::new(class, run.settings.partitions, duration, spare_size);
        baselines = Some(DiskBaselines::start(workspace.path(), duration, plan)?);
    }
    run.create_topic(&target)?;
    let loaded = run.load(&target, interrupt)?;
    let is_cold = args.verify == Some(Verify::Cold);
    if is_cold {
        target.stop()?;
        target = start()?;
    }
    let verified = run.verify(&target, &loaded, is_cold, interrupt)?;
    let written = loaded.written.clone();
    let mut report = run.report(&target, loaded);
    report.replication_factor = factor;
    target.stop()?;

    if let Some(baselines) = baselines {
        report.raw = baselines.finish()?;
        if report.raw.append_mb_per_s.is_empty() {
            let warning = "too little free space to measure the disk limit; lower --max-bytes";
            report.warnings.push(warning.to_owned());
        }
    }
    report.raw.loopback_mb_per_s = run.loopback_rate()?;
    report.compare_with_baselines();
    report.warnings.extend(workspace.durability_warning());
    report.host = host::facts(Some(workspace.path()));
    report.verified = verified;
    if args.keep {
        let topic = run.topic.clone();
        workspace.keep(&Manifest { topic, written })?;
        report.kept = Some(workspace.path().display().to_string());
    }
    Ok(report)
}

/// Measures the disk without a broker, before and after the load.
struct DiskBaselines {
    directory: PathBuf,
    overwrites: DiskProbe,
    overwrite_rates: Vec<f64>,
    plan: Option<AppendPlan>,
    appends: Vec<Appends>,
}

impl DiskBaselines {
    fn start(directory: &Path, duration: Duration, plan: Option<AppendPlan>) -> Result<Self> {
        let _phase = Phase::start("measuring the disk");
        let mut baselines = DiskBaselines {
            directory: directory.to_owned(),
            overwrites: DiskProbe::create(directory, duration)?,
            overwrite_rates: Vec::new(),
            plan,
            appends: Vec::new(),
        };
        baselines.measure()?;
        Ok(baselines)
    }

    fn measure(&mut self) -> Result<()> {
        if let Some(plan) = self.plan {
            let directory = self
                .directory
                .join(format!("appends-{}", self.appends.len()));
            self.appends.push(Appends::measure(directory, plan)?);
        }
        self.overwrite_rates.push(self.overwrites.write_rate()?);
        Ok(())
    }

    fn finish(mut self) -> Result<RawReport> {
        let _phase = Phase::start("measuring the disk");
        self.measure()?;
        Ok(RawReport {
            append_mb_per_s: self.appends.iter().map(Appends::mb_per_s).collect(),
            append_files: self.plan.map(|plan| plan.file_count),
            append_128k_us: Some(self.overwrites.append_latency()?),
            disk_mb_per_s: self.overwrite_rates,
            loopback_mb_per_s: None,
        })
    }
}

/// One run's constants.
struct Run<'a> {
    args: &'a ProduceArgs,
    settings: ProduceSettings,
    number: u32,
    topic: String,
    bytes_max: u64,
}

/// What a load has come to.
struct Loaded {
    watched: Watched,
    written: Written,
    batches: u64,
    records: u64,
    bytes: u64,
    elapsed: Duration,
    batch: LatencyLog,
    record: LatencyLog,
    is_full: bool,
    commits: Option<Commits>,
    stages: Vec<StageReport>,
}

impl<'a> Run<'a> {
    fn new(args: &'a ProduceArgs, properties: &ClientProperties, bytes_max: u64) -> Result<Self> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        // Enough to tell runs apart that write to one topic.
        let number = now.as_millis() as u32 ^ std::process::id();
        Ok(Run {
            args,
            settings: settings(args, properties)?,
            number,
            topic: format!("ringlog-bench-{number:08x}"),
            bytes_max,
        })
    }

    fn create_topic(&self, target: &Target) -> Result<()> {
        let _phase = Phase::start("creating the topic");
        let (name, class) = (&self.topic, self.args.class);
        clients::create_topic(target.properties(), name, self.settings.partitions, class)
    }

    fn loopback_rate(&self) -> Result<Option<f64>> {
        let _phase = Phase::start("measuring the loopback interface");
        self.args
            .report
            .baseline_duration()
            .map(raw::loopback_rate)
            .transpose()
    }

    fn load(&self, target: &Target, interrupt: &Interrupt) -> Result<Loaded> {
        let args = self.args;
        let state = Arc::new(LoadState::default());
        let mut meter = CpuMeter::new(target.cpu());
        let producers = args.producers as u64;
        let plan = ProducePlan {
            args: Arc::new(args.clone()),
            properties: target.properties().clone(),
            batch_size: self.settings.batch_size,
            topic: self.topic.clone(),
            run: self.number,
            warmup: Duration::from_secs_f64(args.warmup_seconds),
            records_max: args
                .records
                .map_or(u64::MAX, |count| count.div_ceil(producers)),
            bytes_max: self.bytes_max / producers,
            state: Arc::clone(&state),
        };
        let load = LoadPlan {
            what: "producing",
            thread_count: args.producers,
            warmup: plan.warmup,
            duration: Some(Duration::from_secs_f64(args.seconds)),
            bytes_expected: args.records.map(|count| count * args.record_size as u64),
        };
        let shards = clients::start(args.producers, move |reactor| {
            producer::run(reactor, plan.clone())
        })?;
        let before = target.snapshot();
        let watched = watch(&state, load, &mut meter, interrupt);
        let mut all = Vec::with_capacity(args.producers);
        for result in shards.join() {
            all.push(result??);
        }
        let mut loaded = self.sum(watched, all);
        if loaded.records == 0 && loaded.is_full {
            bail!(
                "nothing was measured, because all records were written during the {} s warm-up; \
                 increase --records or --max-bytes, or use --warmup-seconds 0",
                args.warmup_seconds
            );
        }
        if let (Some(before), Some(after)) = (before, target.snapshot()) {
            loaded.stages = stages::of_produce(&after.since(&before));
        }
        Ok(loaded)
    }

    fn sum(&self, watched: Watched, mut all: Vec<Produced>) -> Loaded {
        let commits = all.iter_mut().filter_map(|it| it.commits.take());
        let mut loaded = Loaded {
            watched,
            written: Written {
                run: self.number,
                counts: Vec::new(),
            },
            batches: 0,
            records: 0,
            bytes: 0,
            elapsed: Duration::ZERO,
            batch: LatencyLog::new(),
            record: LatencyLog::new(),
            is_full: false,
            commits: commits.reduce(Commits::merge),
            stages: Vec::new(),
        };
        for produced in all {
            loaded.written.counts.push(produced.counts);
            loaded.batches += produced.batches;
            loaded.records += produced.records;
            loaded.bytes += produced.bytes;
            loaded.elapsed = loaded.elapsed.max(produced.elapsed);
            loaded.batch.merge(&produced.acknowledgement);
            loaded.record.merge(&produced.record);
            loaded.is_full |= produced.is_full;
        }
        loaded
    }

    /// Reads back what was written, if that was asked for.
    fn verify(
        &self,
        target: &Target,
        loaded: &Loaded,
        is_cold: bool,
        interrupt: &Interrupt,
    ) -> Result<Option<report::ConsumeReport>> {
        if self.args.verify.is_none() {
            return Ok(None);
        }
        let reading = Reading {
            args: ReadingArgs::default(),
            topic: self.topic.clone(),
            is_cold,
            is_transactional: self.args.transaction_size().is_some(),
            group_id: None,
            written: Some(loaded.written.clone()),
        };
        consume::read_back(target, &reading, interrupt).map(Some)
    }

    fn report(&self, target: &Target, loaded: Loaded) -> ProduceReport {
        let watched = &loaded.watched;
        let elapsed_s = loaded.elapsed.as_secs_f64();
        let (records, bytes) = (loaded.records, loaded.bytes);
        let watched_s = watched.elapsed.as_secs_f64();
        let ended_by = if watched.is_interrupted {
            Some("Ctrl-C".to_owned())
        } else if loaded.is_full && self.args.records.is_none() {
            Some(format!("--max-bytes {}", self.bytes_max))
        } else {
            None
        };
        ProduceReport {
            broker: target.describe(),
            class: class_text(self.args.class, target),
            mode: target.class(self.args.class).map(AckClass::name),
            settings: self.settings.clone(),
            rate: RateReport::new(records, bytes, elapsed_s, &watched.windows),
            batch_us: loaded.batch.summary(),
            record_us: loaded.record.summary(),
            records_per_batch: records as f64 / loaded.batches.max(1) as f64,
            transactions: loaded.commits.as_ref().map(Commits::report),
            // The bytes of the same interval as the CPU time.
            cpu: CpuReport::new(watched.cpu, watched.bytes, watched_s, watched.steal_percent),
            ended_by,
            broker_stages: loaded.stages,
            ..ProduceReport::default()
        }
    }
}

fn settings(args: &ProduceArgs, properties: &ClientProperties) -> Result<ProduceSettings> {
    let producer = producer::options(properties)?;
    let default_partitions = PARTITIONS_PER_CORE * ringlog::io::available_cpus().len();
    Ok(ProduceSettings {
        acks: acks_text(producer.acks).to_owned(),
        partitions: args
            .partitions
            .map_or(default_partitions, |count| count as usize),
        record_size: args.record_size,
        batch_size: producer.batch_size,
        linger_ms: producer.linger.as_millis() as u64,
        compression: producer.compression.codec.name(),
        producers: args.producers,
        in_flight: clients::options(properties, ClientRole::Producer)?.in_flight_max,
        idempotent: producer.is_idempotent,
        rate: args.rate,
        keys: args.keys,
        spread: args.spread,
        transaction_ms: args.transaction_ms,
        transaction_records: args.transaction_records,
        warmup_s: args.warmup_seconds,
    })
}

/// Returns the value of the JSON field `class`.
pub(crate) fn class_text(requested: Option<AckClass>, target: &Target) -> String {
    match (requested, target.class(None)) {
        (Some(class), _) => format!("{class:?}"),
        (None, Some(class)) => format!("{class:?} (the broker's default)"),
        (None, None) => "not known (the broker's default)".to_owned(),
    }
}

pub(crate) fn acks_text(acks: Acks) -> &'static str {
    match acks {
        Acks::None => "0",
        Acks::Leader => "1",
        Acks::All => "all",
    }
}
