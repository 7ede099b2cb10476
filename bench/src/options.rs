//! The options that several subcommands share, and those of single runs.

pub(crate) mod ignored;
pub(crate) mod measuring;
pub(crate) mod quantity;
pub(crate) mod rate;
pub(crate) mod read_back;
pub(crate) mod replay;
pub(crate) mod shape;
pub(crate) mod topic;
pub(crate) mod workload;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use clap::builder::RangedU64ValueParser;
use clap::{ArgGroup, Args, ValueEnum};
use ringlog_client::client::ClientProperties;
use ringlog_config::BrokerConfig;
use ringlog_node_cli::{
    PropertyArgs, PropertyOption, convert_durations, parse_milliseconds, parse_seconds,
};
use ringlog_protocol::batch::Codec;

use crate::options::measuring::{BaselineArgs, DiskArgs};
use crate::options::rate::Rate;
use crate::options::shape::ShapeFile;
use crate::options::topic::TopicArgs;
use crate::options::workload::WorkloadFile;
use crate::records::payload::PAYLOAD_SIZE_MIN;
use crate::records::payload_pool::PayloadArgs;

/// The most producers of a run, and the most consumers.
pub(crate) const CLIENT_COUNT_MAX: usize = 4096;
/// The most threads for each of the two on one machine.
pub(crate) const THREAD_COUNT_MAX: usize = 256;
/// The longest time that an option or a workload file may state.
pub(crate) const DAYS_MAX: u32 = 30;
const RTT_MS_MAX: u64 = 1000;
const IDLE_PARTITION_COUNT_MAX: u64 = 100_000;

/// The options that can name an external cluster.
const EXTERNAL: [&str; 3] = ["bootstrap_server", "command_config", "command_property"];

/// Selects the broker.
#[derive(Args, Clone, Debug)]
#[command(group = ArgGroup::new("external").args(EXTERNAL).multiple(true))]
pub(crate) struct BrokerArgs {
    /// Brokers of a Ringlog or Kafka cluster, separated by commas [default: start a broker in this
    /// process]
    #[arg(short, long, value_name = "HOST:PORT")]
    pub(crate) bootstrap_server: Option<String>,
    #[command(flatten)]
    properties: PropertyArgs,
    /// Process IDs of the external brokers, separated by commas, to report their total CPU time
    #[arg(long, value_name = "PID", value_delimiter = ',', requires = "external")]
    pub(crate) broker_pid: Vec<u32>,
    /// Metrics listeners of an external Ringlog cluster, separated by commas, to explain p99.9 from
    /// its slowest requests [default: those of all its brokers]
    #[arg(long, value_name = "URL", value_delimiter = ',', requires = "external")]
    pub(crate) metrics_url: Vec<String>,
    /// Do not profile an external Ringlog cluster, or read its resources from its metrics
    #[arg(long, conflicts_with = "metrics_url", requires = "external")]
    pub(crate) no_profile: bool,
    /// Number of shards (threads) of the embedded broker [default: one per core that the clients
    /// do not have to themselves]
    #[arg(long, value_name = "N", conflicts_with = "bootstrap_server")]
    pub(crate) shards: Option<usize>,
    /// Configuration override for the embedded broker (repeatable)
    #[arg(short = 'o', long = "override", value_name = "KEY=VALUE")]
    #[arg(conflicts_with = "bootstrap_server")]
    pub(crate) overrides: Vec<String>,
}

impl BrokerArgs {
    fn load(&self, base: ClientProperties, options: &[PropertyOption]) -> Result<ClientProperties> {
        let servers = self.bootstrap_server.as_ref();
        let servers = PropertyOption::new("--bootstrap-server", "bootstrap.servers", servers);
        self.properties
            .load_over(base, &[options, &[servers]].concat())
    }
}

/// Loads the configuration of a broker that a run starts.
pub(crate) fn load_config(overrides: &[String]) -> Result<BrokerConfig> {
    BrokerConfig::load(None, &convert_durations(overrides)?).map_err(|errors| {
        let errors: Vec<String> = errors.0.iter().map(ToString::to_string).collect();
        anyhow!(
            "invalid configuration for the embedded broker: {}",
            errors.join("; ")
        )
    })
}

