//! `bench produce` and `bench e2e`: from the arguments to the report.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use ringlog::client::{Acks, ClientProperties, ClientRole};
use ringlog::io::Reactor;
use ringlog::protocol::ApiKey;

use crate::appends::AppendPlan;
use crate::checker::Written;
use crate::clients;
use crate::consume::{self, Reading};
use crate::disk_baselines::DiskBaselines;
use crate::disk_bytes::DiskReport;
use crate::end_to_end::{self, Consumed, Group};
use crate::explanation::{ClientTail, Explanation};
use crate::group_consume;
use crate::host::{self, CpuMeter};
use crate::interrupt::Interrupt;
use crate::latencies::Latencies;
use crate::latency_log::LatencyLog;
use crate::load::{LoadPlan, LoadState, Watched, watch};
use crate::local_cluster::{self, Cluster};
use crate::options::{AckClass, ProduceArgs, ReadingArgs, Verify};
use crate::outputs::Outputs;
use crate::payload::STAMPED_SIZE_MIN;
use crate::producer::{self, ProducePlan, Produced};
use crate::profiler::{Profiled, Profiler};
use crate::progress::Phase;
use crate::raw;
use crate::report::{self, CpuReport, ProduceReport, ProduceSettings, RateReport};
use crate::stages::{self, StageReport};
use crate::target::Target;
use crate::timeline;
use crate::transactions::Commits;
use crate::workspace::{Base, Manifest, Workspace};

/// Most that a run writes unless it is told otherwise.
const MAX_BYTES: u64 = 8 << 30;
/// Share of the free space that a run may fill.
const FREE_SHARE: u64 = 2;
const PARTITIONS_PER_CORE: usize = 8;

/// When the records of a run are read and verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadBack {
    Never,
    Afterwards(Verify),
    /// By a consumer group of this many members, while they are produced.
    Concurrently(usize),
}

impl From<Option<Verify>> for ReadBack {
    fn from(verify: Option<Verify>) -> ReadBack {
        verify.map_or(ReadBack::Never, ReadBack::Afterwards)
    }
}

impl ReadBack {
    fn consumer_count(self) -> usize {
        match self {
            ReadBack::Concurrently(count) => count,
            ReadBack::Never | ReadBack::Afterwards(_) => 0,
        }
    }

    /// Fails if a value of `record_size` bytes has no room for what the readers need.
    pub(crate) fn check_record_size(self, record_size: usize) -> Result<()> {
        ensure!(
            self.consumer_count() == 0 || record_size >= STAMPED_SIZE_MIN,
            "--record-size must be at least {STAMPED_SIZE_MIN} to measure end-to-end latency, \
             because each value carries the time at which it was due"
        );
        Ok(())
    }
}

pub(crate) fn run(args: &ProduceArgs, read_back: ReadBack) -> Result<()> {
    read_back.check_record_size(args.record_size)?;
    let properties = args.properties()?;
    let outputs = Outputs::open(&args.report.format, args.hdr_log.as_deref())?;
    let report = measure(args, read_back, &properties, &Interrupt::install()?)?;
    outputs.write(&report)?;
    report.verified.as_ref().map_or(Ok(()), consume::verdict)
}

/// Runs the load once, on a new topic.
pub(crate) fn measure(
    args: &ProduceArgs,
    read_back: ReadBack,
    properties: &ClientProperties,
    interrupt: &Interrupt,
) -> Result<ProduceReport> {
    let external = Target::external(&args.load.broker, args.load.dir.as_deref(), properties)?;
    match external.filter(|_| args.load.brokers.is_none()) {
        Some(target) => run_external(args, read_back, target, interrupt),
        None => run_embedded(args, read_back, properties, interrupt),
    }
}

fn run_external(
    args: &ProduceArgs,
    read_back: ReadBack,
    target: Target,
    interrupt: &Interrupt,
) -> Result<ProduceReport> {
    let properties = target.properties();
    let run = Run::new(
        args,
        read_back,
        properties,
        args.load.max_bytes.unwrap_or(MAX_BYTES),
    )?;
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
    report.verified = report.verified.or(verified);
    report.raw.loopback_mb_per_s = run.loopback_rate()?;
    report.host = host::facts(None);
    report.kept = args.keep.then(|| format!("topic {}", run.topic));
    if read_back == ReadBack::Afterwards(Verify::Cold) {
        let warning = "--verify cold cannot restart an external broker, so the read was hot";
        report.warnings.push(warning.to_owned());
    }
    Ok(report)
}

