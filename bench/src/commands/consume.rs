//! Reading back: every record by assignment or in a group, checked.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use ringlog_client::client::{
    Client, ClientProperties, ClientRole, FetchOptions, FetchedPartition, Fetcher, OffsetReset,
    StartOffset,
};
use ringlog_io::Reactor;
use ringlog_protocol::Api;
use ringlog_protocol::batch::Decompressor;

use crate::base::interrupt::Interrupt;
use crate::clients::{self, Part, bounds, failed};
use crate::commands::group_consume::{self, GroupProgress};
use crate::commands::queue_consume::{self, QueueProgress};
use crate::environment::host::{self, CpuMeter};
use crate::environment::target::{Target, inspect_host};
use crate::environment::workspace::{Manifest, Workspace};
use crate::limits::raw;
use crate::load::{LoadPlan, LoadState, watch};
use crate::measurement::fetch_paths::FetchPathBytes;
use crate::measurement::profiler::Profiler;
use crate::measurement::rate::RateReport;
use crate::measurement::stages;
use crate::options::ignored::{self, Reader as ReaderKind, Roles};
use crate::options::{ConsumeArgs, ReadingArgs};
use crate::output::outputs::Outputs;
use crate::output::report::{ConsumeReport, CpuReport};
use crate::output::validity;
use crate::records::checker::{Checker, Faults, Retained, Written};

/// How often a consumer that receives nothing checks whether it must stop.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// What to read.
#[derive(Clone)]
pub(crate) struct Reading {
    pub(crate) args: ReadingArgs,
    pub(crate) topic: String,
    pub(crate) is_cold: bool,
    /// Forces `isolation.level=read_committed`.
    pub(crate) is_transactional: bool,
    /// The consumer group to read in. Without one, partitions are assigned manually.
    pub(crate) group_id: Option<String>,
    /// The share group to read in.
    pub(crate) queue: Option<String>,
    /// What must be there, if it is known.
    pub(crate) written: Option<Written>,
}

impl Reading {
    /// Returns what the log holds, so that the readers do not wait for removed records. If the
    /// lookup fails, they wait, and the lookup after the reading reports the error.
    pub(crate) async fn retained_at_start(&self, client: &Client, partitions: &[u32]) -> Retained {
        if self.written.is_none() {
            return Retained::default();
        }
        let log = clients::retained(client, &self.topic, partitions).await;
        log.unwrap_or_default()
    }
}

/// `bench consume`.
pub(crate) fn run(args: &ConsumeArgs) -> Result<()> {
    let properties = args.properties()?;
    let outputs = Outputs::open(&args.report.format, None)?;
    let interrupt = Interrupt::install()?;
    let external = Target::external(&args.broker, args.dir.as_deref(), &properties)?;
    let (target, topic, written, workspace) = match (external, &args.dir, &args.topic) {
        (Some(target), _, Some(topic)) => {
            if let Some(count) = args.records {
                wait_for_records(&target, topic, count, &interrupt)?;
            }
            (target, topic.clone(), None, None)
        }
        (None, Some(dir), _) => {
            let (workspace, Manifest { topic, written }) = Workspace::open(dir)?;
            let (data, count) = (workspace.data(), args.reading.consumers);
            let target = Target::embedded(&args.broker, &properties, &data, count)?;
            (target, topic, Some(written), Some(workspace))
        }
        _ => bail!("specify either --bootstrap-server and --topic, or --dir"),
    };
    let reading = Reading {
        args: args.reading.clone(),
        topic,
        is_cold: target.is_embedded(),
        is_transactional: false,
        group_id: (args.group.clone()).map(|name| name.unwrap_or_else(group_consume::new_name)),
        queue: (args.queue.clone()).map(|name| name.unwrap_or_else(group_consume::new_name)),
        written,
    };
    let read = read_back(&target, &reading, &interrupt);
    let stopped = target.stop();
    let mut report = read?;
    stopped?;
    let (host, warnings) = match &workspace {
        Some(workspace) => inspect_host(&args.broker.overrides, workspace.path(), None),
        None => (host::facts(None), Vec::new()),
    };
    report.host = Some(host);
    report.warnings.extend(warnings);
    report
        .warnings
        .extend(workspace.as_ref().and_then(Workspace::durability_warning));
    if let Some(duration) = args.report.baseline_duration() {
        report.loopback_mb_per_s = Some(raw::loopback_rate(duration)?);
    }
    report.warnings.extend(ignored_options(args, &properties));
    outputs.write(&report)?;
    if let Some(expected) = args.records
        && report.rate.records != expected
    {
        let found = report.rate.records;
        bail!("read {found} records, but --records expects {expected}");
    }
    verdict(&report)
}

