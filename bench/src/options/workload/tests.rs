use std::fs;

use anyhow::Result;
use clap::Parser;

use super::apply;
use super::fields::Fields;
use super::file::FIELDS;
use crate::commands::cli::{Cli, Command};
use crate::load::backlog::Backlog;
use crate::options::read_back::ReadBack;
use crate::options::{AckClass, ProduceArgs};
use crate::records::payload_pool::Content;

const ORDERS: &str = "\
# A comment.
name: 'orders: 3 topics'
topics: 3
partitionsPerTopic: 5
messageSize: 64
payloadFile: \"values/order.bin\"  # Above the file.
subscriptionsPerTopic: 2
consumerPerSubscription: 4
producersPerTopic: 2
producerRate: 12_000
testDurationMinutes: 2
";

fn load(yaml: &str, options: &str) -> Result<(ProduceArgs, ReadBack)> {
    let root = tempfile::tempdir().unwrap();
    for (path, contents) in [("values/order.bin", &*"x".repeat(64)), ("a/w.yaml", yaml)] {
        let path = root.path().join(path);
        fs::create_dir(path.parent().unwrap()).unwrap();
        fs::write(path, contents).unwrap();
    }
    let line = format!("bench e2e {options}");
    let Command::E2e(mut args) = Cli::parse_from(line.split_whitespace()).command else {
        panic!("not e2e");
    };
    let read_back = apply(&root.path().join("a/w.yaml"), &mut args.run)?;
    Ok((args.run, read_back))
}

/// Returns `ORDERS` with `line` in place of the field of that name.
fn with(line: &str) -> String {
    let name = line.split_inclusive(':').next().unwrap();
    let others = ORDERS.lines().filter(|it| !it.starts_with(name));
    others.chain([line]).collect::<Vec<_>>().join("\n")
}

#[test]
fn fields_become_options() {
    let windows = format!("\u{feff}---\r\n{}", ORDERS.replace('\n', "\r\n"));
    for yaml in [
        ORDERS,
        &windows,
        &with("consumerBacklogSizeGB: 0"),
        &with("sampleRateMillis: 1000"),
    ] {
        let (args, read_back) = load(yaml, "").unwrap();
        assert_eq!(read_back, ReadBack::Concurrently(Some(4)));
        assert_eq!((args.producers, args.partitions), (Some(6), Some(5)));
        assert_eq!((args.records_per_s(), args.record_size), (Some(12_000), 64));
        assert_eq!((args.seconds(), args.load.warmup_seconds()), (120.0, 60.0));
        assert_eq!((args.topic_count(), args.group_count()), (3, 2));
        assert_eq!(args.load.keys, None);
        assert_eq!(args.workload.unwrap().to_string(), "orders: 3 topics");
    }
    let (_, read_back) = load(&with("subscriptionsPerTopic: 0"), "").unwrap();
    assert_eq!(read_back, ReadBack::Never);
}

#[test]
fn keys_and_random_payloads_follow_the_file() {
    for (name, is_random) in [("KEY_ROUND_ROBIN", false), ("RANDOM_NANO", true)] {
        let (args, _) = load(&with(&format!("keyDistributor: {name}")), "").unwrap();
        assert_eq!(args.load.keys, Some(10_000));
        assert_eq!(args.workload.unwrap().has_random_keys, is_random);
    }
    let random = "useRandomizedPayloads: true\nrandomBytesRatio: .25\nrandomizedPayloadPoolSize: 9";
    let expected = Content::Random {
        random_share: 0.25,
        value_count: Some(9),
    };
    let (args, _) = load(&with(random), "").unwrap();
    assert_eq!(args.workload.unwrap().content, expected);
}

#[test]
fn options_replace_the_schedule_and_are_reported() {
    let (args, _) = load(&with("producerRate: 0"), "--rate 1k --seconds 3").unwrap();
    assert_eq!((args.records_per_s(), args.seconds()), (Some(1000), 3.0));
    let text = args.workload.unwrap().to_string();
    assert!(text.ends_with("(changed by --rate, --seconds)"), "{text}");
}

#[test]
fn a_backlog_and_a_rate_search_follow_the_file() {
    let (args, _) = load(
        &with("consumerBacklogSizeGB: 2\nbacklogDrainRatio: 0.5"),
        "",
    )
    .unwrap();
    assert_eq!(Backlog::of(&args), Some(Backlog::new(1 << 25, 0.5, 2)));
    let (args, _) = load(&with("producerRate: 0"), "").unwrap();
    assert!(args.rate.is_none() && args.workload.unwrap().is_rate_searched);
}

