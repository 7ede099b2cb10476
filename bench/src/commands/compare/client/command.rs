//! `bench client`: from the arguments to the report.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};
use ringlog_client::client::ClientProperties;
use serde_json::{Value, json};

use super::kcat::{Backlog, find_kcat};
use super::meter::{Interval, Meter};
use super::tail::Tail;
use super::{java, librdkafka};
use crate::base::console;
use crate::base::interrupt::Interrupt;
use crate::clients;
use crate::commands::compare::brokers::TOPIC_PREFIX;
use crate::commands::compare::options::setting;
use crate::environment::host::BrokerCpu;
use crate::measurement::disk_bytes::DiskMeter;
use crate::options::measuring::DiskArgs;
use crate::options::quantity;
use crate::options::rate::Rate;
use crate::options::{AckClass, seconds};
use crate::output::report::ACHIEVED_SHARE_MIN;
use crate::output::validity::{self, Judged};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Client {
    /// Kafka's ProducerPerformance, which Maven downloads once
    Java,
    /// The installed librdkafka.so.1
    Librdkafka,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct ClientArgs {
    /// The producer
    #[arg(value_enum)]
    pub(super) client: Client,
    /// Brokers with a plaintext listener, separated by commas
    #[arg(short, long, value_name = "HOST:PORT")]
    pub(super) bootstrap_server: String,
    /// Process IDs of the brokers, separated by commas, to report their total CPU time
    #[arg(long, value_name = "PID", value_delimiter = ',')]
    pub(super) broker_pid: Vec<u32>,
    /// Property of the producer, which starts from its own defaults and acks=all (repeatable)
    #[arg(short = 'X', long = "command-property", value_name = "KEY=VALUE")]
    #[arg(value_parser = setting)]
    properties: Vec<String>,
    /// Durability mode of the topic [default: the broker's]
    #[arg(long, value_name = "MODE", value_enum)]
    class: Option<AckClass>,
    /// Number of partitions
    #[arg(long, value_name = "N", default_value_t = 16)]
    #[arg(value_parser = quantity::positive::<u16>)]
    pub(super) partitions: u16,
    /// Size of each record's value
    #[arg(long, value_name = "BYTES", default_value_t = 1024)]
    #[arg(value_parser = |text: &str| quantity::within::<u64>(text, 1..=1 << 20))]
    pub(super) record_size: u64,
    /// Switch partitions after every record
    #[arg(long)]
    pub(super) spread: bool,
    /// Records per second, or bytes such as 20MB/s; required for java [default: full speed]
    #[arg(long, value_parser = Rate::parse, required_if_eq("client", "java"))]
    rate: Option<Rate>,
    /// Length of the measurement: seconds, or a duration such as 5m
    #[arg(long, value_name = "TIME", default_value_t = 10.0, value_parser = seconds)]
    pub(super) seconds: f64,
    /// Length of the warm-up, which is not measured
    #[arg(long, value_name = "TIME", default_value_t = 1.0, value_parser = seconds)]
    pub(super) warmup_seconds: f64,
    /// Stop after this many records
    #[arg(long, value_name = "N", value_parser = quantity::parse::<u64>)]
    records: Option<u64>,
    /// Stop after this many bytes
    #[arg(long, value_name = "BYTES", default_value_t = 8 << 30)]
    #[arg(value_parser = quantity::parse::<u64>)]
    max_bytes: u64,
    /// Afterwards, read all records twice with kcat
    #[arg(long)]
    read_twice: bool,
    /// Read meanwhile with Kafka's console consumer (java) or kcat (librdkafka). The load runs
    /// twice, and the second run is measured
    #[arg(long, conflicts_with = "read_twice", requires = "rate")]
    tail: bool,
    /// Keep the topic
    #[arg(long)]
    keep: bool,
    /// Take ProducerPerformance from this Kafka installation if it has the required version
    #[arg(long, value_name = "DIR")]
    pub(super) kafka_jars: Option<PathBuf>,
    #[command(flatten)]
    disk: DiskArgs,
}

impl ClientArgs {
    /// Returns `None` at full speed.
    pub(super) fn records_per_s(&self) -> Option<u64> {
        (self.rate).map(|it| it.records_per_s(self.record_size as usize))
    }

    fn acks(&self) -> &str {
        let mut properties = self.properties.iter().rev();
        let acks = properties.find_map(|it| it.strip_prefix("acks="));
        acks.filter(|it| *it != "-1").unwrap_or("all")
    }

    pub(super) fn record_count_max(&self) -> u64 {
        (self.max_bytes / self.record_size).min(self.records.unwrap_or(u64::MAX))
    }

    /// Returns warnings. librdkafka rejects an unknown property, but the Java client accepts it.
    fn ignored(&self) -> Vec<String> {
        if self.client == Client::Librdkafka {
            let warning = |_| "--kafka-jars has no effect with librdkafka".to_owned();
            return self.kafka_jars.iter().map(warning).collect();
        }
        let unknown = self.properties.iter().filter_map(|assignment| {
            let mut properties = ClientProperties::default();
            properties.add_assignment("-X", assignment).ok()?;
            properties.check().err().map(|error| error.to_string())
        });
        unknown.collect()
    }

    /// Returns the producer's properties as `KEY=VALUE`. Later ones override earlier ones.
    pub(super) fn producer_properties(&self) -> Vec<String> {
        let servers = format!("bootstrap.servers={}", self.bootstrap_server);
        [&[servers, "acks=all".to_owned()], &self.properties[..]].concat()
    }
}

pub(crate) fn run(args: &ClientArgs) -> Result<()> {
    BrokerCpu::of_processes(&args.broker_pid)?;
    args.read_twice.then(find_kcat).transpose()?;
    let interrupt = Interrupt::install()?;
    let mut admin = ClientProperties::default();
    admin.set(
        "--bootstrap-server",
        "bootstrap.servers",
        &args.bootstrap_server,
    );
    let topic = format!("{TOPIC_PREFIX}-client-{}", std::process::id());
    let created = clients::create_topic(&admin, &topic, args.partitions.into(), args.class)?;
    let mut report = match measure(args, &topic, &interrupt) {
        Ok(report) if args.keep => report,
        outcome => clients::delete_topic_after(outcome, &admin, &topic)?,
    };
    report.figures["mode"] = json!(created.mode_name());
    report.figures["kept"] = json!(args.keep.then(|| format!("topic {topic}")));
    report.warnings.extend(created.warning());
    console::print(&(serde_json::to_string_pretty(&report)? + "\n"))
}

fn measure(args: &ClientArgs, topic: &str, interrupt: &Interrupt) -> Result<Judged<Value>> {
    let produce = || match args.client {
        Client::Java => java::produce(args, topic, interrupt),
        Client::Librdkafka => librdkafka::produce(args, topic, interrupt),
    };
    let mut tail = (args.tail.then(|| Tail::start(args, topic, interrupt))).transpose()?;
    if let Some(tail) = &mut tail {
        // The consumer's startup and first fetches must not be measured.
        tail.catch_up(produce()?.record_count, interrupt)?;
    }
    let disk = DiskMeter::start(&args.disk)?;
    let whole = Meter::start(&args.broker_pid);
    let produced = produce()?;
    if let Some(tail) = &mut tail {
        tail.catch_up(produced.record_count, interrupt)?;
    }
    let (count, Interval { rate, cpu }) = (produced.record_count, produced.measured);
    ensure!(
        rate.records > 0,
        "nothing was measured after the warm-up; increase --seconds, --records or --max-bytes"
    );
    let disk = disk.map(|it| it.finish(count * args.record_size, interrupt));
    let share = args
        .records_per_s()
        .map(|target| rate.records_per_s / target as f64);
    let shortfall = share.filter(|share| *share < ACHIEVED_SHARE_MIN);
    let warning =
        |share: f64| format!("the producer reached only {:.0} % of --rate", 100.0 * share);
    let is_full = count >= args.max_bytes / args.record_size;
    let mut report = json!({
        "client": produced.client,
        "acks": args.acks(),
        "rate": rate,
        "cpu": cpu,
        "record_us": produced.record_us,
        "disk": disk.transpose()?,
        "ended_by": is_full.then(|| format!("--max-bytes {}", args.max_bytes)),
    });
    if args.read_twice {
        let backlog = Backlog {
            address: args.bootstrap_server.clone(),
            topic: topic.to_owned(),
            record_count: count,
            record_size: args.record_size,
        };
        let read = || backlog.read(1, &args.broker_pid, interrupt);
        report["first_read"] = read()?;
        report["produce_and_first_read"] = json!(whole.read(count, args.record_size));
        report["second_read"] = read()?;
    }
    let invalid = validity::steal(cpu.steal_percent)
        .into_iter()
        .chain(shortfall.map(warning));
    Ok(Judged::new(report, invalid.collect(), args.ignored()))
}
