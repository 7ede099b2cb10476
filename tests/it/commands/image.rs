//! The commands behind the image's stand-ins for Kafka's scripts.

use std::io::Write;
use std::process::Stdio;

use kafka_protocol::messages::MetadataRequest;
use ringlog_config::BrokerConfig;

use crate::broker::TestBroker;
use crate::program::{Ran, ringlog, run_against};

#[test]
fn topics_take_kafkas_options_and_reject_others_by_name() {
    let broker = TestBroker::start(&[]);
    let topics = |line: &str| run_against(&broker, &format!("image topics {line}"));
    let create = "--create --topic a --partitions 2 --replication-factor 1 --config retention.ms=7";
    assert_eq!(topics(create).done(), "Created topic a.\n");
    topics(create).failed("already exists");
    assert_eq!(topics("--create --if-not-exists --topic=a").done(), "");
    topics("--create --topic ab").done();
    assert_eq!(topics("--list").done(), "a\nab\n");
    assert_eq!(topics("--list --topic x,a.").done(), "ab\n");

    topics("--alter --topic a --partitions 3").done();
    let described = topics("--describe --topic a").done();
    for text in [
        "PartitionCount: 3",
        "retention.ms=7",
        "\tTopic: a\tPartition: 2\t",
    ] {
        assert!(described.contains(text), "{described}");
    }

    for (line, name) in [
        (
            "--describe --unavailable-partitions",
            "--unavailable-partitions",
        ),
        (
            "--create --topic b --replica-assignment 1",
            "--replica-assignment",
        ),
        ("--alter --topic a --partitions 4 --config a=b", "--config"),
        ("--list --delete --topic ab", "--delete"),
        ("--delete", "--topic"),
    ] {
        let ran = topics(line);
        assert_eq!(ran.code, Some(2), "{line}");
        assert!(ran.stderr.contains(name), "{}", ran.stderr);
    }

    topics("--delete --topic a").done();
    topics("--delete --topic a").failed("does not exist");
    topics("--delete --topic=").failed("does not exist");
    topics("--delete --topic a --if-exists").done();
    assert_eq!(topics("--list").done(), "ab\n");
}

#[test]
fn api_versions_are_listed_for_each_broker() {
    let broker = TestBroker::start(&[]);
    let output = run_against(&broker, "image versions").done();
    let start = "(id: 1 rack: null isFenced: false) -> (\n\tProduce(0): 0 to ";
    assert!(
        output.starts_with(&format!("{} {start}", broker.address())),
        "{output}"
    );
}

#[test]
fn only_listed_clients_get_localhost_in_place_of_the_host_name() {
    let machine = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    for (advertised, clients, expected) in [
        ("", "::1,127.0.0.1", "localhost"),
        ("", "127.0.0.2", machine.trim()),
        ("127.0.0.1", "127.0.0.1", "127.0.0.1"),
    ] {
        let broker = TestBroker::start(&[
            &format!("advertised.listeners=PLAINTEXT://{advertised}:0"),
            &format!("advertised.localhost.clients={clients}"),
        ]);
        let response = broker.connect().call(12, &MetadataRequest::default());
        assert_eq!(response.brokers[0].host.as_str(), expected);
    }
    let invalid = BrokerConfig::load(None, &["advertised.localhost.clients=host".to_owned()]);
    assert!(
        invalid
            .unwrap_err()
            .to_string()
            .contains("not an IP address")
    );
}

/// Runs `ringlog image console-producer` for the topic `t`.
fn produce(broker: &TestBroker, options: &str, input: &str) -> Ran {
    let line = format!(
        "image console-producer --topic t --broker-list {}",
        broker.address()
    );
    let mut child = ringlog()
        .args(line.split(' ').chain(options.split_whitespace()))
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // The command may have rejected its options before it reads.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    child.wait_with_output().unwrap().into()
}

/// Returns the words of each line that has any.
fn rows(table: &str) -> Vec<String> {
    let rows = table.lines().filter(|it| !it.is_empty());
    rows.map(|it| Vec::from_iter(it.split_whitespace()).join(" "))
        .collect()
}