fn ignored_options(args: &ConsumeArgs, properties: &ClientProperties) -> Vec<String> {
    let reader = match (&args.group, &args.queue) {
        (Some(_), _) => ReaderKind::Group,
        (_, Some(_)) => ReaderKind::Queue,
        _ => ReaderKind::Assigned,
    };
    let roles = Roles {
        reader: Some(reader),
        ..Roles::default()
    };
    let mut warnings = roles.warnings(properties);
    if args.dir.is_some() {
        warnings.extend(ignored::with_own_broker(&args.broker, properties));
    }
    if args.reading.workers.is_some() && args.queue.is_none() {
        warnings.push("--workers has no effect without --queue".to_owned());
    }
    warnings
}

/// An error when a record was lost, doubled, reordered or damaged.
pub(crate) fn verdict(report: &ConsumeReport) -> Result<()> {
    match report.faults.count() {
        0 => Ok(()),
        count => bail!("verification failed for {count} records; see the report"),
    }
}

/// Reads a topic from start to end.
pub(crate) fn read_back(
    target: &Target,
    reading: &Reading,
    interrupt: &Interrupt,
) -> Result<ConsumeReport> {
    let state = Arc::new(LoadState::default());
    let before = target.snapshot();
    let mut meter = CpuMeter::new(target.cpu());
    let plan = ReaderPlan::new(target, reading, &state);
    let count = reading.args.consumers;
    let shards = clients::start(count, move |reactor| run_reader(reactor, plan.clone()))?;
    let load = LoadPlan {
        what: "reading",
        thread_count: count,
        warmup: Duration::ZERO,
        duration: None,
        bytes_expected: None,
        backlog: None,
    };
    let mut profiler = Profiler::new(target);
    let watched = watch(&state, load, &mut meter, || profiler.begin(None), interrupt);
    let profiled = profiler.finish(&[Api::Fetch]);
    let mut faults = Faults::default();
    for result in shards.join() {
        faults.merge(result??);
    }
    if watched.is_interrupted {
        bail!("interrupted before all records were read");
    }
    let elapsed_s = watched.elapsed.as_secs_f64();
    let (records, bytes) = (watched.records, watched.bytes);
    let contention = watched.contention_with(target);
    let served = before
        .zip(target.snapshot())
        .map(|(before, after)| after.since(&before));
    let served = served.as_ref();
    let mut report = ConsumeReport {
        fetch_path_bytes: served.map(FetchPathBytes::of),
        broker_stages: served.map_or_else(Vec::new, |it| stages::of(it, Api::Fetch)),
        fetch_percentile_curve: served.map_or_else(Vec::new, stages::fetch_percentile_curve),
        broker_profiles: profiled.profiles,
        warnings: profiled.failures,
        timeline: watched.timeline,
        consumers: reading.args.consumers,
        group: reading.group_id.clone().or(reading.queue.clone()),
        is_queue: reading.queue.is_some(),
        broker: target.describe(),
        topic: reading.topic.clone(),
        is_cold: reading.is_cold,
        is_checked: !reading.args.no_check,
        rate: RateReport::new(records, bytes, elapsed_s, &watched.windows),
        cpu: CpuReport::new(watched.cpu, bytes, elapsed_s, watched.steal_percent)
            .with_polling(&profiled.polling_shares)
            .with_contention(contention),
        faults,
        ..ConsumeReport::default()
    };
    report.invalid = validity::of_consume(&report);
    report.warnings.extend_from_slice(&report.invalid);
    Ok(report)
}

