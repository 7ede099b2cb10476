//! The list of subcommands.

use std::ffi::OsString;

use clap::error::{ContextKind, ErrorKind};
use clap::{Parser, Subcommand};
use ringlog_node_cli::{ManArgs, parse_arguments};

use super::compare::{ClientArgs, CompareArgs};
use super::groups::GroupsArgs;
use super::help;
use super::record::RecordArgs;
use super::sweep::SweepArgs;
use crate::agents::AgentArgs;
use crate::options::replay::ReplayArgs;
use crate::options::{ConsumeArgs, EndToEndCommand, LatencyArgs, ProduceCommand};

/// Benchmark an embedded Ringlog broker or any Kafka cluster, and compare the result with the
/// limits of this machine
#[derive(Parser, Debug)]
#[command(name = "bench", version, max_term_width = 100)]
#[command(after_help = "Rates, sizes and record counts take suffixes: 10k, 1.5M, 64Ki, 20MB/s.")]
#[command(mut_subcommands = help::arrange)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Produce at full speed or at a fixed rate, and report throughput, latency and CPU time
    Produce(Box<ProduceCommand>),
    /// Run producers and a consumer group together, and report both rates, end-to-end latency and
    /// lag
    E2e(Box<EndToEndCommand>),
    /// Find the highest rate or scale of a --shape, or the headroom of a --rate, under a p99 bound
    Sweep(Box<SweepArgs>),
    /// Read and verify the records that `produce --keep` wrote
    Consume(ConsumeArgs),
    /// Send one record at a time, and report acknowledgement and end-to-end latency
    Latency(LatencyArgs),
    /// Find a broker's limit with prepared requests, which cost the client almost no CPU time
    Replay(Box<ReplayArgs>),
    /// Write the shape of a cluster's load to a file for --shape, without keys, values or headers
    Record(Box<RecordArgs>),
    /// Measure the group coordinator and the log cleaner of an external broker
    Groups(GroupsArgs),
    /// Run the same workloads on several brokers in alternation, and report their ratios
    Compare(Box<CompareArgs>),
    /// Produce to an external broker with Kafka's Java client or librdkafka, and report as JSON
    Client(Box<ClientArgs>),
    /// Generate load for a `produce`, `e2e` or `sweep` that names this machine in --agents
    Agent(AgentArgs),
    /// Write the man pages to a directory
    Man(ManArgs),
}

/// The options that describe an external cluster.
const EXTERNAL_OPTIONS: [&str; 4] = [
    "--no-profile",
    "--metrics-url",
    "--broker-pid",
    "--broker-dir",
];

/// Parses the process's arguments, or exits with a message.
pub(crate) fn parse() -> Command {
    let arguments = Vec::from_iter(std::env::args_os());
    let error = match Cli::try_parse_from(&arguments) {
        Ok(cli) => return cli.command,
        Err(error) => error,
    };
    match explain(&error, &arguments) {
        Some(text) => clap::Error::raw(error.kind(), text + "\n").exit(),
        None => parse_arguments::<Cli>().command,
    }
}