/// Selects the formats of the report.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct FormatArgs {
    /// Print the report as JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Also write the report as one HTML page with charts
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
}

/// Selects the report formats and the baselines. The default skips the baselines.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ReportArgs {
    #[command(flatten)]
    pub(crate) format: FormatArgs,
    /// Length of each disk and loopback baseline: seconds, or a duration such as 500ms; 0 skips
    /// the baselines. The disk limit takes five times as long, before and after the load
    #[arg(long, value_name = "TIME", default_value_t = 1.0, value_parser = seconds)]
    pub(crate) raw_seconds: f64,
}

impl ReportArgs {
    /// Returns the length of each baseline, or `None` if they are skipped.
    pub(crate) fn baseline_duration(&self) -> Option<Duration> {
        (self.raw_seconds > 0.0).then(|| Duration::from_secs_f64(self.raw_seconds))
    }
}

/// The durability mode. The variant names are the values of the JSON field `class`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum AckClass {
    /// Acknowledge after the device is flushed; survives power loss
    #[value(name = "power-safe", alias = "p")]
    P,
    /// Acknowledge after the write; survives a broker crash
    #[value(name = "kill-safe", alias = "k")]
    K,
}

impl AckClass {
    /// The value of `flush.before.ack`.
    pub(crate) fn flushes_before_ack(self) -> &'static str {
        match self {
            AckClass::P => "true",
            AckClass::K => "false",
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            AckClass::P => "power-safe",
            AckClass::K => "kill-safe",
        }
    }
}

const ACKS: [&str; 4] = ["0", "1", "all", "-1"];