#[test]
fn errors_name_the_field() {
    for (line, words) in [
        ("delayMs: [1]", "line 12: the field `delayMs` is not"),
        ("consumerBacklogSizeGB: -5", "GB: -5`: expected a"),
        ("producerRate:", "`producerRate` is missing"),
        ("topics: 010", "line 11: `topics: 010`: expected a"),
        ("topics: 3000", "topics * producersPerTopic is 6000"),
        ("topics: 600", "consumerPerSubscription is 4800"),
        ("topics: {a: 1}", "`topics` must be a single value"),
        ("topics: 1\ntopics: 2", "`topics` appears twice"),
        ("messageSize: 35", "`messageSize: 35`: expected"),
        ("messageSize: 65", "64 bytes, but messageSize is 65"),
        ("payloadFile: absent", "absent`: no such file"),
        ("keyDistributor: ZIPF", "ZIPF`: expected NO_KEY"),
        ("useRandomizedPayloads: true", "PoolSize` is missing"),
        ("---\na: 1", "one YAML document"),
        ("name: 'open", "invalid YAML"),
        (&"#".repeat(65_536), "exceeds 64 KiB"),
    ] {
        let error = format!("{:#}", load(&with(line), "").unwrap_err());
        assert!(error.contains(words), "`{words}` is not in {error}");
    }
}

#[test]
fn a_document_that_is_no_flat_mapping_is_rejected() {
    let nested = "[".repeat(60_000);
    for yaml in ["", "# x", "x", "- a", "? [a]\n: b", "name: *a", &nested] {
        assert!(Fields::parse(yaml, &FIELDS).is_err(), "{yaml}");
    }
}

#[test]
fn no_corrupt_file_causes_a_panic() {
    let mut rejected_count = 0;
    for position in 0..ORDERS.len() {
        let (head, tail) = ORDERS.split_at(position);
        for inserted in "\0\t\n\"'&*!|>[{:%\u{e9}".chars() {
            let yaml = format!("{head}{inserted}{}", &tail[1..]);
            rejected_count += usize::from(Fields::parse(&yaml, &FIELDS).is_err());
        }
    }
    assert!(rejected_count > ORDERS.len());
}

const DRIVER: &str = "\
driverClass: io.openmessaging.benchmark.driver.kafka.KafkaBenchmarkDriver
replicationFactor: 5
reset: true
topicConfig: |
  flush.messages = 1
  retention.ms=9
commonConfig: bootstrap.servers=h:1
producerConfig: |
  linger.ms=7
  batch.size=900
consumerConfig: |
  fetch.min.bytes=8
";

fn with_driver(yaml: &str, options: &str) -> Result<ProduceArgs> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, yaml).unwrap();
    let words = ["bench", "e2e", "--driver", file.path().to_str().unwrap()];
    let words = words.into_iter().chain(options.split_whitespace());
    let Command::E2e(args) = Cli::try_parse_from(words)?.command else {
        panic!("not e2e");
    };
    args.run.properties().map(|_| args.run)
}

#[test]
fn options_override_a_driver_file() {
    let overrides = "--replication-factor 2 --topic-config retention.ms=1s -b g:2 -X linger.ms=3";
    for (options, factor, retention, expected) in [
        ("--no-profile", 5, "9", ["h:1", "7", "900", "8"]),
        (overrides, 2, "1000", ["g:2", "3", "900", "8"]),
    ] {
        let args = with_driver(&DRIVER.replace('\n', "\r\n"), options).unwrap();
        let (topic, properties) = (&args.load.topic, args.properties().unwrap());
        assert_eq!(topic.replication_factor(), Some(factor));
        assert_eq!(topic.configs()["retention.ms"], retention);
        assert_eq!(topic.mode(), Some(AckClass::P));
        let keys = [
            "bootstrap.servers",
            "linger.ms",
            "batch.size",
            "fetch.min.bytes",
        ];
        assert_eq!(keys.map(|key| properties.get(key).unwrap()), expected);
    }
}

#[test]
fn errors_of_a_driver_file_name_the_field() {
    for (from, to, options, words) in [
        ("KafkaB", "PulsarB", "", "expected the Kafka driver"),
        (": 5", ": 0", "", "line 2: `replicationFactor: 0`"),
        ("topicConfig", "topicConfigs", "", "`topicConfigs` is not"),
        ("=900", "=many", "", "producerConfig:2: batch.size=many"),
        ("", "", "--class kill-safe", "--class contradicts"),
    ] {
        let error = with_driver(&DRIVER.replace(from, to), options).unwrap_err();
        assert!(format!("{error:#}").contains(words), "{error:#}");
    }
}
