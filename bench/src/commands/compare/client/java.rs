//! Kafka's ProducerPerformance as the producer.

use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::command::ClientArgs;
use super::meter::{Meter, Percentiles, Produced};
use crate::base::interrupt::Interrupt;
use crate::commands::compare::kafka::{Kafka, TOOLS_VERSION};
use crate::commands::compare::process::{Process, wait_for};
use crate::measurement::rate::RateReport;
use crate::options::ignored::ROUND_ROBIN_CLASS;

/// A phase fails after this many times its planned length, plus [`EXTRA_TIME_MAX`].
const TIME_FACTOR: f64 = 20.0;
const EXTRA_TIME_MAX: Duration = Duration::from_secs(120);

pub(super) fn produce(args: &ClientArgs, topic: &str, interrupt: &Interrupt) -> Result<Produced> {
    let rate = args
        .records_per_s()
        .context("the Java client needs --rate")?;
    let count_in = |seconds: f64| ((seconds * rate as f64) as u64).max(1);
    let warmup_count = count_in(args.warmup_seconds);
    let count = warmup_count.saturating_add(count_in(args.seconds));
    let (count, size) = (count.min(args.record_count_max()), args.record_size);
    let tools = Kafka::tools(args.kafka_jars.as_deref(), interrupt)?;
    let mut command = tools.client_command("org.apache.kafka.tools.ProducerPerformance");
    let options = format!(
        "--topic {topic} --num-records {count} --warmup-records {warmup_count} --record-size \
         {size} --throughput {rate} --reporting-interval 50 --command-property"
    );
    command.args(options.split(' '));
    command.args(
        args.spread
            .then(|| format!("partitioner.class={ROUND_ROBIN_CLASS}")),
    );
    command.args(args.producer_properties());
    let output = tempfile::tempdir()?;
    let mut process = Process::spawn(command, output.path())?;
    let time_max = |seconds: f64| Duration::from_secs_f64(seconds * TIME_FACTOR) + EXTRA_TIME_MAX;
    let unmeasured = wait_for(time_max(args.warmup_seconds), interrupt, || {
        let running = process.check_running();
        match steady_record_count(&process.stdout()) {
            Some(count) => Ok(Some(count)),
            None => running.map(|()| None),
        }
    });
    let unmeasured = unmeasured.context("ProducerPerformance did not reach its steady state")?;
    let meter = Meter::start(&args.broker_pid);
    let finished = process.finish(time_max(args.seconds), interrupt);
    finished.context("ProducerPerformance failed")?;
    let summary = parse_summary(&process.stdout());
    let summary = summary.context("ProducerPerformance printed no steady-state summary")?;
    // It logs failed records and still exits with 0.
    let (steady, expected) = (summary.record_count, count.saturating_sub(warmup_count));
    ensure!(
        steady == expected,
        "ProducerPerformance delivered only {steady} of {expected} records; check the broker's log"
    );
    let mut measured = meter.read(steady.saturating_sub(unmeasured), size);
    // The meter's interval includes the JVM's shutdown.
    let elapsed_s = steady as f64 / summary.records_per_s;
    measured.rate = RateReport::new(steady, steady * size, elapsed_s, &[]);
    Ok(Produced {
        client: format!("Kafka {TOOLS_VERSION} ProducerPerformance"),
        record_count: count,
        measured,
        record_us: Some(summary.record_us),
    })
}

/// Returns the records that the progress lines report after the warm-up, once there is such a line.
pub(super) fn steady_record_count(output: &str) -> Option<u64> {
    let (_, progress) = output.split_once("In steady state.\n")?;
    let lines = progress.lines().filter(|it| it.ends_with("max latency."));
    let counts = lines.filter_map(|it| it.split_once(" records sent")?.0.parse::<u64>().ok());
    counts.reduce(|sum, count| sum + count)
}

#[derive(Debug, PartialEq)]
pub(super) struct Summary {
    pub(super) record_count: u64,
    pub(super) records_per_s: f64,
    pub(super) record_us: Percentiles,
}

/// Reads the final line about the steady state.
pub(super) fn parse_summary(output: &str) -> Option<Summary> {
    let line = output
        .lines()
        .find(|it| it.contains(" steady state records"))?;
    let before = |label| line.split_once(label)?.0.rsplit(' ').next();
    let number = |label| before(label)?.parse::<f64>().ok();
    Some(Summary {
        record_count: before(" steady state")?.parse().ok()?,
        records_per_s: number(" records/sec")?,
        record_us: Percentiles {
            p50: 1e3 * number(" ms 50th")?,
            p99: 1e3 * number(" ms 99th")?,
        },
    })
}
