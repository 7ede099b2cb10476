//! The layout of the help: `-h` has a command's main options and two examples, and `--help` groups
//! all the others.

use clap::{Arg, Command};

/// An option's long name, and its text in `-h`.
type Brief = (&'static str, &'static str);

const SERVER: Brief = (
    "bootstrap-server",
    "Use this cluster instead of starting a broker",
);
const ACKS: Brief = ("acks", "[default: all]");
const RATE: Brief = (
    "rate",
    "Records per second, or 20MB/s [default: full speed]",
);
const SECONDS: Brief = ("seconds", "Length of the measurement [default: 10]");
const PARTITIONS: Brief = ("partitions", "Number of partitions [default: 8 per core]");
const RECORD_SIZE: Brief = ("record-size", "Size of each value");
const PRODUCERS: Brief = ("producers", "Number of producers [default: by the cores]");
const BROKERS: Brief = ("brokers", "Start a local cluster of this size");
const SHAPE: Brief = ("shape", "Replay a file of `bench record`");
const DIR: Brief = ("dir", "Where a started broker writes");
const DETAILS: Brief = ("details", "Print all figures");
const JSON: Brief = ("json", "Print the report as JSON");
const HTML: Brief = ("html", "Also write a page with charts");

struct Summary {
    command: &'static str,
    /// Empty if all options fit on a screen.
    main: &'static [Brief],
    examples: [&'static str; 2],
}

const SUMMARIES: [Summary; 11] = [
    Summary {
        command: "produce",
        main: &[
            SERVER,
            ACKS,
            RATE,
            SECONDS,
            PARTITIONS,
            RECORD_SIZE,
            PRODUCERS,
            (
                "find-producers",
                "Add producers until the rate stops rising",
            ),
            ("verify", "Check every record"),
            DIR,
            DETAILS,
            HTML,
        ],
        examples: ["--acks all", "-b broker1:9092 --rate 10k --verify"],
    },
    Summary {
        command: "e2e",
        main: &[
            SERVER,
            ACKS,
            RATE,
            SECONDS,
            PARTITIONS,
            RECORD_SIZE,
            PRODUCERS,
            ("consumers", "Members of the group [default: by the cores]"),
            BROKERS,
            DIR,
            DETAILS,
            HTML,
        ],
        examples: ["--rate 10k", "-b broker1:9092 --rate 100k --consumers 4"],
    },
    Summary {
        command: "sweep",
        main: &[
            SERVER,
            ("p99-ms", "The bound for p99 latency"),
            ("rate", "Find the headroom of this load, such as 200MB/s"),
            ("partitions", "Numbers of partitions, separated by commas"),
            ("record-size", "Value sizes, separated by commas"),
            ("groups", "Add groups, and bound the end-to-end latency"),
            ("seconds", "Length of each step"),
            SHAPE,
            BROKERS,
            DIR,
            HTML,
        ],
        examples: [
            "--rate 200MB/s --brokers 3 --groups 3 --class power-safe,kill-safe",
            "--p99-ms 50 --partitions 1,16",
        ],
    },
    Summary {
        command: "consume",
        main: &[
            ("dir", "A directory that `produce --keep` left"),
            SERVER,
            ("topic", "The topic to read from that cluster"),
            ("records", "Fail unless it has this many records"),
            ("consumers", "Number of consumer threads"),
            ("group", "Read as a consumer group"),
            ("queue", "Read as a share group"),
            ("no-check", "Only count the records"),
            JSON,
            HTML,
        ],
        examples: ["--dir KEPT", "-b broker1:9092 --topic KEPT --group"],
    },
    Summary {
        command: "latency",
        main: &[
            SERVER,
            ACKS,
            ("records", "Number of records to measure"),
            RECORD_SIZE,
            DIR,
            JSON,
            HTML,
        ],
        examples: ["--acks all", "-b broker1:9092 --records 1k"],
    },
    Summary {
        command: "replay",
        main: &[
            SERVER,
            ("seconds", "Length of the measurement"),
            ("partitions", "Number of partitions"),
            RECORD_SIZE,
            ("batch-size", "Size of each batch"),
            ("connections", "Connections to each leader"),
            ("in-flight", "Requests in flight on each connection"),
            DIR,
            JSON,
        ],
        examples: ["--seconds 10", "-b broker1:9092 --connections 8"],
    },
    Summary {
        command: "compare",
        main: &[
            ("kafka", "Start Apache Kafka; needs Java 17 and Maven"),
            ("broker", "Include a running broker (repeatable)"),
            ("list", "List the workloads"),
            (
                "workloads",
                "Workloads to run, separated by commas, or `all`",
            ),
            ("class", "Their modes"),
            SHAPE,
            ("rounds", "Runs of each workload on each broker"),
            ("seconds", "Length of each run"),
            DIR,
            ("save", "Write the result as JSON, for --from"),
            HTML,
        ],
        examples: ["--kafka --html report.html", "--broker prod=broker1:9092"],
    },
    Summary {
        command: "client",
        main: &[
            ("bootstrap-server", "The cluster to produce to"),
            ("broker-pid", "Report the CPU time of this process"),
            RATE,
            ("seconds", "Length of the measurement"),
            ("partitions", "Number of partitions"),
            RECORD_SIZE,
        ],
        examples: [
            "java -b broker1:9092 --rate 20MB/s",
            "librdkafka -b broker1:9092",
        ],
    },
    Summary {
        command: "record",
        main: &[],
        examples: [
            "-b kafka1:9092 --all-topics --output load.json",
            "-b kafka1:9092 --topic orders --ago 2h --output load.json",
        ],
    },
    Summary {
        command: "groups",
        main: &[],
        examples: ["-b broker1:9092 commits", "-b broker1:9092 compaction"],
    },
    Summary {
        command: "agent",
        main: &[],
        examples: [
            "--listen 10.0.0.11 --secret-file secret",
            "--listen 10.0.0.11 --secret-file secret --command-config tls.properties",
        ],
    },
];

/// The headings of `--help` and their options, for those that declare no heading.
const GROUPS: [(&str, &str); 7] = [
    (
        "Brokers",
        "brokers broker-rtt-ms shards override broker-pid broker-dir metrics-url no-profile",
    ),
    (
        "Topic",
        "class replication-factor topic-config idle-partitions keep steady",
    ),
    (
        "Clients",
        "command-config command-property acks batch-size linger-ms request-size buffer-memory \
         compression in-flight idempotent transaction-ms transaction-records fetch-max-bytes \
         partition-fetch-bytes workers read-twice tail kafka-jars agents secret-file producers \
         consumers groups",
    ),
    (
        "Load",
        "records max-bytes warmup-seconds warmup-records find-producers keys spread payload-file \
         compressibility backlog shape scale workload driver",
    ),
    ("Search", "min-rate max-rate max-scale max-steps"),
    (
        "Further measurements",
        "raw-seconds counts disk-bytes drain-seconds flame",
    ),
    ("Output", "json hdr-log baseline tolerance"),
];

/// Arranges the help of one subcommand.
pub(super) fn arrange(command: Command) -> Command {
    let Some(summary) = SUMMARIES.iter().find(|it| it.command == command.get_name()) else {
        return command;
    };
    let (name, [first, second]) = (summary.command, summary.examples);
    let examples = format!("Examples:\n  bench {name} {first}\n  bench {name} {second}");
    if summary.main.is_empty() {
        return command.after_help(examples);
    }
    // Headings appear in the order of their first options, and `mut_arg` moves an option last.
    let options = command.get_arguments().filter(|it| !it.is_positional());
    let mut options = Vec::from_iter(options.map(|it| (group_of(it), it.get_id().clone())));
    options.sort_by_key(|it| it.0);
    let command = options.into_iter().fold(command, |command, (_, id)| {
        command.mut_arg(id, |option| place(option, summary.main))
    });
    command
        .after_help(format!("{examples}\n\n--help lists all options."))
        .after_long_help(examples)
}

fn group_of(option: &Arg) -> Option<usize> {
    let name = option
        .get_long()
        .filter(|_| option.get_help_heading().is_none())?;
    (GROUPS.iter()).position(|it| it.1.split(' ').any(|it| it == name))
}

fn place(option: Arg, main: &[Brief]) -> Arg {
    let Some(index) = main.iter().position(|it| option.get_long() == Some(it.0)) else {
        let option = option.hide_short_help(true);
        return match group_of(&option) {
            Some(index) => option.help_heading(GROUPS[index].0),
            None => option,
        };
    };
    let text = option.get_long_help().or(option.get_help()).cloned();
    let option = option
        .long_help(text.unwrap_or_default())
        .help(main[index].1);
    option.help_heading(None).display_order(index)
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::*;
    use crate::commands::cli::Cli;

    #[test]
    fn the_short_help_fits_a_screen_and_every_other_option_has_a_group() {
        let mut cli = Cli::command();
        cli.build();
        for summary in &SUMMARIES {
            let command = cli.find_subcommand_mut(summary.command).unwrap();
            let text = command.render_help().to_string();
            assert!(text.lines().count() <= 24, "{text}");
            let is_narrow = |line: &str| line.len() <= 100;
            assert!(
                summary.main.is_empty() || text.lines().all(is_narrow),
                "{text}"
            );
            for (name, _) in summary.main {
                assert!(text.contains(&format!(" --{name} ")), "{name}: {text}");
            }
            for option in command
                .get_arguments()
                .filter(|it| it.is_hide_short_help_set())
            {
                assert!(option.get_help_heading().is_some(), "{option}");
            }
        }
    }

    #[test]
    fn the_examples_are_valid() {
        for summary in &SUMMARIES {
            // The parser reads a shape.
            for example in summary.examples.iter().filter(|it| !it.contains("--shape")) {
                let line = format!("bench {} {example}", summary.command);
                Cli::try_parse_from(line.split(' ')).unwrap_or_else(|it| panic!("{line}: {it}"));
            }
        }
    }
}
