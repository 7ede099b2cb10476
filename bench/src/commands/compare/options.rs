//! The command line of `bench compare`.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::builder::ArgPredicate;
use clap::{ArgGroup, Args};

use super::figures::Figure;
use super::variants::VariantArgs;
use crate::options::measuring::DRAIN_SECONDS;
use crate::options::quantity;
use crate::options::shape::{self, ShapeFile};
use crate::options::{idle_partition_count, rtt_ms, seconds};

const BROKERS: &str = "Brokers";
const LOAD: &str = "Load";
const OUTPUT: &str = "Output";
const NAME_LENGTH_MAX: usize = 32;
/// Keys that keep a started broker on its address and its data in the run's directory.
const RESERVED_KEYS: [&str; 4] = ["listeners", "advertised.listeners", "log.dirs", "log.dir"];
/// The options that only apply to a new measurement.
const MEASURING: [&str; 36] = [
    "class",
    "replicas",
    "client",
    "shape",
    "scale",
    "attempts",
    "warm_memory",
    "agents",
    "secret_file",
    "listen",
    "steady",
    "counts",
    "broker_rtt_ms",
    "idle_partitions",
    "options",
    "strict",
    "seconds_max",
    "ringlog",
    "no_ringlog",
    "overrides",
    "kafka",
    "kafka_jars",
    "kafka_overrides",
    "broker",
    "broker_pid",
    "broker_config",
    "workloads",
    "rounds",
    "seconds",
    "warmup_seconds",
    "raw_seconds",
    "drain_seconds",
    "properties",
    "dir",
    "max_bytes",
    "list",
];

#[derive(Args, Clone, Debug)]
#[command(group = ArgGroup::new("started_kafka").args(["kafka", "kafka_jars"]))]
pub(crate) struct CompareArgs {
    /// Start a Ringlog broker, given as `[NAME=][PROGRAM] [-o KEY=VALUE]...` (repeatable)
    /// [default: one, from the ringlog beside this program or on PATH]
    #[arg(long, value_name = "BROKER", value_parser = ringlog, help_heading = BROKERS)]
    #[arg(allow_hyphen_values = true)]
    pub(super) ringlog: Vec<RinglogOption>,
    /// Start no Ringlog broker
    #[arg(long, conflicts_with_all = ["ringlog", "overrides"], help_heading = BROKERS)]
    pub(super) no_ringlog: bool,
    /// Configuration override for every started Ringlog broker (repeatable)
    #[arg(short = 'o', long = "override", value_name = "KEY=VALUE", help_heading = BROKERS)]
    #[arg(value_parser = broker_setting)]
    pub(super) overrides: Vec<String>,
    /// Start Apache Kafka, which Maven downloads once. Needs Java 17 or later
    /// [default VERSION: 4.4.0]
    #[arg(long, value_name = "VERSION", value_parser = kafka_version, help_heading = BROKERS)]
    #[arg(num_args = 0..=1, default_missing_value = "4.4.0")]
    pub(super) kafka: Option<String>,
    /// Start Apache Kafka from an installation, or from a directory of its jars
    #[arg(long, value_name = "DIR", help_heading = BROKERS)]
    pub(super) kafka_jars: Option<PathBuf>,
    /// Configuration override for the started Kafka (repeatable)
    #[arg(short = 'k', long = "kafka-override", value_name = "KEY=VALUE")]
    #[arg(value_parser = broker_setting, requires = "started_kafka", help_heading = BROKERS)]
    pub(super) kafka_overrides: Vec<String>,
    /// Include a broker that is already running (repeatable)
    #[arg(long, value_name = "NAME=HOST:PORT", value_parser = running, help_heading = BROKERS)]
    pub(super) broker: Vec<Named<String>>,
    /// Process ID of a local --broker, to report its CPU time (repeatable)
    #[arg(long, value_name = "NAME=PID", value_parser = process_id, help_heading = BROKERS)]
    pub(super) broker_pid: Vec<Named<u32>>,
    /// Client properties file for a --broker, such as one for TLS and SASL (repeatable)
    #[arg(long, value_name = "NAME=FILE", value_parser = client_file, help_heading = BROKERS)]
    pub(super) broker_config: Vec<Named<String>>,
    /// Address of this machine on which the started brokers serve --agents, without authentication
    #[arg(long, value_name = "IP", value_parser = own_address, help_heading = BROKERS)]
    #[arg(requires = "agents")]
    pub(super) listen: Option<IpAddr>,