/// Reading back in the same run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Verify {
    /// Read from the running broker
    Hot,
    /// Restart the embedded broker or the local cluster first
    Cold,
    /// Read from the running broker as a queue, with eight share consumers
    Queue,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct ProduceCommand {
    #[command(flatten)]
    pub(crate) run: ProduceArgs,
    /// Read back and verify every record afterwards
    #[arg(long, value_name = "HOW", num_args = 0..=1, default_missing_value = "hot")]
    #[arg(conflicts_with = "steady")]
    pub(crate) verify: Option<Verify>,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct EndToEndCommand {
    #[command(flatten)]
    pub(crate) run: ProduceArgs,
    /// Number of members of each consumer group. Set group.protocol and other consumer properties
    /// with -X [default: derived like --producers]
    #[arg(long, value_name = "N", value_parser = client_count)]
    pub(crate) consumers: Option<usize>,
    /// Number of consumer groups, each of which reads every record [default: 1]
    #[arg(long, value_name = "N", value_parser = client_count)]
    #[arg(conflicts_with_all = ["shape", "scale"])]
    pub(crate) groups: Option<usize>,
    /// Pause the consumers after the warm-up until they lag by this many bytes. --seconds then
    /// counts from when they have caught up
    #[arg(long, value_name = "BYTES", value_parser = quantity::parse::<u64>)]
    #[arg(conflicts_with_all = ["shape", "scale"])]
    pub(crate) backlog: Option<u64>,
    /// Run a workload file of the OpenMessaging Benchmark. --rate, --seconds, --warmup-seconds and
    /// --backlog override it
    #[arg(long, value_name = "FILE", conflicts_with_all = WORKLOAD_CONFLICTS)]
    pub(crate) workload: Option<PathBuf>,
}

const WORKLOAD_CONFLICTS: [&str; 13] = [
    "shape",
    "scale",
    "partitions",
    "record_size",
    "producers",
    "find_producers",
    "consumers",
    "groups",
    "keys",
    "spread",
    "payload_file",
    "compressibility",
    "keep",
];

#[derive(Args, Clone, Debug)]
pub(crate) struct DriverArgs {
    /// Run the clients on these machines, separated by commas, which run `bench agent`; a missing
    /// port is 9650
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    #[arg(requires = "secret_file")]
    pub(crate) agents: Vec<String>,
    /// File with the secret of the agents
    #[arg(long, value_name = "FILE", requires = "agents")]
    pub(crate) secret_file: Option<PathBuf>,
}

/// The options that `produce`, `e2e` and `sweep` share.
#[derive(Args, Clone, Debug)]
pub(crate) struct LoadArgs {
    #[command(flatten)]
    pub(crate) broker: BrokerArgs,
    /// Parent directory for the embedded broker's data [default: target/bench-data if ./target
    /// exists, otherwise bench-data]. Repeat it for several log directories
    #[arg(long, value_name = "DIR", conflicts_with = "bootstrap_server")]
    pub(crate) dir: Vec<PathBuf>,
    /// Start this many brokers as a local cluster, with replication factor 3 and
    /// min.insync.replicas=2 if there are at least three. --shards and -o apply to each
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=16))]
    #[arg(conflicts_with_all = ["bootstrap_server", "broker_pid", "metrics_url"])]
    pub(crate) brokers: Option<u8>,
    /// Pass the traffic between --brokers through a relay that adds this round-trip time
    #[arg(long, value_name = "TIME", value_parser = rtt_ms, requires = "brokers")]
    #[arg(conflicts_with_all = ["bootstrap_server", "broker_pid", "metrics_url"])]
    pub(crate) broker_rtt_ms: Option<u64>,
    /// Also create this many partitions that get no records
    #[arg(long, value_name = "N", value_parser = idle_partition_count)]
    pub(crate) idle_partitions: Option<usize>,
    #[command(flatten)]
    pub(crate) driver: DriverArgs,
    /// Acknowledgements required for each batch [default: all]
    #[arg(long, value_parser = ACKS, allow_hyphen_values = true)]
    acks: Option<String>,
    #[command(flatten)]
    pub(crate) topic: TopicArgs,
    /// Replay a file of `bench record`: its busiest --seconds, or by default all of it. --acks and
    /// --producers then apply only to producers without idempotence, and batches that are due
    /// within --linger-ms share a request
    #[arg(long, value_name = "FILE", value_parser = shape::file)]
    #[arg(conflicts_with_all = shape::CONFLICTS)]
    pub(crate) shape: Option<ShapeFile>,
    /// The producers' batch.size [default: 131072]
    #[arg(long, value_name = "BYTES")]
    #[arg(value_parser = quantity::parse::<usize>)]
    batch_size: Option<usize>,
    /// The producers' linger.ms: milliseconds, or a duration such as 1s [default: 5]
    #[arg(long, value_name = "TIME", value_parser = parse_milliseconds)]
    linger_ms: Option<u64>,
    /// The producers' max.request.size [default: 1048576]
    #[arg(long, value_name = "BYTES")]
    #[arg(value_parser = quantity::parse::<usize>)]
    request_size: Option<usize>,
    /// Each producer's buffer.memory [default: 33554432]
    #[arg(long, value_name = "BYTES")]
    #[arg(value_parser = quantity::parse::<usize>)]
    buffer_memory: Option<usize>,
    /// Compression codec: none, gzip, snappy, lz4 or zstd [default: none]
    #[arg(long, value_name = "CODEC", value_parser = codec)]
    compression: Option<Codec>,
    /// Maximum requests in flight per connection [default: 5]
    #[arg(long, value_name = "N")]
    in_flight: Option<usize>,
    /// Use idempotent producers [default: true with acks=all]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    idempotent: Option<bool>,
    /// Give each record one of N keys, and partition by key
    #[arg(long, value_name = "N", conflicts_with = "spread")]
    #[arg(value_parser = quantity::parse::<u32>)]
    pub(crate) keys: Option<u32>,
    /// Switch partitions after every record instead of after every batch
    #[arg(long)]
    pub(crate) spread: bool,
    /// Length of the warm-up, which is not measured: seconds, or a duration such as 5m [default:
    /// 1]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    pub(crate) warmup_seconds: Option<f64>,
    #[command(flatten)]
    pub(crate) payload: PayloadArgs,
    /// Stop after this many bytes [default: 4 GiB per core and at least 8 GiB, or half of the free
    /// space if that is less, divided by the replication factor; 8 GiB on an external broker;
    /// none if retention bounds the topic]
    #[arg(long, value_name = "BYTES")]
    #[arg(value_parser = quantity::parse::<u64>)]
    pub(crate) max_bytes: Option<u64>,
}

