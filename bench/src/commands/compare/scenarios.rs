//! Workloads of several steps, which kill or restart their broker or inspect it.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use serde_json::{Value, json};

use super::admin;
use super::brokers::TOPIC_PREFIX;
use super::client::Backlog;
use super::process::{pause, wait_for};
use super::runner::{Runner, TOPIC_TIME_MAX, kept_topic};
use super::validity::{self, COMPILER_PERCENT, CompilerMeter};
use crate::clients;
use crate::commands::groups::resident_mb;
use crate::measurement::statistics::Spread;
use crate::options::AckClass;

const RECORD_SIZE: u64 = 1024;
const PRODUCED_RECORDS: &str = "ringlog_produced_records_total{";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scenario {
    ColdBacklog,
    OffsetsLoad,
    Failover,
    IdlePartitions,
    ShardLeaders,
}

impl Scenario {
    pub(super) fn describe(self) -> &'static str {
        match self {
            Scenario::ColdBacklog => "kcat reads a backlog before and after a restart",
            Scenario::OffsetsLoad => "a restart between bench groups store and load",
            Scenario::Failover => "kill -9 of each node during bench produce",
            Scenario::IdlePartitions => "empty partitions without clients",
            Scenario::ShardLeaders => "one record to each partition, counted by shard",
        }
    }
}

#[derive(Parser)]
#[command(name = "cold-backlog", no_binary_name = true)]
struct BacklogOptions {
    #[arg(long, default_value_t = 1500.0)]
    megabytes: f64,
    #[arg(long, default_value_t = 3)]
    warm_up_reads: usize,
    #[arg(long)]
    no_produce: bool,
}

#[derive(Parser)]
#[command(name = "workload", no_binary_name = true)]
struct PartitionOptions {
    #[arg(long)]
    partitions: usize,
}

fn number(report: &Value, pointer: &str) -> Result<f64> {
    let number = report.pointer(pointer).and_then(Value::as_f64);
    number.with_context(|| format!("the report lacks {pointer}"))
}