const NO_REBALANCE_DELAY: &str = "group.initial.rebalance.delay.ms=0";

#[test]
fn the_console_tools_read_and_print_lines_as_kafkas_do() {
    let broker = TestBroker::start(&[NO_REBALANCE_DELAY]);
    let consume = |line: &str| run_against(&broker, &format!("image console-consumer {line}"));
    let keyed = "--property parse.key=true --property key.separator=:";
    produce(&broker, "--compression-codec --sync", "one\r\n\n").done();
    produce(
        &broker,
        &format!("{keyed} --property null.marker=-"),
        "k:-\n",
    )
    .done();
    produce(&broker, keyed, "a:b:c\nbare\nd:e\n").failed("line number 2");
    produce(
        &broker,
        &format!("{keyed} --property ignore.error=true"),
        "bare",
    )
    .done();
    produce(&broker, "--property parse.headers=true", "x").failed("parse.headers");

    let all = consume("--topic t --from-beginning --max-messages 5 --property print.key=true");
    assert!(all.stderr.contains("Processed a total of 5 messages"));
    assert_eq!(
        all.done(),
        "null\tone\nnull\t\nk\tnull\na\tb:c\nnull\tbare\n"
    );
    let fields = "--property print.offset=true --formatter-property print.headers=true";
    let one = consume(&format!(
        "--topic t --partition 0 --offset 3 --max-messages 1 {fields}"
    ));
    assert_eq!(one.done(), "Offset:3\tNO_HEADERS\tb:c\n");
    assert_eq!(
        consume("--include t.* --from-beginning --max-messages 1").done(),
        "one\n"
    );
    assert_eq!(consume("--topic t --timeout-ms 500").done(), "");
    consume("--topic t --property print.epoch=true").failed("print.epoch");
    assert_eq!(consume("--topic t --formatter x").code, Some(2));
}

#[test]
fn consumer_groups_show_and_reset_what_the_console_consumer_has_printed() {
    let broker = TestBroker::start(&[NO_REBALANCE_DELAY]);
    let groups = |line: &str| run_against(&broker, &format!("image consumer-groups {line}"));
    let consume = "image console-consumer --topic t --group g --from-beginning --max-messages 1";
    produce(&broker, "", "1\n2\n3\n").done();
    assert_eq!(run_against(&broker, consume).done(), "1\n");
    assert_eq!(groups("--list").done(), "g\n");
    assert_eq!(
        rows(&groups("--list --state empty").done())[1..],
        ["g Empty"]
    );
    assert_eq!(
        rows(&groups("--list --state stable").done()),
        ["GROUP STATE"]
    );
    assert_eq!(
        rows(&groups("--describe --group g").done())[1..],
        ["g t 0 1 3 2 - - -"]
    );

    let reset = "--reset-offsets --group g --topic t --to-offset 0";
    assert_eq!(rows(&groups(reset).done())[1..], ["g t 0 0"]);
    assert_eq!(run_against(&broker, consume).done(), "2\n");
    groups("--reset-offsets --all-groups --all-topics --to-earliest --execute").done();
    assert_eq!(run_against(&broker, consume).done(), "1\n");
    for incomplete in [
        "--reset-offsets --group g --topic t --execute",
        "--reset-offsets --group g --to-latest --execute",
        "--delete --group g --topic t",
        "--delete --group g --dry-run",
        "--delete",
    ] {
        assert_eq!(groups(incomplete).code, Some(2), "{incomplete}");
    }

    groups("--delete --group absent --group g").failed("`absent` does not exist");
    assert_eq!(groups("--list").done(), "");
}

#[test]
fn the_cluster_id_is_printed() {
    let broker = TestBroker::start(&[]);
    let expected = format!("Cluster ID: {}\n", broker.info().cluster_id);
    assert_eq!(run_against(&broker, "image cluster-id").done(), expected);
}
