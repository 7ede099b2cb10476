//! `cordoned.log.dirs`, on a single node and in a cluster.

use kafka_protocol::messages::CreateTopicsRequest;

use crate::broker::{TestBroker, directory};
use crate::cluster::admin::reassign;
use crate::cluster_harness::{Roles, TestCluster};
use crate::config::apis::{BROKER, DELETE, NODE, SET, alter, set};
use crate::program::ringlog;
use crate::storage::log_dir_moves::request_move;
use crate::topics::{create, new_topic};
use crate::wire::Wire;
use kafka_protocol::messages::DescribeLogDirsRequest;

const KEY: &str = "cordoned.log.dirs";
const INVALID_REPLICATION_FACTOR: i16 = 38;
const INVALID_REPLICA_ASSIGNMENT: i16 = 39;
const INVALID_CONFIG: i16 = 40;
const INVALID_REQUEST: i16 = 42;

/// Returns whether each directory is cordoned, and its number of partitions.
fn directories(wire: &mut Wire) -> Vec<(bool, usize)> {
    let response = wire.call(5, &DescribeLogDirsRequest::default().with_topics(None));
    let results = response.results.iter().map(|result| {
        let counts = result.topics.iter().map(|it| it.partitions.len());
        (result.is_cordoned, counts.sum())
    });
    results.collect()
}

fn try_create(wire: &mut Wire, name: &str, factor: i16) -> i16 {
    let topic = new_topic(name, 2, &[]).with_replication_factor(factor);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    wire.call(7, &request).topics[0].error_code
}

#[test]
fn a_cordoned_directory_gets_no_partitions() {
    let root = directory();
    let [a, b] = ["a", "b"].map(|name| root.path().join(name).display().to_string());
    let settings = [format!("log.dirs={a},{b}"), format!("{KEY}={b}/")];
    let settings = settings.each_ref().map(String::as_str);
    let mut broker = TestBroker::start(&settings);
    let wire = &mut broker.connect();
    create(wire, "first", 3, &[]);
    assert_eq!(directories(wire), [(false, 3), (true, 0)]);
    assert_eq!(
        request_move(wire, ("first", 0), b.as_ref()),
        INVALID_REPLICA_ASSIGNMENT
    );
    let mixed = format!("*,{a}");
    for (node, value) in [(NODE, "/other"), (NODE, mixed.as_str()), ("", "*")] {
        let (code, message) = alter(wire, (BROKER, node), (KEY, SET, Some(value)));
        assert_eq!(code, INVALID_REQUEST, "{message:?}");
    }
    set(wire, (BROKER, NODE), KEY, "*");
    assert_eq!(try_create(wire, "second", 1), INVALID_REPLICATION_FACTOR);
    set(wire, (BROKER, NODE), KEY, &a);
    broker.restart(&settings);
    let wire = &mut broker.connect();
    create(wire, "second", 6, &[]);
    assert_eq!(directories(wire), [(true, 3), (false, 6)]);
}

#[test]
fn a_cordoned_broker_gets_no_replicas_even_while_it_is_stopped() {
    let snapshots = "metadata.log.max.record.bytes.between.snapshots=1";
    let mut cluster = TestCluster::new(&[(1, Roles::Combined), (2, Roles::Broker)], &[snapshots]);
    let [a, b] = ["a", "b"].map(|name| cluster.data(2).join(name).display().to_string());
    cluster.configure(2, &format!("log.dirs={a},{b}"));
    cluster.format_and_start(&[1, 2]);
    let foreign = alter(
        &mut cluster.connect(1),
        (BROKER, "2"),
        (KEY, SET, Some("*")),
    );
    assert_eq!(foreign.0, INVALID_CONFIG);
    let wire = &mut cluster.connect(2);
    set(wire, (BROKER, "2"), KEY, &a);
    let topic = cluster.create_topic("first", &[&[2], &[2]], &[]);
    assert_eq!(directories(wire), [(true, 0), (false, 2)]);

    set(wire, (BROKER, "2"), KEY, "*");
    assert_eq!(try_create(wire, "second", 2), INVALID_REPLICATION_FACTOR);
    let mut rebalance = ringlog();
    rebalance.args(["cluster", "rebalance", "--yes", "-b"]);
    let output = rebalance
        .arg(cluster.address(1).to_string())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    (0..2).for_each(|partition| cluster.wait_for_isr(&topic, partition, &[1]));

    cluster.stop(2);
    cluster.restart(1);
    let wire = &mut cluster.connect(1);
    assert_eq!(try_create(wire, "second", 2), INVALID_REPLICATION_FACTOR);
    assert_eq!(
        reassign(wire, "first", 0, Some(&[2])),
        INVALID_REPLICA_ASSIGNMENT
    );
    assert_eq!(alter(wire, (BROKER, "2"), (KEY, DELETE, None)).0, 0);
    cluster.start_nodes(&[2]);
    assert_eq!(try_create(wire, "second", 2), 0);
}
