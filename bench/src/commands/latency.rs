//! `bench latency`: one record at a time, acknowledged and then read.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use ringlog_client::client::{
    Acks, ClientProperties, ClientRole, FetchOptions, Fetcher, ProducerOptions, ProducerRecord,
    StartOffset,
};
use ringlog_io::Reactor;
use ringlog_protocol::Api;
use ringlog_protocol::batch::Decompressor;
use serde_json::json;

use crate::base::interrupt::Interrupt;
use crate::base::progress::Phase;
use crate::clients::{self, failed};
use crate::commands::produce::{acks_text, check_topic, class_text};
use crate::environment::host::{self, StealClock};
use crate::environment::target::{Target, inspect_host};
use crate::environment::workspace::{Base, Workspace};
use crate::limits::raw::{self, DiskProbe};
use crate::load::LoadState;
use crate::measurement::latencies::Latencies;
use crate::measurement::latency_log::LatencyLog;
use crate::measurement::profiler::{Profiled, Profiler};
use crate::measurement::timeline;
use crate::options::LatencyArgs;
use crate::options::ignored::{self, Reader, Roles};
use crate::output::baseline::{self, Baseline};
use crate::output::explanation::{ClientTail, Explanation};
use crate::output::outputs::Outputs;
use crate::output::report::LatencyReport;
use crate::output::validity;
use crate::records::payload::{PayloadHeader, PayloadWriter};

/// Longest wait for one record.
const RECORD_TIMEOUT: Duration = Duration::from_secs(30);
/// What a run without bounds of its own may write: one block a record, generously.
const BYTES_PER_RECORD: u64 = 16 << 10;

pub(crate) fn run(args: &LatencyArgs) -> Result<()> {
    let properties = args.properties()?;
    if producer_options(&properties)?.acks == Acks::None {
        bail!("latency cannot be measured with acks=0; use --acks 1 or --acks all");
    }
    let saved = Baseline::load(&args.baseline)?;
    let configs = args.topic.configs();
    saved.check_load(&json!({
        "settings": null,
        "acks": acks_text(producer_options(&properties)?.acks),
        "record_size": args.record_size,
        "topic_config": (!configs.is_empty()).then_some(&configs),
    }))?;
    let outputs = Outputs::open(&args.report.format, args.hdr_log.as_deref())?;
    let interrupt = Interrupt::install()?;
    let mut report = match Target::external(&args.broker, args.dir.as_deref(), &properties)? {
        Some(target) => {
            let mut report = measure_on(args, &saved, &target, &interrupt)?;
            report.host = host::facts(None);
            report
        }
        None => run_embedded(args, &saved, &properties, &interrupt)?,
    };
    let roles = Roles {
        has_producers: true,
        has_transactions: false,
        reader: Some(Reader::Assigned),
    };
    report.warnings.extend(roles.warnings(&properties));
    report.invalid.extend(validity::steal(report.steal_percent));
    report.warnings.extend_from_slice(&report.invalid);
    let compared = saved.compare(&report).map(|it| report.baseline = it);
    outputs.write(&report)?;
    compared.and(baseline::verdict(&report.baseline))
}

fn producer_options(properties: &ClientProperties) -> Result<ProducerOptions> {
    let mut defaults = ProducerOptions::default();
    defaults.linger = Duration::ZERO;
    Ok(properties.producer_options(defaults)?)
}