impl LoadArgs {
    pub(crate) fn warmup_seconds(&self) -> f64 {
        self.warmup_seconds.unwrap_or(1.0)
    }

    /// Loads the client properties, overridden by the options that stand for one.
    pub(crate) fn properties(&self) -> Result<ClientProperties> {
        let codec = self.compression.map(Codec::name);
        let in_flight_key = "max.in.flight.requests.per.connection";
        self.broker.load(
            self.topic.properties()?,
            &[
                PropertyOption::new("--acks", "acks", self.acks.as_ref()),
                PropertyOption::new("--batch-size", "batch.size", self.batch_size),
                PropertyOption::new("--linger-ms", "linger.ms", self.linger_ms),
                PropertyOption::new("--request-size", "max.request.size", self.request_size),
                PropertyOption::new("--buffer-memory", "buffer.memory", self.buffer_memory),
                PropertyOption::new("--compression", "compression.type", codec),
                PropertyOption::new("--in-flight", in_flight_key, self.in_flight),
                PropertyOption::new("--idempotent", "enable.idempotence", self.idempotent),
            ],
        )
    }
}

/// When a transaction is committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) enum TransactionSize {
    /// This long after its first record.
    Time(Duration),
    Records(u64),
}

/// One run of producers.
#[derive(Args, Clone, Debug)]
#[command(group = ArgGroup::new("replay").args(["shape", "scale"]).multiple(true)
    .conflicts_with_all(shape::RUN_CONFLICTS))]
pub(crate) struct ProduceArgs {
    #[command(flatten)]
    pub(crate) load: LoadArgs,
    /// Number of partitions [default: 8 per core]
    #[arg(long, value_name = "N", value_parser = quantity::positive::<u32>)]
    pub(crate) partitions: Option<u32>,
    /// Size of each record's value
    #[arg(long, value_name = "BYTES", default_value_t = 1024, value_parser = record_size)]
    pub(crate) record_size: usize,
    /// Number of producers, each with its own connections [default: one per four cores,
    /// or fewer if --rate, --shards or --partitions needs fewer; 1 on an external broker]
    #[arg(long, value_name = "N", value_parser = client_count)]
    pub(crate) producers: Option<usize>,
    /// Double --producers in short trials until the rate stops rising, then measure. An external
    /// Ringlog gets 8 partitions per shard, and half of its free space as --max-bytes
    #[arg(long, conflicts_with_all = ["rate", "records", "baseline"])]
    pub(crate) find_producers: bool,
    /// Total records per second, or bytes such as 20MB/s, on a fixed schedule; latency is then
    /// measured from each record's scheduled time [default: full speed]
    #[arg(long, value_parser = Rate::parse)]
    pub(crate) rate: Option<Rate>,
    /// Produce in transactions, and commit each this long after its first record: milliseconds, or
    /// a duration such as 1s
    #[arg(long, value_name = "TIME", value_parser = parse_milliseconds)]
    pub(crate) transaction_ms: Option<u64>,
    /// Produce in back-to-back transactions of this many records
    #[arg(long, value_name = "N", value_parser = quantity::positive::<u64>)]
    #[arg(conflicts_with = "transaction_ms")]
    pub(crate) transaction_records: Option<u64>,
    /// Multiply the rates and the producers of --shape by this [default: 1]
    #[arg(long, value_name = "FACTOR", value_parser = shape::scale, requires = "shape")]
    #[arg(conflicts_with_all = shape::CONFLICTS)]
    pub(crate) scale: Option<f64>,