    /// List the workloads and exit; with --class, --replicas or --client, those that would run
    #[arg(long, help_heading = LOAD)]
    pub(super) list: bool,
    /// Workloads to run, separated by commas, or `all` [default: those that --list marks; all with
    /// --update]
    #[arg(long, value_name = "NAME", value_delimiter = ',', num_args = 1.., help_heading = LOAD)]
    pub(super) workloads: Vec<String>,
    #[command(flatten)]
    pub(super) variants: VariantArgs,
    /// Replay the busiest --seconds of a file of `bench record`. --list then shows its workloads
    #[arg(long, value_name = "FILE", value_parser = shape::file, help_heading = LOAD)]
    pub(super) shape: Option<ShapeFile>,
    /// Multiply the rates and the producers of --shape by this [default: 1]
    #[arg(long, value_name = "FACTOR", value_parser = shape::scale, help_heading = LOAD)]
    #[arg(requires = "shape")]
    pub(super) scale: Option<f64>,
    /// Replace a workload's options, which --list shows after the mode and before the length
    /// (repeatable; a workload runs once for each)
    #[arg(long, value_name = "NAME=OPTIONS", value_parser = setting, help_heading = LOAD)]
    pub(super) options: Vec<String>,
    /// Run the clients on these machines, separated by commas, which run `bench agent`; a missing
    /// port is 9650
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', help_heading = LOAD)]
    #[arg(requires = "secret_file", conflicts_with = "steady")]
    pub(super) agents: Vec<String>,
    /// File with the secret of the agents
    #[arg(long, value_name = "FILE", requires = "agents", help_heading = LOAD)]
    pub(super) secret_file: Option<PathBuf>,
    /// Round-trip time between the brokers of the `-delay` workloads [default: 20]
    #[arg(long, value_name = "TIME", value_parser = rtt_ms, help_heading = LOAD)]
    pub(super) broker_rtt_ms: Option<u64>,
    /// Number of idle partitions in `replicated-light-idle` [default: 3000]
    #[arg(long, value_name = "N", value_parser = idle_partition_count, help_heading = LOAD)]
    pub(super) idle_partitions: Option<usize>,
    /// If a run is invalid, shorter than 3 s or meets a busy JIT compiler, repeat its round on all
    /// brokers for up to TIME, and then leave the round out of the figures [default TIME: 300]
    #[arg(long, value_name = "TIME", value_parser = seconds, help_heading = LOAD)]
    #[arg(num_args = 0..=1, default_missing_value = "300")]
    pub(super) strict: Option<f64>,
    /// With --strict, run a round at most this many times
    #[arg(long, value_name = "N", default_value_t = 10, requires = "strict", help_heading = LOAD)]
    #[arg(value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=100))]
    pub(super) attempts: usize,
    /// Touch and free this much memory before each run, for virtual machines in which memory that
    /// has been free for a while is slow
    #[arg(long, value_name = "BYTES", value_parser = quantity::parse::<usize>, help_heading = LOAD)]
    pub(super) warm_memory: Option<usize>,
    /// Run the full-speed workloads of `bench produce` with --steady, and add their tail latencies
    #[arg(long, value_name = "BYTES", num_args = 0..=1, help_heading = LOAD)]
    #[arg(value_parser = quantity::positive::<u64>)]
    pub(super) steady: Option<Option<u64>>,
    /// Run the workloads of `bench produce` and `bench e2e` with --counts, and add those rows
    #[arg(long, help_heading = LOAD)]
    pub(super) counts: bool,
    /// Skip further rounds that would exceed this total time. Every workload runs at least once
    #[arg(long, value_name = "TIME", value_parser = seconds, help_heading = LOAD)]
    pub(super) seconds_max: Option<f64>,
    /// Number of runs of each workload on each broker
    #[arg(long, value_name = "N", default_value_t = 3, help_heading = LOAD)]
    #[arg(value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..=100))]
    pub(super) rounds: usize,
    /// Length of each run: seconds, or a duration such as 1m. With --shape, the default is 10
    #[arg(long, value_name = "TIME", default_value_t = 3.0, help_heading = LOAD)]
    #[arg(default_value_if("shape", ArgPredicate::IsPresent, "10"))]
    #[arg(value_parser = run_seconds)]
    pub(super) seconds: f64,
    /// Length of the load that warms up each broker before the first round; at most 2 s for a
    /// started Ringlog, which has no JIT compiler
    #[arg(long, value_name = "TIME", default_value_t = 20.0, help_heading = LOAD)]
    #[arg(value_parser = seconds)]
    pub(super) warmup_seconds: f64,
    /// A fifth of the length of each measurement of the disk limit; 0 skips them
    #[arg(long, value_name = "TIME", default_value_t = 1.0, help_heading = LOAD)]
    #[arg(value_parser = seconds)]
    pub(super) raw_seconds: f64,
    /// How long the count of disk bytes continues after each run, to include deferred writes
    #[arg(long, value_name = "TIME", default_value_t = DRAIN_SECONDS, help_heading = LOAD)]
    #[arg(value_parser = seconds)]
    pub(super) drain_seconds: f64,
    /// Kafka client property for every run (repeatable)
    #[arg(short = 'X', long = "command-property", value_name = "KEY=VALUE", help_heading = LOAD)]
    #[arg(value_parser = setting)]
    pub(super) properties: Vec<String>,
    /// Parent directory for the started brokers' data [default: target/bench-data if ./target
    /// exists, otherwise bench-data]
    #[arg(long, value_name = "DIR", help_heading = LOAD)]
    pub(super) dir: Option<PathBuf>,
    /// End a run after this many bytes [default: 8 GiB, or half of the free space if that is less]
    #[arg(long, value_name = "BYTES", help_heading = LOAD)]
    #[arg(value_parser = quantity::parse::<u64>)]
    pub(super) max_bytes: Option<u64>,