fn run_embedded(
    args: &LatencyArgs,
    saved: &Baseline,
    properties: &ClientProperties,
    interrupt: &Interrupt,
) -> Result<LatencyReport> {
    let base = Base::create(args.dir.as_deref())?;
    let probe_duration = args
        .report
        .baseline_duration()
        .filter(|_| !base.is_in_memory());
    let records = args.records.saturating_add(args.warmup_records);
    let size = (args.record_size as u64).saturating_add(BYTES_PER_RECORD);
    let free_size = base.free_size()?;
    let probe_size = probe_duration.map_or(0, |_| raw::file_size(free_size));
    let needed = records.saturating_mul(size).saturating_add(probe_size);
    let workspace = Workspace::create(base.path(), needed)?;
    // One client that waits for one record: it takes no core from the broker.
    let target = Target::embedded(&args.broker, properties, &workspace.data(), 0)?;
    let mut report = measure_on(args, saved, &target, interrupt)?;
    target.stop()?;
    if let Some(duration) = probe_duration {
        let _phase = Phase::start("measuring the disk");
        let probe = DiskProbe::create(workspace.path(), probe_size, duration)?;
        report.write_us = Some(probe.small_write_latency(false)?);
        report.write_flush_us = Some(probe.small_write_latency(true)?);
    }
    report.warnings.extend(workspace.durability_warning());
    let (host, warnings) = inspect_host(&args.broker.overrides, workspace.path(), report.mode);
    report.host = host;
    report.warnings.extend(warnings);
    report
        .warnings
        .extend(ignored::with_own_broker(&args.broker, properties));
    Ok(report)
}

/// On a topic of its own, and beside it the echo.
fn measure_on(
    args: &LatencyArgs,
    saved: &Baseline,
    target: &Target,
    interrupt: &Interrupt,
) -> Result<LatencyReport> {
    let topic = format!("ringlog-bench-latency-{}", std::process::id());
    let properties = target.properties();
    let created = clients::create_topic_with(properties, &topic, 1, &args.topic)?;
    let steal = StealClock::now();
    let checked = check_topic(saved, &args.topic, target, created);
    let mut measured = checked.and_then(|()| measure(args, target, &topic, interrupt));
    let steal_percent = StealClock::now().percent_since(steal);
    if !target.is_embedded() {
        measured = clients::delete_topic_after(measured, properties, &topic);
    }
    let (timed, profiled) = measured?;
    let acknowledged_us = timed.acknowledged.summary();
    let mut latencies = Latencies::new(timed.started_unix);
    latencies.add("acknowledged", &timed.acknowledged, timed.elapsed);
    latencies.add("consumed", &timed.consumed, timed.elapsed);
    let tail = ClientTail::OneAtATime {
        acknowledged_us: acknowledged_us.p999,
    };
    let echo_us = if args.report.raw_seconds > 0.0 {
        let _phase = Phase::start("measuring the loopback round trip");
        let duration = Duration::from_secs_f64(args.report.raw_seconds);
        Some(raw::echo_latency(args.record_size, duration)?)
    } else {
        None
    };
    Ok(LatencyReport {
        broker: target.describe(),
        class: class_text(args.topic.mode(), target),
        mode: created.mode_name(),
        replication_factor: (!target.is_embedded()).then_some(created.replication_factor),
        topic_config: args.topic.configs(),
        acks: acks_text(producer_options(properties)?.acks).to_owned(),
        record_size: args.record_size,
        acknowledged_us,
        consumed_us: timed.consumed.summary(),
        timeline: timeline::of_records(&timed.acknowledged, timed.elapsed, args.record_size),
        latencies,
        explanation: Explanation::new(tail, &profiled.profiles, profiled.verdict),
        broker_profiles: profiled.profiles,
        warnings: Vec::from_iter(profiled.failures.into_iter().chain(created.warning())),
        echo_us,
        steal_percent,
        ..LatencyReport::default()
    })
}