    /// Length of the measurement: seconds, or a duration such as 5m [default: 10]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    pub(crate) seconds: Option<f64>,
    /// Stop after this many records
    #[arg(long, value_name = "N")]
    #[arg(value_parser = quantity::parse::<u64>)]
    pub(crate) records: Option<u64>,
    /// Keep the data, or the topic on an external cluster, for `bench consume`
    #[arg(long, conflicts_with_all = ["brokers", "broker_rtt_ms"])]
    pub(crate) keep: bool,
    /// Measure at the retention limit: retain this many bytes, and warm up only after writing as
    /// many [default BYTES: the most that this machine's page cache may hold dirty, or a fifth of
    /// the memory of a remote Ringlog cluster]
    #[arg(long, value_name = "BYTES", num_args = 0..=1, conflicts_with = "agents")]
    #[arg(value_parser = quantity::positive::<u64>)]
    pub(crate) steady: Option<Option<u64>>,
    /// Count device writes, flushes, file system commits, system calls and more, per request and
    /// MB. Counting system calls needs root, and slows them
    #[arg(long)]
    pub(crate) counts: bool,
    /// A directory on the disk of an external broker, to name its file system, count its writes and
    /// watch its free space
    #[arg(long, value_name = "DIR", requires = "external", value_parser = directory)]
    #[arg(conflicts_with_all = ["dir", "shards", "overrides", "brokers"])]
    pub(crate) broker_dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) disk: DiskArgs,
    #[command(flatten)]
    pub(crate) report: ReportArgs,
    /// Also write the latencies as an HdrHistogram interval log
    #[arg(long, value_name = "FILE")]
    pub(crate) hdr_log: Option<PathBuf>,
    /// Also print the settings, stages, percentiles, slowest requests, disk baselines and tuning
    #[arg(long)]
    pub(crate) details: bool,
    /// Also sample the brokers' CPU time and write a flame graph as SVG. Needs Ringlog
    #[arg(long, value_name = "FILE")]
    pub(crate) flame: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) baseline: BaselineArgs,
    #[arg(skip)]
    pub(crate) workload: Option<WorkloadFile>,
    /// In bytes; 0 is no backlog.
    #[arg(skip)]
    pub(crate) backlog_size: Option<u64>,
    /// The value of `--groups`.
    #[arg(skip)]
    pub(crate) groups: Option<usize>,
}

impl ProduceArgs {
    pub(crate) fn seconds(&self) -> f64 {
        let recorded = self.load.shape.as_ref().map(|it| it.shape.length_s());
        self.seconds.or(recorded).unwrap_or(10.0)
    }

    /// Returns `None` at full speed.
    pub(crate) fn records_per_s(&self) -> Option<u64> {
        self.rate.map(|it| it.records_per_s(self.record_size))
    }

    /// Returns the same load as a short run that keeps nothing and takes no extra measurements.
    pub(crate) fn trial(&self, seconds_max: f64) -> ProduceArgs {
        let mut trial = ProduceArgs {
            seconds: Some(self.seconds().min(seconds_max)),
            records: None,
            keep: false,
            disk: DiskArgs::default(),
            report: ReportArgs::default(),
            flame: None,
            counts: false,
            backlog_size: None,
            ..self.clone()
        };
        trial.load.warmup_seconds = None;
        trial
    }

    /// Returns whether the options give the topic a retention limit.
    pub(crate) fn has_retention(&self) -> bool {
        let mut overrides = self
            .load
            .broker
            .overrides
            .iter()
            .filter_map(|it| it.split_once('='));
        self.steady.is_some()
            || overrides.any(|(key, value)| is_retention_limit(key, value))
            || self
                .load
                .topic
                .configs()
                .iter()
                .any(|(key, value)| is_retention_limit(key, value))
    }

    pub(crate) fn topic_count(&self) -> usize {
        let of_shape = self.load.shape.as_ref().map(|it| it.shape.topics.len());
        let of_workload = self.workload.as_ref().map(|it| it.topic_count);
        of_shape.or(of_workload).unwrap_or(1)
    }

    /// Returns the number of consumer groups on each topic, if the run has consumers.
    pub(crate) fn group_count(&self) -> usize {
        let of_workload = self.workload.as_ref().map(|it| it.group_count);
        of_workload.or(self.groups).unwrap_or(1)
    }

    pub(crate) fn has_backlog(&self) -> bool {
        self.backlog_size > Some(0)
    }