fn run_embedded(
    args: &ProduceArgs,
    read_back: ReadBack,
    properties: &ClientProperties,
    interrupt: &Interrupt,
) -> Result<ProduceReport> {
    let base = Base::create(args.load.dir.as_deref())?;
    let free_size = base.free_size()?;
    let factor = (args.load.brokers)
        .map(|count| local_cluster::replication_factor(count, &args.load.broker));
    let factor = factor.transpose()?;
    let copies = factor.map_or(1, u64::from);
    let bytes_max = args
        .load
        .max_bytes
        .unwrap_or(MAX_BYTES.min(free_size / FREE_SHARE) / copies);
    let run = Run::new(args, read_back, properties, bytes_max)?;
    let probe_duration = args
        .report
        .baseline_duration()
        .filter(|_| !base.is_in_memory());
    let probe_size = probe_duration.map_or(0, |_| raw::FILE_SIZE);
    let needed = bytes_max.saturating_mul(copies).saturating_add(probe_size);
    let mut workspace = Workspace::create(base.path(), needed)?;
    let data = workspace.data();
    let start = || match args.load.brokers {
        Some(count) => Cluster::start(count, &args.load.broker, properties, &data, interrupt)
            .map(|cluster| Target::Cluster(Box::new(cluster))),
        None => Target::embedded(&args.load.broker, properties, &data, run.thread_count()),
    };

    let mut target = start()?;
    let mut baselines = None;
    if let Some((duration, class)) = probe_duration.zip(target.class(args.load.class)) {
        let spare_size = free_size.saturating_sub(needed);
        let plan = AppendPlan::new(class, run.settings.partitions, duration, spare_size);
        baselines = Some(DiskBaselines::start(workspace.path(), duration, plan)?);
    }
    run.create_topic(&target)?;
    let loaded = run.load(&target, interrupt)?;
    let is_cold = read_back == ReadBack::Afterwards(Verify::Cold);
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
    report.verified = report.verified.or(verified);
    if args.keep {
        let topic = run.topic.clone();
        workspace.keep(&Manifest { topic, written })?;
        report.kept = Some(workspace.path().display().to_string());
    }
    Ok(report)
}

/// One run's constants.
struct Run<'a> {
    args: &'a ProduceArgs,
    read_back: ReadBack,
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
    /// The end of the warm-up, since the Unix epoch.
    measured_from: Duration,
    profiled: Profiled,
    consumed: Option<Consumed>,
    disk: Option<DiskReport>,
}

/// Runs a producer or, on the threads after the producers', a member of `group`. All threads are
/// started together, so that they have one clock.
async fn run_client(
    reactor: Reactor,
    plan: ProducePlan,
    group: Option<Arc<Group>>,
) -> Result<Option<Produced>> {
    if let Some(group) = &group
        && reactor.shard().index() >= plan.args.producers
    {
        return end_to_end::run_member(&reactor, &plan, group)
            .await
            .map(|()| None);
    }
    let produced = producer::produce(&reactor, &plan).await;
    if let Some(group) = &group {
        group.end_producer(reactor.shard().index(), produced.as_ref().ok());
    }
    plan.state.finish(&reactor, produced.is_err()).await;
    produced.map(Some)
}