impl Runner<'_> {
    pub(super) fn run_scenario(&mut self, scenario: Scenario, options: &str) -> Result<Value> {
        let words = options.split_whitespace();
        match scenario {
            Scenario::ColdBacklog => self.cold_backlog(&Parser::try_parse_from(words)?),
            Scenario::OffsetsLoad => self.offsets_load(options),
            Scenario::ShardLeaders => self.shard_leaders(&Parser::try_parse_from(words)?),
            Scenario::Failover => self.failover(options),
            Scenario::IdlePartitions => self.idle_partitions(&Parser::try_parse_from(words)?),
        }
    }

    /// Kills each node once, so at least one kill hits the quorum leader.
    fn failover(&mut self, options: &str) -> Result<Value> {
        let (interrupt, length) = (self.interrupt, 2.0 * self.seconds);
        let load = format!("produce --keep --warmup-seconds 0 --seconds {length} {options}");
        let mut pauses = Vec::new();
        let mut mode = Value::Null;
        for index in 0..self.broker.setup.node_count() {
            self.wait_for_partitions(|count| count == 0)?;
            let producer = self.spawn(&load)?;
            self.wait_for_partitions(|count| count > 0)?;
            pause(Duration::from_secs_f64(self.seconds), interrupt)?;
            self.nodes()?.kill(index);
            let report = self.finish(producer)?;
            // A record's latency counts from when it was due, so the longest one is the pause.
            pauses.push(number(&report, "/record_us/max")? / 1e6);
            mode = report["mode"].clone();
            self.nodes()?.launch()?;
            self.nodes()?.wait_until_ready(interrupt)?;
            self.wait_until_in_sync()?;
            self.delete_topic(&report)?;
        }
        Ok(json!({ "mode": mode, "pause_s": Spread::of(pauses) }))
    }

    fn wait_for_partitions(&mut self, is_expected: impl Fn(usize) -> bool) -> Result<()> {
        let waited = wait_for(TOPIC_TIME_MAX, self.interrupt, || {
            self.broker.check_running()?;
            let count = self.nodes()?.partitions(TOPIC_PREFIX)?.len();
            Ok(is_expected(count).then_some(()))
        });
        waited.context("the partitions were not created or removed")
    }

    fn idle_partitions(&mut self, options: &PartitionOptions) -> Result<Value> {
        let properties = admin::properties(&self.broker.address);
        for (name, count) in clients::idle_topics(TOPIC_PREFIX, options.partitions) {
            clients::create_topic(&properties, &name, count, None)?;
        }
        let node_count = self.broker.setup.node_count();
        self.wait_for_partitions(|count| count == options.partitions * node_count)?;
        self.wait_until_in_sync()?;
        nix::unistd::sync();
        // The first interval holds the work that follows the creation.
        self.idle_cpu_percent()?;
        let mut report = self.until_warm(1, |runner| {
            let percent = runner.idle_cpu_percent()?.map(|it| it / node_count as f64);
            Ok(json!({ "node_cpu_percent": percent }))
        })?;
        let resident = self.broker.process_ids().into_iter().map(resident_mb);
        report["node_resident_mb"] = json!(resident.sum::<Result<f64>>()? / node_count as f64);
        Ok(report)
    }

    /// Writes one record to each partition, so that a shard's count of records is that of its
    /// leaders. Every release has that metric.
    fn shard_leaders(&mut self, options: &PartitionOptions) -> Result<Value> {
        let count = options.partitions;
        self.bench(&format!(
            "produce --keep --spread --partitions {count} --records {count} --warmup-seconds 0"
        ))?;
        let mut counts: Vec<usize> = Vec::new();
        for index in 0..self.broker.setup.node_count() {
            let metrics = self.nodes()?.scrape(index)?;
            for line in metrics
                .lines()
                .filter(|it| it.starts_with(PRODUCED_RECORDS))
            {
                counts.push(line.rsplit(' ').next().unwrap_or_default().parse()?);
            }
        }
        let total: usize = counts.iter().sum();
        ensure!(
            total == count,
            "the shards report {total} of {count} records"
        );
        let (max, mean) = (counts.iter().max(), total as f64 / counts.len() as f64);
        Ok(json!({ "shard_leaders_max": max, "shard_leaders_mean": mean }))
    }

    fn offsets_load(&mut self, options: &str) -> Result<Value> {
        let mut restart = |options: &str| -> Result<f64> {
            self.bench(&format!("groups store {options}"))?;
            self.nodes()?.stop()?;
            self.nodes()?.evict("")?;
            let launched_at = SystemTime::UNIX_EPOCH.elapsed()?.as_secs_f64();
            self.nodes()?.launch()?;
            let report = self.bench(&format!("groups load {options}"))?;
            Ok(number(&report, "/served_at_unix_s")? - launched_at)
        };
        let (empty, full) = (restart("--groups 0")?, restart(options)?);
        Ok(json!({ "empty_start_s": empty, "offsets_start_s": full }))
    }

    fn cold_backlog(&mut self, options: &BacklogOptions) -> Result<Value> {
        let interrupt = self.interrupt;
        let has_jit = self.nodes()?.is_kafka() && options.warm_up_reads > 0;
        let spare = has_jit.then(|| self.fill(options.megabytes)).transpose()?;
        let warm_up = |runner: &mut Self| match &spare {
            Some(spare) => runner.until_warm(options.warm_up_reads, |it| it.read(spare, 1)),
            None => Ok(Value::Null),
        };
        let mut warm_ups = vec![warm_up(self)?];
        // `--strict` lengthens a short run by raising `seconds`.
        let backlog = self.fill(options.megabytes * self.seconds / self.args.seconds)?;
        let mut report = json!({});
        report["first_read"] = self.read(&backlog, 1)?;
        report["second_read"] = self.read(&backlog, 1)?;
        report["four_readers"] = self.read(&backlog, 4)?;
        self.nodes()?.stop()?;
        self.nodes()?.launch()?;
        self.nodes()?.wait_until_ready(interrupt)?;
        warm_ups.push(warm_up(self)?);
        self.nodes()?.evict(&backlog.topic)?;
        report["cold_read"] = self.read(&backlog, 1)?;
        report["after_cold_read"] = self.read(&backlog, 1)?;
        let classes = [AckClass::K, AckClass::P].into_iter();
        for mode in classes.filter(|_| !options.no_produce).map(AckClass::name) {
            let length = self.args.seconds;
            let load =
                format!("produce --class {mode} --partitions 16 --rate 19532 --seconds {length}");
            let alone = self.until_warm(2, |runner| runner.bench(&load))?;
            self.nodes()?.evict(&backlog.topic)?;
            let during = self.produce_while_reading(&load, &backlog)?;
            report[mode] = json!({ "alone": alone["record_us"], "reading": during["record_us"] });
            warm_ups.push(alone);
        }
        let shares = warm_ups.iter().flat_map(|it| it[COMPILER_PERCENT].as_f64());
        report[COMPILER_PERCENT] = json!(shares.reduce(f64::max));
        Ok(report)
    }

    fn fill(&mut self, megabytes: f64) -> Result<Backlog> {
        let records = (megabytes * 1e6) as u64 / RECORD_SIZE;
        let report = self.bench(&format!(
            "produce --keep --class kill-safe --partitions 16 --record-size {RECORD_SIZE} \
             --records {records} --seconds {} --warmup-seconds 0",
            TOPIC_TIME_MAX.as_secs()
        ))?;
        nix::unistd::sync();
        Ok(Backlog {
            address: self.broker.address.clone(),
            topic: kept_topic(&report)?.to_owned(),
            record_count: number(&report, "/rate/records")? as u64,
            record_size: RECORD_SIZE,
        })
    }

    fn read(&self, backlog: &Backlog, reader_count: u64) -> Result<Value> {
        backlog.read(reader_count, &self.broker.process_ids(), self.interrupt)
    }

    fn produce_while_reading(&mut self, load: &str, backlog: &Backlog) -> Result<Value> {
        let mut producer = self.spawn(load)?;
        let deadline = Instant::now() + Duration::from_secs_f64(self.seconds) + TOPIC_TIME_MAX;
        while producer.check_running().is_ok() && Instant::now() < deadline {
            self.read(backlog, 1)?;
        }
        self.finish(producer)
    }

    /// Runs `step` at least `count_min` times, and with `--strict` until the broker is warm.
    /// Returns the last report.
    fn until_warm(
        &mut self,
        count_min: usize,
        step: impl Fn(&mut Self) -> Result<Value>,
    ) -> Result<Value> {
        let (deadline, mut count) = (self.args.repeat_deadline(), 0);
        loop {
            let compiler = CompilerMeter::start(self.broker.process_ids());
            let mut report = step(self)?;
            report[COMPILER_PERCENT] = json!(compiler.percent());
            count += 1;
            if count >= count_min && !(validity::is_cold(&report) && Instant::now() < deadline) {
                return Ok(report);
            }
        }
    }
}