    pub(crate) fn has_random_keys(&self) -> bool {
        self.workload.as_ref().is_some_and(|it| it.has_random_keys)
    }

    /// Returns `None` for a run without transactions.
    pub(crate) fn transaction_size(&self) -> Option<TransactionSize> {
        let time = self.transaction_ms.map(Duration::from_millis);
        let records = self.transaction_records.map(TransactionSize::Records);
        time.map(TransactionSize::Time).or(records)
    }

    pub(crate) fn has_transactions(&self) -> bool {
        let file = self.load.shape.as_ref();
        self.transaction_size().is_some() || file.is_some_and(|it| it.shape.has_transactions())
    }

    /// Loads the client properties, and checks them against the options for transactions.
    pub(crate) fn properties(&self) -> Result<ClientProperties> {
        let properties = self.load.properties()?;
        ensure!(
            properties.transactional_id().is_none() || self.transaction_size().is_some(),
            "transactional.id requires --transaction-ms or --transaction-records"
        );
        Ok(properties)
    }
}

#[derive(Args, Clone, Debug)]
pub(crate) struct ConsumeArgs {
    #[command(flatten)]
    pub(crate) broker: BrokerArgs,
    #[command(flatten)]
    pub(crate) report: ReportArgs,
    /// Directory kept by `bench produce --keep`, to read with a newly started embedded broker
    #[arg(long, value_name = "DIR", required_unless_present_any = EXTERNAL)]
    #[arg(conflicts_with_all = ["bootstrap_server", "topic"])]
    pub(crate) dir: Option<PathBuf>,
    /// Topic to read from an external cluster
    #[arg(long, requires = "external", required_unless_present = "dir")]
    pub(crate) topic: Option<String>,
    /// Fail unless the topic has exactly this many records
    #[arg(long, value_name = "N")]
    #[arg(value_parser = quantity::parse::<u64>)]
    pub(crate) records: Option<u64>,
    #[command(flatten)]
    pub(crate) reading: ReadingArgs,
    /// Read as members of a consumer group that has no offsets for the topic yet. Set
    /// group.protocol and other consumer properties with -X [default NAME: a new one]
    #[arg(long, value_name = "NAME", num_args = 0..=1)]
    pub(crate) group: Option<Option<String>>,
    /// Read as members of a share group that has no offsets for the topic yet, and count confirmed
    /// acceptances [default NAME: a new one]
    #[arg(long, value_name = "NAME", num_args = 0..=1, conflicts_with = "group")]
    pub(crate) queue: Option<Option<String>>,
    /// The consumers' fetch.max.bytes [default: 52428800]
    #[arg(long, value_name = "BYTES")]
    #[arg(value_parser = quantity::parse::<i32>)]
    fetch_max_bytes: Option<i32>,
    /// The consumers' max.partition.fetch.bytes [default: 1048576]
    #[arg(long, value_name = "BYTES")]
    #[arg(value_parser = quantity::parse::<i32>)]
    partition_fetch_bytes: Option<i32>,
}

impl ConsumeArgs {
    /// Loads the client properties, overridden by the options that stand for one.
    pub(crate) fn properties(&self) -> Result<ClientProperties> {
        let partition_bytes = self.partition_fetch_bytes;
        self.broker.load(
            ClientProperties::default(),
            &[
                PropertyOption::new("--fetch-max-bytes", "fetch.max.bytes", self.fetch_max_bytes),
                PropertyOption::new(
                    "--partition-fetch-bytes",
                    "max.partition.fetch.bytes",
                    partition_bytes,
                ),
                PropertyOption::new(
                    "--no-check",
                    "check.crcs",
                    self.reading.no_check.then_some(false),
                ),
            ],
        )
    }
}

pub(crate) const WORKER_COUNT: u16 = 8;

/// How records are read.
#[derive(Args, Clone, Debug)]
pub(crate) struct ReadingArgs {
    /// Number of consumer threads; the partitions are divided among them
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = thread_count())]
    pub(crate) consumers: usize,
    /// Only count records, without verifying their contents or CRCs
    #[arg(long)]
    pub(crate) no_check: bool,
    /// With --queue, the number of share consumers on each consumer thread [default: 8]
    #[arg(long, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) workers: Option<u16>,
}