impl<'a> Run<'a> {
    fn new(
        args: &'a ProduceArgs,
        read_back: ReadBack,
        properties: &ClientProperties,
        bytes_max: u64,
    ) -> Result<Self> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        // Enough to tell runs apart that write to one topic.
        let number = now.as_millis() as u32 ^ std::process::id();
        Ok(Run {
            args,
            read_back,
            settings: settings(args, properties)?,
            number,
            topic: format!("ringlog-bench-{number:08x}"),
            bytes_max,
        })
    }

    fn thread_count(&self) -> usize {
        self.args.producers + self.read_back.consumer_count()
    }

    fn create_topic(&self, target: &Target) -> Result<()> {
        let _phase = Phase::start("creating the topic");
        let (name, class) = (&self.topic, self.args.load.class);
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

    fn plan(&self, target: &Target) -> ProducePlan {
        let args = self.args;
        let producers = args.producers as u64;
        ProducePlan {
            args: Arc::new(args.clone()),
            properties: target.properties().clone(),
            batch_size: self.settings.batch_size,
            topic: self.topic.clone(),
            run: self.number,
            warmup: Duration::from_secs_f64(args.load.warmup_seconds),
            records_max: args
                .records
                .map_or(u64::MAX, |count| count.div_ceil(producers)),
            bytes_max: self.bytes_max / producers,
            is_stamped: self.read_back.consumer_count() > 0,
            state: Arc::new(LoadState::default()),
        }
    }

    fn load(&self, target: &Target, interrupt: &Interrupt) -> Result<Loaded> {
        let args = self.args;
        let disk = args.disk.start()?;
        let mut meter = CpuMeter::new(target.cpu());
        let plan = self.plan(target);
        let state = Arc::clone(&plan.state);
        let (partitions, members) = (self.settings.partitions, self.read_back.consumer_count());
        let group = (members > 0).then(|| Arc::new(Group::new(&plan, partitions, members)));
        let load = LoadPlan {
            what: "producing",
            thread_count: self.thread_count(),
            warmup: plan.warmup,
            duration: Some(Duration::from_secs_f64(args.seconds)),
            bytes_expected: args.records.map(|count| count * args.record_size as u64),
        };
        let shared = group.clone();
        let shards = clients::start(self.thread_count(), move |reactor| {
            run_client(reactor, plan.clone(), shared.clone())
        })?;
        let before = target.snapshot();
        let mut profiler = Profiler::new(target);
        let watched = watch(&state, load, &mut meter, &mut profiler, interrupt);
        let profiled = profiler.finish(&[ApiKey::Produce, ApiKey::Fetch][..1 + members.min(1)]);
        let mut all = Vec::with_capacity(args.producers);
        for result in shards.join() {
            all.extend(result??);
        }
        let mut loaded = Loaded {
            measured_from: state.started_unix() + load.warmup,
            profiled,
            consumed: group.map(|group| group.finish()),
            ..self.sum(watched, all)
        };
        if loaded.records == 0 && loaded.is_full {
            bail!(
                "nothing was measured, because all records were written during the {} s warm-up; \
                 increase --records or --max-bytes, or use --warmup-seconds 0",
                args.load.warmup_seconds
            );
        }
        if let (Some(before), Some(after)) = (before, target.snapshot()) {
            loaded.stages = stages::of(&after.since(&before), ApiKey::Produce);
        }
        let bytes = state.bytes();
        loaded.disk = disk.map(|it| it.finish(bytes, interrupt)).transpose()?;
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
            measured_from: Duration::ZERO,
            profiled: Profiled::default(),
            consumed: None,
            disk: None,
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

    /// Reads back what was written, if that is to be done after the load.
    fn verify(
        &self,
        target: &Target,
        loaded: &Loaded,
        is_cold: bool,
        interrupt: &Interrupt,
    ) -> Result<Option<report::ConsumeReport>> {
        if !matches!(self.read_back, ReadBack::Afterwards(_)) {
            return Ok(None);
        }
        let reading = Reading {
            args: ReadingArgs::default(),
            topic: self.topic.clone(),
            is_cold,
            is_transactional: self.args.transaction_size().is_some(),
            group_id: None,
            queue: (self.read_back == ReadBack::Afterwards(Verify::Queue))
                .then(group_consume::new_name),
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
        let mut latencies = Latencies::new(loaded.measured_from);
        latencies.add("batch", &loaded.batch, loaded.elapsed);
        latencies.add("record", &loaded.record, loaded.elapsed);
        // Later windows cover only the time in which the consumers caught up.
        let windows = &watched.windows[..watched.windows.len().min(elapsed_s as usize)];
        let mut report = ProduceReport {
            latencies,
            timeline: timeline::of_records(&loaded.record, loaded.elapsed, self.args.record_size),
            broker_profiles: loaded.profiled.profiles,
            warnings: loaded.profiled.failures,
            broker: target.describe(),
            class: class_text(self.args.load.class, target),
            mode: target.class(self.args.load.class).map(AckClass::name),
            settings: self.settings.clone(),
            rate: RateReport::new(records, bytes, elapsed_s, windows),
            batch_us: loaded.batch.summary(),
            record_us: loaded.record.summary(),
            records_per_batch: records as f64 / loaded.batches.max(1) as f64,
            transactions: loaded.commits.as_ref().map(Commits::report),
            // The bytes of the same interval as the CPU time.
            cpu: CpuReport::new(watched.cpu, watched.bytes, watched_s, watched.steal_percent),
            disk: loaded.disk,
            ended_by,
            broker_stages: loaded.stages,
            ..ProduceReport::default()
        };
        if let Some(consumed) = loaded.consumed {
            consumed.add_to(&mut report, &self.topic);
        }
        report.warnings.extend(report.shortfall_warning());
        report.explanation = Explanation::new(ClientTail::of(&report), &report.broker_profiles);
        report
    }
}

pub(crate) fn default_partition_count() -> u32 {
    (PARTITIONS_PER_CORE * ringlog::io::available_cpus().len()) as u32
}

fn settings(args: &ProduceArgs, properties: &ClientProperties) -> Result<ProduceSettings> {
    let producer = producer::options(properties)?;
    Ok(ProduceSettings {
        acks: acks_text(producer.acks).to_owned(),
        partitions: args.partitions.unwrap_or_else(default_partition_count) as usize,
        record_size: args.record_size,
        batch_size: producer.batch_size,
        linger_ms: producer.linger.as_millis() as u64,
        compression: producer.compression.codec.name(),
        producers: args.producers,
        in_flight: clients::options(properties, ClientRole::Producer)?
            .0
            .in_flight_max,
        idempotent: producer.is_idempotent,
        rate: args.rate,
        keys: args.load.keys,
        spread: args.load.spread,
        transaction_ms: args.transaction_ms,
        transaction_records: args.transaction_records,
        warmup_s: args.load.warmup_seconds,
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
