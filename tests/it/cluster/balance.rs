//! The balancer on real processes, with the commands of `docs/cluster.md`.

use serde_json::Value;

use crate::broker::TestBroker;
use crate::cluster::replication::{MIN_ISR_2, with_own_controller};
use crate::cluster_harness::{Roles, TestCluster, wait_for};
use crate::commands::cluster::{finish, spawn};
use crate::records::batch;
use crate::topics::values;

const GUIDE: &str = include_str!("../../../docs/cluster.md");

/// The disk limit is off, because other programs use the same file system.
const QUICK: [&str; 5] = [
    "broker.heartbeat.interval.ms=100",
    "cluster.balance.interval.ms=200",
    "cluster.balance.window.ms=500",
    "cluster.balance.tolerance.bytes=10000",
    "cluster.balance.disk.max.percent=100",
];

fn run(cluster: &TestCluster, id: i32, arguments: &str) -> String {
    finish(spawn(cluster.address(id), arguments, ""), 0)
}

fn wait_for_view(cluster: &TestCluster, id: i32, what: &str, holds: impl Fn(&Value) -> bool) {
    wait_for(what, || {
        let view = serde_json::from_str(&run(cluster, id, "balance --json")).unwrap();
        holds(&view).then_some(())
    });
}

fn replica_counts(view: &Value) -> Vec<u64> {
    let brokers = view["brokers"].as_array().unwrap().iter();
    brokers
        .map(|it| it["replica_count"].as_u64().unwrap())
        .collect()
}

/// Returns the arguments of the `ringlog cluster` commands in the guide's section on balancing.
fn guide_commands() -> impl Iterator<Item = &'static str> {
    let section = GUIDE
        .split("\n## ")
        .find(|it| it.starts_with("Balancing"))
        .unwrap();
    section.lines().filter_map(|line| {
        let arguments = line
            .trim_start_matches("$ ")
            .strip_prefix("ringlog cluster ")?;
        arguments.split(" -b $B").next()
    })
}

#[test]
fn the_guide_adds_drains_and_loses_a_broker() {
    let settings = [&QUICK[..], &["cluster.balance.dead.broker.timeout.ms=2000"]].concat();
    let mut cluster = TestCluster::new(&[111, 222, 333].map(|id| (id, Roles::Combined)), &settings);
    cluster.format_and_start(&[111, 222, 333]);
    let topic = cluster.create_topic("orders", &[&[333, 111, 222][..]; 4], &[MIN_ISR_2]);
    let value = "x".repeat(100_000);
    for index in 0..4 {
        cluster.produce(&topic, index, &batch(&[&value]));
    }
    let mut commands = guide_commands();
    let mut next = |cluster: &TestCluster, expected: &str| {
        let text = run(cluster, 111, commands.next().unwrap());
        assert!(text.contains(expected), "{text}");
    };
    let wait_for_counts = |cluster: &TestCluster, counts: [u64; 4]| {
        wait_for_view(cluster, 111, &format!("{counts:?}"), |it| {
            replica_counts(it) == counts
        });
    };

    cluster.add_node(444, Roles::Broker);
    cluster.format_and_start(&[444]);
    wait_for_view(&cluster, 111, "a plan", |it| it["remaining_bytes"] != 0);
    next(&cluster, "waits: the mode is not auto");
    next(&cluster, "The mode is auto.");
    wait_for_counts(&cluster, [3; 4]);

    next(&cluster, "Broker 333 has no leaders.");
    cluster.restart(333);
    next(&cluster, "Ended the maintenance of broker 333.");

    next(&cluster, "Broker 444 has no replicas.");
    wait_for_counts(&cluster, [4, 4, 4, 0]);
    next(&cluster, "Ended the drain of broker 444.");
    wait_for_counts(&cluster, [3; 4]);

    cluster.kill(222);
    wait_for_counts(&cluster, [4, 0, 4, 4]);
    for index in 0..4 {
        cluster.wait_for_isr(&topic, index, &[111, 333, 444]);
        assert!(values(&mut cluster.leader(&topic, index), &topic, index) == [&*value]);
    }
    next(&cluster, "down");
    next(&cluster, "Node 222 is decommissioned.");
    assert_eq!(commands.next(), None);
}

#[test]
fn a_throttled_drain_shows_its_progress_and_outlives_the_controller() {
    let slow = ["cluster.balance.max.bytes.per.second=1"];
    let mut cluster = with_own_controller(&[&QUICK[..], &slow].concat());
    let topic = cluster.create_topic("t", &[&[1, 2]], &[]);
    for _ in 0..4 {
        cluster.produce(&topic, 0, &batch(&[&"x".repeat(100_000)]));
    }
    let is_idle =
        |it: &Value| it["size_bytes"].as_u64() > Some(400_000) && it["bytes_per_second"] == 0;
    wait_for_view(&cluster, 1, "an idle leader", |it| {
        is_idle(&it["brokers"][0])
    });
    run(&cluster, 1, "drain 2 --no-wait");
    cluster.restart(9);
    wait_for_view(&cluster, 1, "one copied batch", |it| {
        it["moves"][0]["copied_bytes"]
            .as_u64()
            .is_some_and(|size| size / 100_000 == 1)
    });
    run(&cluster, 1, "drain 2 --cancel");
    wait_for_view(&cluster, 1, "the cancellation", |it| {
        replica_counts(it) == [1, 1, 0]
    });
    let error = finish(spawn(cluster.address(1), "drain 7", ""), 1);
    assert!(error.contains("not currently registered"), "{error}");
}

#[test]
fn a_single_node_has_no_balancer() {
    let broker = TestBroker::start(&[]);
    for arguments in ["balance", "balance --mode auto", "drain 1", "maintenance 1"] {
        let error = finish(spawn(broker.address(), arguments, ""), 1);
        assert!(error.contains("single node"), "{error}");
    }
}