impl Default for ReadingArgs {
    fn default() -> ReadingArgs {
        ReadingArgs {
            consumers: 1,
            no_check: false,
            workers: None,
        }
    }
}

#[derive(Args, Clone, Debug)]
pub(crate) struct LatencyArgs {
    #[command(flatten)]
    pub(crate) broker: BrokerArgs,
    #[command(flatten)]
    pub(crate) report: ReportArgs,
    /// Parent directory for the embedded broker's data [default: target/bench-data if ./target
    /// exists, otherwise bench-data]
    #[arg(long, value_name = "DIR", conflicts_with = "bootstrap_server")]
    pub(crate) dir: Option<PathBuf>,
    /// Acknowledgements required for each record [default: all]
    #[arg(long, value_parser = ACKS, allow_hyphen_values = true)]
    acks: Option<String>,
    #[command(flatten)]
    pub(crate) topic: TopicArgs,
    /// Size of each record's value
    #[arg(long, value_name = "BYTES", default_value_t = 100, value_parser = record_size)]
    pub(crate) record_size: usize,
    /// Number of records to measure
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    #[arg(value_parser = quantity::parse::<u64>)]
    pub(crate) records: u64,
    /// Number of warm-up records, which are not measured
    #[arg(long, value_name = "N", default_value_t = 2_000)]
    #[arg(value_parser = quantity::parse::<u64>)]
    pub(crate) warmup_records: u64,
    /// Also write the latencies as an HdrHistogram interval log
    #[arg(long, value_name = "FILE")]
    pub(crate) hdr_log: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) baseline: BaselineArgs,
}

impl LatencyArgs {
    /// Loads the client properties, overridden by `--acks`.
    pub(crate) fn properties(&self) -> Result<ClientProperties> {
        self.broker.load(
            self.topic.properties()?,
            &[PropertyOption::new("--acks", "acks", self.acks.as_ref())],
        )
    }
}

/// Returns whether a topic or broker setting makes retention delete data.
fn is_retention_limit(key: &str, value: &str) -> bool {
    let unit = key
        .trim()
        .trim_start_matches("log.")
        .strip_prefix("retention.");
    matches!(unit, Some("bytes" | "ms" | "minutes" | "hours")) && !value.trim().starts_with('-')
}

fn directory(text: &str) -> Result<PathBuf, &'static str> {
    Some(PathBuf::from(text))
        .filter(|it| it.is_dir())
        .ok_or("no such directory")
}

fn codec(name: &str) -> Result<Codec, String> {
    Codec::from_name(name).ok_or_else(|| "expected none, gzip, snappy, lz4 or zstd".to_owned())
}

pub(crate) fn client_count(text: &str) -> Result<usize, String> {
    quantity::within(text, 1..=CLIENT_COUNT_MAX as u64)
}

fn thread_count() -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..=THREAD_COUNT_MAX as u64)
}

pub(crate) fn rtt_ms(text: &str) -> Result<u64, String> {
    let rtt_ms = parse_milliseconds(text)?;
    if rtt_ms > RTT_MS_MAX {
        return Err(format!("must be at most {RTT_MS_MAX} ms"));
    }
    Ok(rtt_ms)
}

pub(crate) fn idle_partition_count(text: &str) -> Result<usize, String> {
    quantity::within(text, 0..=IDLE_PARTITION_COUNT_MAX)
}

pub(crate) fn record_size(text: &str) -> Result<usize, String> {
    let size: usize = quantity::parse(text)?;
    if size >= PAYLOAD_SIZE_MIN {
        Ok(size)
    } else {
        Err(format!(
            "must be at least {PAYLOAD_SIZE_MIN}, the size of the header used for verification"
        ))
    }
}

pub(crate) fn seconds(text: &str) -> Result<f64, String> {
    let seconds = parse_seconds(text)?;
    if (0.0..=f64::from(DAYS_MAX * 86_400)).contains(&seconds) {
        Ok(seconds)
    } else {
        Err(format!("must be between 0 and {DAYS_MAX} days"))
    }
}