    /// The broker that the ratios divide by [default: Kafka, else the first --broker, else the
    /// first --ringlog]
    #[arg(long, value_name = "NAME", help_heading = OUTPUT)]
    pub(super) baseline: Option<String>,
    /// Print the result as JSON
    #[arg(long, help_heading = OUTPUT)]
    pub(super) json: bool,
    /// Write the result as JSON, for --from
    #[arg(long, value_name = "FILE", help_heading = OUTPUT)]
    pub(super) save: Option<PathBuf>,
    /// Write a self-contained HTML report
    #[arg(long, value_name = "FILE", help_heading = OUTPUT)]
    pub(super) html: Option<PathBuf>,
    /// Write an SVG chart of the ratios
    #[arg(long, value_name = "FILE", help_heading = OUTPUT)]
    pub(super) svg: Option<PathBuf>,
    /// With --from, the chart's rows, separated by commas, as the JSON's `summary` names them
    #[arg(long, value_name = "WORKLOAD:FIGURE", value_parser = row_name, help_heading = OUTPUT)]
    #[arg(value_delimiter = ',', requires_all = ["svg", "from"])]
    pub(super) svg_rows: Vec<Named<Figure>>,
    /// Replace the text between the `bench compare` markers of a Markdown file
    #[arg(long, value_name = "FILE", help_heading = OUTPUT)]
    pub(super) update: Option<PathBuf>,
    /// Render the result that --save or --json wrote, instead of measuring
    #[arg(long, value_name = "FILE", conflicts_with_all = MEASURING, help_heading = OUTPUT)]
    pub(super) from: Option<PathBuf>,
}

impl CompareArgs {
    /// Returns until when a round that starts now may be repeated.
    pub(super) fn repeat_deadline(&self) -> Instant {
        Instant::now() + Duration::from_secs_f64(self.strict.unwrap_or(0.0))
    }
}

/// The value of one `--ringlog`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RinglogOption {
    pub(super) name: Option<String>,
    pub(super) program: Option<PathBuf>,
    pub(super) overrides: Vec<String>,
}

/// An option's value that begins with a name.
#[derive(Clone, Debug)]
pub(super) struct Named<T> {
    pub(super) name: String,
    pub(super) value: T,
}