fn measure(
    args: &LatencyArgs,
    target: &Target,
    topic: &str,
    interrupt: &Interrupt,
) -> Result<(Timed, Profiled)> {
    let _phase = Phase::start("sending one record at a time");
    let plan = Arc::new(LatencyPlan {
        args: args.clone(),
        properties: target.properties().clone(),
        topic: topic.to_owned(),
        interrupt: interrupt.clone(),
        state: LoadState::default(),
    });
    let shared = Arc::clone(&plan);
    let threads = clients::start(1, move |reactor| {
        let plan = Arc::clone(&shared);
        async move {
            let timed = one_by_one(reactor, &plan).await;
            plan.state.stop();
            timed
        }
    })?;
    let mut profiler = Profiler::new(target);
    plan.state.start(1, interrupt, || profiler.begin(None));
    let timed = threads.join().pop();
    let timed = timed.context("the client thread returned no result")???;
    Ok((timed, profiler.finish(&[Api::Produce])))
}

struct LatencyPlan {
    args: LatencyArgs,
    properties: ClientProperties,
    topic: String,
    interrupt: Interrupt,
    /// The client is ready when it has sent the warm-up records.
    state: LoadState,
}

/// The records after the warm-up.
struct Timed {
    acknowledged: LatencyLog,
    consumed: LatencyLog,
    started_unix: Duration,
    elapsed: Duration,
}

async fn one_by_one(reactor: Reactor, plan: &LatencyPlan) -> Result<Timed> {
    let args = &plan.args;
    let client = clients::connect(&reactor, &plan.properties, ClientRole::Producer).await?;
    client.created_topic(&plan.topic).await?;
    let options = producer_options(&plan.properties)?;
    let builder = plan.properties.producer_builder(options)?;
    let producer = builder.build(&client).map_err(failed)?;
    let sender = producer.topic(&plan.topic).await.map_err(failed)?;
    let fetcher = Fetcher::new(
        &client,
        plan.properties.fetch_options(FetchOptions::default())?,
    );
    fetcher
        .assign(&plan.topic, 0, StartOffset::Earliest)
        .await
        .map_err(failed)?;
    let mut payload = PayloadWriter::new(std::process::id(), 0, args.record_size);
    let mut decompressor = Decompressor::new();
    let (mut acknowledged, mut consumed) = (LatencyLog::new(), LatencyLog::new());
    let (mut origin, mut elapsed) = (reactor.now(), Duration::ZERO);
    for sequence in 0..args.warmup_records.saturating_add(args.records) {
        if plan.interrupt.is_set() {
            break;
        }
        if sequence == args.warmup_records {
            plan.state.wait_for_start(&reactor).await;
            origin = plan.state.started(&reactor);
        }
        let record = ProducerRecord {
            partition: Some(0),
            value: Some(payload.value(0, sequence)),
            ..ProducerRecord::default()
        };
        let started = reactor.now();
        let delivery = sender.send(&record).await.map_err(failed)?;
        delivery.wait().await.map_err(failed)?;
        let at_acknowledgement = reactor.now();
        read_until(&reactor, &fetcher, &mut decompressor, sequence).await?;
        let at_reading = reactor.now();
        if sequence >= args.warmup_records {
            elapsed = at_reading - origin;
            acknowledged.record_at(elapsed, at_acknowledgement - started, 1);
            consumed.record_at(elapsed, at_reading - started, 1);
        }
    }
    Ok(Timed {
        acknowledged,
        consumed,
        started_unix: plan.state.started_unix(),
        elapsed,
    })
}

/// Reads until the record with this sequence is there.
async fn read_until(
    reactor: &Reactor,
    fetcher: &Fetcher,
    decompressor: &mut Decompressor,
    sequence: u64,
) -> Result<()> {
    let mut found = false;
    while !found {
        let Some(fetched) = reactor.timeout(RECORD_TIMEOUT, fetcher.next()).await else {
            bail!("an acknowledged record could not be fetched within {RECORD_TIMEOUT:?}");
        };
        fetched
            .map_err(failed)?
            .for_each_record(decompressor, |record| {
                let header = PayloadHeader::read(record.value.unwrap_or_default());
                found |= header.is_ok_and(|header| header.sequence == sequence);
                ControlFlow::Continue(())
            })
            .map_err(failed)?;
    }
    Ok(())
}
