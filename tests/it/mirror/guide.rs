//! The commands of `docs/migration.md`, with Ringlog in Kafka's place.

use std::fs;
use std::net::SocketAddr;

use super::fixture::{Pair, SETTINGS, column, find_topic, wait_for_view};
use crate::broker::{TestBroker, directory};
use crate::cluster_harness::{TestCluster, random_loopback_host};
use crate::program::{Ran, ringlog, run_against};
use crate::records::batch;
use crate::topics::{create, produce};
use crate::transactor::{LONG_TIMEOUT_MS, Protocol, Transactor, committed_values};

const GUIDE: &str = include_str!("../../../docs/migration.md");

/// The commands of one section that have not yet run.
struct Section {
    commands: std::vec::IntoIter<String>,
}

impl Section {
    fn new(title: &str, destination: SocketAddr, replacements: &[(&str, &str)]) -> Section {
        let section = GUIDE
            .split("\n## ")
            .find(|it| it.starts_with(title))
            .unwrap();
        let mut text = section
            .replace("\\\n", "")
            .replace("$B", &destination.to_string());
        for (from, to) in replacements {
            text = text.replace(from, to);
        }
        let commands = text
            .lines()
            .filter_map(|it| it.trim().strip_prefix("$ ringlog "));
        Section {
            commands: Vec::from_iter(commands.map(|it| it.replace('\'', ""))).into_iter(),
        }
    }

    /// Runs the next command, answers yes if it asks, and returns all that it prints.
    fn run(&mut self, expected: &str) -> String {
        let (response, mut writer) = std::io::pipe().unwrap();
        std::io::Write::write_all(&mut writer, b"y\n").unwrap();
        let arguments = self.commands.next().unwrap();
        let output = ringlog()
            .args(arguments.split_whitespace())
            .stdin(response)
            .output();
        let ran = Ran::from(output.unwrap());
        let text = ran.stderr.clone() + &ran.done();
        assert!(text.contains(expected), "{arguments}: {text}");
        text
    }
}

#[test]
fn applications_move_to_a_cluster_with_their_offsets() {
    let source = TestBroker::start(&SETTINGS);
    let mut wire = source.connect();
    let orders = create(&mut wire, "orders", 1, &[]);
    create(&mut wire, "logs-web", 2, &[]);
    create(&mut wire, "orders-test", 1, &[]);
    produce(&mut wire, &orders, 0, &batch(&["a", "b"]));
    let settings = [&SETTINGS[..], &["default.replication.factor=3"]].concat();
    let cluster = TestCluster::start(3, &settings);
    let (from, to) = (source.address().to_string(), cluster.address(1));
    let mut guide = Section::new("Moving", to, &[("kafka-1:9092", &from)]);

    guide.run("Mirror `old` is running, with 2 topics.");
    wait_for_view(to, "the copy", |it| {
        column(it, "lag_records") == [0; 3] && column(it, "state") == ["copying"; 3]
    });
    let status = guide.run("\nlogs-web  2           copying  0    ");
    assert!(GUIDE.contains(status.lines().find(|it| it.starts_with("TOPIC")).unwrap()));
    assert_eq!(guide.run(""), "a\n");

    produce(&mut wire, &orders, 0, &batch(&["c", "d"]));
    run_against(
        &source,
        "consume -t orders -G billing --from-beginning -c 3",
    )
    .done();
    guide.run("Mirror `old` is promoted, and its topics are writable.");
    let copy = find_topic(to, "orders");
    cluster.wait_for_isr(&copy, 0, &[1, 2, 3]);
    cluster.produce(&copy, 0, &batch(&["e"]));
    guide.run("orders");
    let consume = format!("consume -t orders -G billing -e -f %o:%s, -b {to}");
    let consumed = Ran::from(ringlog().args(consume.split(' ')).output().unwrap());
    assert_eq!(consumed.done(), "3:d,4:e,");
    guide.run("Deleted mirror `old`.");
    assert_eq!(guide.commands.next(), None);
}

#[test]
fn a_standby_takes_over_from_a_secured_site() {
    let host = random_loopback_host();
    let (from, files) = (format!("{host}:19093"), directory());
    let secured = [
        &*format!("listeners=PLAINTEXT://{host}:0,SASL_PLAINTEXT://{from}"),
        "sasl.enabled.mechanisms=PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config=\
         org.apache.kafka.common.security.plain.PlainLoginModule required user_mirror=\"hunter2\";",
    ];
    let mut pair = Pair::start_with(&secured, &[]);
    let file = files.path().join("source.properties");
    let properties = format!(
        "bootstrap.servers={from}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
         sasl.username=mirror\nsasl.password=hunter2\n"
    );
    fs::write(&file, properties).unwrap();
    let replacements = [
        ("site-a-1:9093", from.as_str()),
        ("/etc/ringlog/source.properties", file.to_str().unwrap()),
    ];
    let mut guide = Section::new("Failing over", pair.destination.address(), &replacements);
    let mut wire = pair.source.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    produce(&mut wire, &topic, 0, &batch(&["a"]));
    Transactor::init(&mut wire, "open", Protocol::Old, LONG_TIMEOUT_MS).write(
        &mut wire,
        (&topic, 0),
        "open",
    );

    guide.run("with 1 topic.");
    pair.wait_for_ends(&[2]);
    assert!(!pair.mirror("status --json").done().contains("hunter2"));
    pair.source.stop();
    pair.wait_for_state("retrying");
    let text = guide.run("Mirror `site-a` is promoted");
    assert!(text.contains("Rate limit:    50.0 MiB/s"), "{text}");
    assert!(
        text.contains("The open transactions in t-0 will be aborted."),
        "{text}"
    );
    let (mut wire, copy) = (pair.destination.connect(), pair.copy_of("t"));
    produce(&mut wire, &copy, 0, &batch(&["b"]));
    assert_eq!(committed_values(&mut wire, &copy, 0), ["a", "b"]);
    assert_eq!(guide.commands.next(), None);
}
