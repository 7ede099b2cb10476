//! Conventions that the commands share: tables, JSON, durations, suggestions and closed pipes.

use ringlog_protocol::batch::{BatchBuilder, BatchOptions, Header};
use serde_json::{Value, json};

use crate::broker::{TestBroker, directory};
use crate::process::{BrokerProcess, start_in_vain};
use crate::program::{ringlog, run_against};
use crate::records::{batch, now};
use crate::topics::{create, produce};

/// Starts a broker with records in `orders-0` and `payments-0`, and none in `orders-1`.
fn broker_with_topics() -> TestBroker {
    let broker = TestBroker::start(&[
        "group.initial.rebalance.delay.ms=0",
        "offsets.topic.num.partitions=1",
        "auto.create.topics.enable=false",
    ]);
    let mut wire = broker.connect();
    let orders = create(&mut wire, "orders", 2, &[]);
    produce(&mut wire, &orders, 0, &batch(&["a", "b"]));
    let payments = create(&mut wire, "payments", 1, &[]);
    produce(&mut wire, &payments, 0, &batch(&["c"]));
    broker
}

/// Returns the lines of a command's output, with single spaces between the columns.
fn rows(broker: &TestBroker, command: &str) -> Vec<String> {
    let output = run_against(broker, command).done();
    let row = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ");
    output.lines().map(row).collect()
}

#[test]
fn consume_reads_several_topics_from_the_beginning() {
    let broker = broker_with_topics();
    for topics in ["-t orders,payments,orders", "-t orders -t payments -G g"] {
        let options = r"-e -f %t:%s\n -X auto.offset.reset=latest --from-beginning";
        let mut printed = rows(&broker, &format!("consume {topics} {options}"));
        printed.sort();
        assert_eq!(printed, ["orders:a", "orders:b", "payments:c"]);
    }
    let groups = rows(&broker, "group list --table");
    assert_eq!(groups[0], "GROUP TYPE STATE PROTOCOL COORDINATOR");
    assert!(
        groups[1].starts_with("g classic Empty consumer "),
        "{groups:?}"
    );
}

#[test]
fn json_keeps_text_binary_data_and_nulls_apart() {
    let broker = TestBroker::start(&[]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    let (mut builder, timestamp) = (BatchBuilder::new(BatchOptions::default(), 0), now());
    let headers = [Header {
        key: b"h",
        value: None,
    }];
    builder.append(timestamp, Some(b"\x00\xff"), Some(b"a\n\"b\""), &headers);
    produce(&mut wire, &topic, 0, &builder.close());
    let line = run_against(&broker, "consume -t t -e -J").done();
    assert_eq!(line.lines().count(), 1);
    let expected = json!({
        "topic": "t", "partition": 0, "offset": 0, "timestamp": timestamp,
        "key": {"hex": "00ff"}, "value": "a\n\"b\"", "headers": [{"key": "h", "value": null}],
    });
    assert_eq!(serde_json::from_str::<Value>(&line).unwrap(), expected);
}

#[test]
fn topics_have_tables_and_offsets() {
    let broker = broker_with_topics();
    assert_eq!(rows(&broker, "topic list"), ["orders", "payments"]);
    assert_eq!(
        rows(&broker, "topic list -l")[1..],
        ["orders 2 1 0 0", "payments 1 1 0 0"]
    );
    let table = rows(&broker, "topic describe orders --table");
    let size = batch(&["a", "b"]).len();
    assert!(table[1].ends_with(&format!(" 0 2 {size}")), "{table:?}");
    assert!(table[2].ends_with(" 0 0 0"), "{table:?}");
    let text = rows(&broker, "topic describe orders --offsets");
    assert!(
        text[1].ends_with("LogStartOffset: 0 HighWatermark: 2"),
        "{text:?}"
    );
    let line = run_against(&broker, "topic describe orders --offsets --json").done();
    let topic: Value = serde_json::from_str(&line).unwrap();
    assert_eq!(topic["partitions"][0]["log_start_offset"], 0);
    assert_eq!(topic["partitions"][0]["high_watermark"], 2);
}

#[test]
fn the_broker_stores_durations_as_numbers() {
    let broker = TestBroker::start(&[]);
    for (command, stored) in [
        ("topic create t -c retention.ms=7d", "604800000"),
        ("topic alter t -s retention.ms=365.1d", "31544640000"),
        ("config alter -t t -s retention.ms=PT1H30M", "5400000"),
        ("topic alter t -s retention.ms=-1", "-1"),
    ] {
        run_against(&broker, command).done();
        let row = rows(&broker, "config describe -t t retention.ms").remove(0);
        assert!(row.starts_with(&format!("retention.ms={stored} ")), "{row}");
    }
    run_against(&broker, "topic alter t -s retention.ms=1us")
        .failed("whole number of milliseconds");
    // Neither a size nor a month may be read as minutes.
    for setting in ["retention.bytes=10m", "retention.ms=1M"] {
        run_against(&broker, &format!("topic alter t -s {setting}")).failed("INVALID_CONFIG");
    }
}

#[test]
fn overrides_take_durations_in_the_unit_of_their_key() {
    let directory = directory();
    let failed = start_in_vain(directory.path(), &["log.retention.hours=90m"], || Ok(()));
    failed.check(&["whole number of hours"]);
    assert!(BrokerProcess::start(directory.path(), &["log.retention.hours=2d"]).is_running());
}

#[test]
fn a_misspelled_topic_gets_a_suggestion() {
    let broker = broker_with_topics();
    for command in [
        "consume -t payments,odrers",
        "consume -t order -G g",
        "produce -t order -X allow.auto.create.topics=false",
        "topic describe ORDERS",
        "topic delete order",
        "topic alter order -s retention.ms=1",
        "config describe -t order",
        "group reset-offsets g -t order --to-latest",
    ] {
        run_against(&broker, command).failed("; did you mean `orders`?");
    }
    let error = run_against(&broker, "topic describe invoices").stderr;
    assert!(
        error.ends_with("UNKNOWN_TOPIC_OR_PARTITION (3)\n"),
        "{error}"
    );
}

#[test]
fn no_command_panics_on_a_closed_pipe() {
    let broker = broker_with_topics();
    for (command, code) in [
        ("--help", 0),
        ("--unknown", 2),
        ("completions bash", 0),
        ("cluster random-uuid", 0),
        ("cluster status -b BROKER", 0),
        ("topic describe -l -b BROKER", 0),
        ("topic describe absent -b BROKER", 1),
        ("group list -l -b BROKER", 0),
        ("config describe -t orders --all -b BROKER", 0),
        ("consume -t orders -e -J -b BROKER", 0),
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let arguments = command.replace("BROKER", &broker.address().to_string());
        let status = ringlog()
            .args(arguments.split(' '))
            .stdout(writer.try_clone().unwrap())
            .stderr(writer)
            .status();
        assert_eq!(status.unwrap().code(), Some(code), "{command}");
    }
}

#[test]
fn the_allocator_keeps_the_memory_that_the_tail_cache_frees() {
    let mut command = ringlog();
    command.arg("--version");
    let output = command
        .env("_RJEM_MALLOC_CONF", "stats_print:true")
        .output();
    let settings = String::from_utf8(output.unwrap().stderr).unwrap();
    assert!(
        settings.contains("opt.oversize_threshold: 33554432"),
        "{settings}"
    );
}