/// Only ` -o ` separates the parts, so a path may contain spaces.
pub(super) fn ringlog(text: &str) -> Result<RinglogOption, String> {
    let text = text.trim();
    let is_name =
        |head: &str| !(head.contains('/') || head.contains(" -") || head.starts_with('-'));
    let (name, rest) = match text.split_once('=') {
        Some((head, rest)) if is_name(head) => (Some(broker_name(head)?), rest),
        _ => (None, text),
    };
    let rest = format!(" {rest} ");
    let mut parts = rest.split(" -o ").map(str::trim);
    let program = parts.next().filter(|program| !program.is_empty());
    if program.is_some_and(|program| program.starts_with('-')) {
        return Err("expected '[NAME=][PROGRAM] [-o KEY=VALUE]...'".to_owned());
    }
    Ok(RinglogOption {
        name,
        program: program.map(PathBuf::from),
        overrides: parts.map(broker_setting).collect::<Result<_, _>>()?,
    })
}

fn broker_name(text: &str) -> Result<String, String> {
    let name = text.trim();
    let length = name.chars().count();
    if (1..=NAME_LENGTH_MAX).contains(&length) && !name.contains(char::is_control) {
        Ok(name.to_owned())
    } else {
        Err(format!(
            "a broker's name must have 1 to {NAME_LENGTH_MAX} printable characters"
        ))
    }
}

fn row_name(text: &str) -> Result<Named<Figure>, String> {
    let expected = "expected WORKLOAD:FIGURE, such as defaults:mb_per_s";
    let (name, figure) = text.split_once(':').ok_or(expected)?;
    Ok(Named {
        name: name.trim().to_owned(),
        value: serde_json::from_value(figure.trim().into()).map_err(|it| it.to_string())?,
    })
}

fn running(text: &str) -> Result<Named<String>, String> {
    let expected = "expected NAME=HOST:PORT, such as staging=localhost:9092";
    let (name, address) = text.split_once('=').ok_or(expected)?;
    let (_, port) = address.rsplit_once(':').ok_or(expected)?;
    port.trim().parse::<u16>().map_err(|_| expected)?;
    Ok(Named {
        name: broker_name(name)?,
        value: address.trim().to_owned(),
    })
}

fn own_address(text: &str) -> Result<IpAddr, &'static str> {
    let address = text
        .parse::<IpAddr>()
        .ok()
        .filter(|it| !it.is_unspecified());
    address.ok_or("expected one IP address of this machine, without a port")
}

fn process_id(text: &str) -> Result<Named<u32>, String> {
    let expected = "expected NAME=PID, with the name of a --broker";
    let (name, id) = text.split_once('=').ok_or(expected)?;
    Ok(Named {
        name: broker_name(name)?,
        value: id.trim().parse().map_err(|_| expected)?,
    })
}

fn client_file(text: &str) -> Result<Named<String>, String> {
    let expected = "expected NAME=FILE, with the name of a --broker";
    let (name, file) = text.split_once('=').ok_or(expected)?;
    Ok(Named {
        name: broker_name(name)?,
        value: file.to_owned(),
    })
}

pub(super) fn setting(text: &str) -> Result<String, String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => Ok(format!("{}={value}", key.trim())),
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}

fn broker_setting(text: &str) -> Result<String, String> {
    let setting = setting(text)?;
    match setting.split_once('=') {
        Some((key, _)) if RESERVED_KEYS.contains(&key) => Err(format!(
            "`{key}` is set by bench; use --dir, or start the broker yourself and use --broker"
        )),
        _ => Ok(setting),
    }
}

/// The version becomes part of a path and of a POM file.
fn kafka_version(text: &str) -> Result<String, String> {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || it == '.' || it == '-';
    let major = text.split_once('.').and_then(|(it, _)| it.parse().ok());
    if major >= Some(4_u32) && text.chars().all(is_plain) {
        Ok(text.to_owned())
    } else {
        Err("expected a Kafka release from 4.0.0 on, such as 4.4.0".to_owned())
    }
}

fn run_seconds(text: &str) -> Result<f64, String> {
    let length = seconds(text)?;
    if length >= 0.1 {
        Ok(length)
    } else {
        Err("must be at least 0.1 seconds".to_owned())
    }
}