#[derive(Clone)]
pub(crate) struct ReaderPlan {
    pub(crate) reading: Reading,
    pub(crate) properties: ClientProperties,
    pub(crate) state: Arc<LoadState>,
    pub(crate) group: Arc<GroupProgress>,
    pub(crate) queue: Arc<QueueProgress>,
}

impl ReaderPlan {
    fn new(target: &Target, reading: &Reading, state: &Arc<LoadState>) -> ReaderPlan {
        let mut properties = target.properties().clone();
        if reading.is_transactional {
            properties.set("--verify", "isolation.level", "read_committed");
        }
        ReaderPlan {
            reading: reading.clone(),
            properties,
            state: Arc::clone(state),
            group: Arc::default(),
            queue: Arc::default(),
        }
    }
}

async fn run_reader(reactor: Reactor, plan: ReaderPlan) -> Result<Faults> {
    if let Some(group_id) = &plan.reading.queue {
        return queue_consume::run(&reactor, &plan, group_id).await;
    }
    let mut member = None;
    let result = match &plan.reading.group_id {
        Some(group_id) => group_consume::read(&reactor, &plan, group_id, &mut member).await,
        None => read(&reactor, &plan).await,
    };
    plan.state.finish(&reactor, result.is_err()).await;
    // Leaving the group is not part of the measurement.
    let closed = match member {
        Some(consumer) => consumer.close().await,
        None => Ok(()),
    };
    result.and_then(|faults| Ok(closed.map(|()| faults)?))
}

/// Reads every `consumers`-th partition.
///
/// With `acks=0` or `acks=1`, the high watermark can lag acknowledged records. So a partition that
/// lacks some at its high watermark is read further, and they count as lost only when no record
/// has arrived for `default.api.timeout.ms`.
async fn read(reactor: &Reactor, plan: &ReaderPlan) -> Result<Faults> {
    let reading = &plan.reading;
    let client = clients::connect(reactor, &plan.properties, ClientRole::Consumer).await?;
    let topic = match reading.written {
        Some(_) => client.created_topic(&reading.topic).await?,
        None => client.topic(&reading.topic).await?,
    };
    let own = (0..topic.partitions.len() as i32).skip(reactor.shard().index());
    let own: Vec<i32> = own.step_by(reactor.shard_count()).collect();
    let mut unfinished = bounds(&client, &reading.topic, &own).await?;
    let own = Vec::from_iter(own.iter().map(|it| it.unsigned_abs()));
    let mut defaults = FetchOptions::default();
    // Retention can overtake the reader.
    defaults.reset = OffsetReset::Nearest;
    let fetcher = Fetcher::new(&client, plan.properties.fetch_options(defaults)?);
    let mut reader = Reader {
        log: reading.retained_at_start(&client, &own).await,
        checker: (!reading.args.no_check).then(Checker::default),
        decompressor: Decompressor::new(),
    };
    plan.state.wait_for_start(reactor).await;
    let written = reading.written.as_ref();
    unfinished.retain(|&partition, part| !reader.has_finished(partition, part, written));
    for (&partition, part) in &unfinished {
        let start = StartOffset::Offset(part.position);
        fetcher.assign(&reading.topic, partition, start).await?;
    }
    let timeout = client.options().api_timeout;
    let mut last_progress = reactor.now();
    while !unfinished.is_empty() && !plan.state.must_stop() {
        let Some(fetched) = reactor.timeout(STOP_CHECK_INTERVAL, fetcher.next()).await else {
            if reactor.now() - last_progress >= timeout {
                drop_exhausted(&client, &reading.topic, &mut unfinished).await?;
                last_progress = reactor.now();
            }
            continue;
        };
        let fetched = fetched?;
        let (records, bytes) = reader.take(&fetched)?;
        plan.state.add(records, bytes);
        last_progress = reactor.now();
        let partition = fetched.partition;
        if let Some(part) = unfinished.get_mut(&partition) {
            part.position = fetched.next_offset;
            if reader.has_finished(partition, part, written) {
                fetcher.unassign(&reading.topic, partition);
                unfinished.remove(&partition);
            }
        }
    }
    let checkers = Vec::from_iter(reader.checker.map(|it| (it, own)));
    clients::faults(&client, &reading.topic, checkers, written).await
}

