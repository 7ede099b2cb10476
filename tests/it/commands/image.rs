//! The commands behind the image's `kafka-topics.sh` and `kafka-broker-api-versions.sh`.

use kafka_protocol::messages::MetadataRequest;
use ringlog::config::BrokerConfig;

use crate::broker::TestBroker;
use crate::program::run_against;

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