/// Says what the user probably meant, where clap's message would mislead.
fn explain(error: &clap::Error, arguments: &[OsString]) -> Option<String> {
    let subject = error.get(ContextKind::InvalidArg)?.to_string();
    let is_given = |name: &&str| {
        let mut texts = arguments.iter().filter_map(|it| it.to_str());
        texts.any(|it| it.split('=').next() == Some(*name))
    };
    let is_replay = arguments.get(1).is_some_and(|it| it == "replay");
    match error.kind() {
        ErrorKind::UnknownArgument if is_replay && ["--shape", "--scale"].contains(&&*subject) => {
            let text = "`bench replay` sends prepared requests; to replay a recording, use \
                        `bench produce --shape FILE`";
            Some(text.to_owned())
        }
        ErrorKind::MissingRequiredArgument if subject.contains("--bootstrap-server") => {
            let option = EXTERNAL_OPTIONS.into_iter().find(is_given)?;
            Some(format!(
                "{option} applies to an external cluster; name one with -b HOST:PORT, or omit \
                 {option} to measure a broker that bench starts"
            ))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn a_common_mistake_gets_the_command_that_was_meant() {
        for (line, expected) in [
            ("replay --shape load.json", Some("bench produce --shape")),
            ("replay --shape=load.json", Some("bench produce --shape")),
            ("produce --no-profile", Some("omit --no-profile")),
            ("e2e --broker-pid=3", Some("omit --broker-pid")),
            ("produce -b h:1 --no-profile --tolerance 5", None),
            ("latency --shape load.json", None),
            ("consume", None),
        ] {
            let arguments = Vec::from_iter(format!("bench {line}").split(' ').map(OsString::from));
            let text = explain(&Cli::try_parse_from(&arguments).unwrap_err(), &arguments);
            assert_eq!(text.is_some(), expected.is_some(), "{line}: {text:?}");
            assert!(
                text.zip(expected).is_none_or(|(a, b)| a.contains(b)),
                "{line}"
            );
        }
    }

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
        let parse = |line: &str| Cli::try_parse_from(line.split(' '));
        let headline = parse("bench produce --acks all").expect("the command of the README");
        let Command::Produce(args) = headline.command else {
            panic!("produce");
        };
        let options = crate::load::producer::options(&args.run.properties().unwrap()).unwrap();
        assert!(options.is_idempotent && options.acks == ringlog_client::client::Acks::All);
        for good in [
            "bench produce --acks -1 --class p --verify --json",
            "bench produce --acks 0 --idempotent false --verify cold",
            "bench produce --bootstrap-server h:1 --broker-pid 3 --idempotent",
            "bench produce --class kill-safe --seconds 2m --warmup-seconds PT1S --linger-ms 1s",
            "bench consume --command-config f --topic t --broker-pid 3",
            "bench consume --dir x -X fetch.min.bytes=2",
            "bench consume --dir x",
            "bench consume --bootstrap-server h:1 --topic t --no-check",
            "bench e2e --consumers 2 --rate 10 --brokers 3 --html a --hdr-log b",
            "bench e2e -b h:1 --metrics-url http://h:2,http://h:3",
            "bench sweep --p99-ms 0.5 --partitions 1,8 --record-size 100,1000 --connections 1,2",
            "bench produce --rate 10k --records 1M --max-bytes 2GiB --record-size 1Ki --keys 1k",
            "bench e2e --workload w --rate 1k --baseline a --baseline b --tolerance 5% --flame f",
            "bench sweep --min-rate 1k --max-rate 1.5M --compressibility 0.5",
            "bench sweep --rate 200MB/s --groups 3 --class power-safe,kill-safe --max-rate 1GB/s",
            "bench e2e --rate 20MB/s --groups 3",
            "bench client java -b h:1 --rate 20MB/s",
            "bench groups -b h:1 compaction --rate 20MB/s",
            "bench e2e --steady --counts --seconds 3d --producers 1k",
            "bench latency --class K -o a=b -o c=d",
        ] {
            parse(good).unwrap_or_else(|error| panic!("{good}: {error}"));
        }
    }

    #[test]
    fn bad_and_contradicting_options_are_rejected() {
        for bad in [
            "bench produce --record-size 27",
            "bench produce --acks 2",
            "bench produce --broker-rtt-ms 4",
            "bench produce --broker-rtt-ms 4 -b h:1",
            "bench produce --brokers 3 --broker-rtt-ms 2s",
            "bench produce --idle-partitions 1M",
            "bench produce --brokers 3 --bootstrap-server h:1",
            "bench produce --shards 2 --bootstrap-server h:1",
            "bench produce --keys 4 --spread",
            "bench produce --transaction-ms 5 --transaction-records 5",
            "bench produce --transaction-records 0",
            "bench produce --brokers 3 --keep",
            "bench produce --metrics-url http://h:2",
            "bench e2e --consumers 0",
            "bench e2e --workload w --record-size 100",
            "bench produce --rate 0k",
            "bench produce --compressibility 50",
            "bench produce --compressibility 0 --payload-file f",
            "bench produce --tolerance 5",
            "bench sweep --p99-ms 0",
            "bench sweep --record-size 100,5",
            "bench produce --class power-safe,kill-safe",
            "bench produce --class power-safe --class kill-safe",
            "bench produce --groups 3",
            "bench e2e --workload w --groups 3",
            "bench client java -b h:1",
            "bench consume",
            "bench consume --topic t",
            "bench consume --bootstrap-server h:1",
            "bench produce --steady --verify",
            "bench produce --steady 0",
            "bench produce --find-producers --rate 1k",
            "bench e2e --find-producers --workload w",
            "bench produce --seconds 31d",
            "bench produce --broker-dir .",
            "bench produce --seconds -3",
        ] {
            Cli::try_parse_from(bad.split(' ')).expect_err(bad);
        }
    }
}