/// Handles a timeout: gives up on the partitions that have been read to their high watermark. The
/// high watermarks are looked up again, so that an unreachable cluster is not mistaken for loss.
async fn drop_exhausted(
    client: &Client,
    topic: &str,
    unfinished: &mut BTreeMap<i32, Part>,
) -> Result<()> {
    let partitions: Vec<i32> = unfinished.keys().copied().collect();
    let latest = bounds(client, topic, &partitions).await?;
    for (partition, part) in unfinished.iter_mut() {
        part.position = part.position.max(latest[partition].position);
    }
    if let Some((partition, part)) = unfinished.iter().find(|(_, part)| part.position < part.end) {
        bail!(
            "no records arrived for {:?}, although {topic}-{partition} has more after offset {}; \
             check the broker's log",
            client.options().api_timeout,
            part.position
        );
    }
    unfinished.retain(|partition, part| {
        part.end = latest[partition].end;
        part.position < part.end
    });
    Ok(())
}

/// Waits up to `default.api.timeout.ms` until the high watermarks cover `count` records.
fn wait_for_records(target: &Target, topic: &str, count: u64, interrupt: &Interrupt) -> Result<()> {
    let shared = (
        target.properties().clone(),
        topic.to_owned(),
        interrupt.clone(),
    );
    clients::run(move |reactor| {
        let (properties, topic, interrupt) = shared.clone();
        async move {
            let client = clients::connect(&reactor, &properties, ClientRole::Consumer).await?;
            let partition_count = client.topic(&topic).await?.partitions.len();
            let partitions: Vec<i32> = (0..partition_count as i32).collect();
            let deadline = reactor.now() + client.options().api_timeout;
            while reactor.now() < deadline && !interrupt.is_set() {
                let parts = bounds(&client, &topic, &partitions).await?;
                let sizes = parts.values().map(|part| part.end.abs_diff(part.position));
                if sizes.sum::<u64>() >= count {
                    break;
                }
                reactor.sleep(STOP_CHECK_INTERVAL).await;
            }
            Ok(())
        }
    })
}

struct Reader {
    /// `None`: records are only counted.
    checker: Option<Checker>,
    /// At the start of the reading.
    log: Retained,
    decompressor: Decompressor,
}

impl Reader {
    /// Returns whether a partition is read to its high watermark and no written record is missing.
    fn has_finished(&self, partition: i32, part: &Part, written: Option<&Written>) -> bool {
        let expected = self.checker.as_ref().filter(|_| written.is_some());
        let has_all = |checker: &Checker| checker.has_all(partition as u32, written, &self.log);
        part.position >= part.end && expected.is_none_or(has_all)
    }

    /// Records and bytes of their values; without a look at them, bytes of their batches.
    fn take(&mut self, fetched: &FetchedPartition) -> Result<(u64, u64)> {
        let (mut records, mut bytes) = (0, 0);
        let Some(checker) = &mut self.checker else {
            for batch in fetched.batches().filter(|batch| !batch.is_control()) {
                records += u64::try_from(batch.header().record_count).unwrap_or(0);
                bytes += batch.bytes().len() as u64;
            }
            return Ok((records, bytes));
        };
        let partition = fetched.partition as u32;
        fetched
            .for_each_record(&mut self.decompressor, |record| {
                records += 1;
                bytes += record.value.map_or(0, <[u8]>::len) as u64;
                checker.record(partition, record.offset, record.value);
                ControlFlow::Continue(())
            })
            .map_err(failed)?;
        Ok((records, bytes))
    }
}
