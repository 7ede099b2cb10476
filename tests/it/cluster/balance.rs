//! The balancer on real processes, with the commands of `docs/cluster.md`.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::broker::TestBroker;
use crate::cluster::admin::reassign;
use crate::cluster::push::metric;
use crate::cluster::replication::{MIN_ISR_2, with_own_controller};
use crate::cluster_harness::{Roles, TestCluster, reserve_host, wait_for};
use crate::commands::cluster::{finish, spawn};
use crate::program::{Ran, ringlog};
use crate::records::batch;
use crate::small_disk::{SmallDisk, runs};
use crate::storage::formats;
use crate::topics::values;

const GUIDE: &str = include_str!("../../../docs/cluster.md");

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-3-drain");

/// The nodes' host in the sample's metadata.
const SAMPLE_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 4, 2);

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

/// Changes a setting of all brokers, through broker 1.
fn set(cluster: &TestCluster, setting: &str) {
    let mut command = ringlog();
    command.args([
        "config", "alter", "--broker", "default", "--set", setting, "-b",
    ]);
    Ran::from(
        command
            .arg(cluster.address(1).to_string())
            .output()
            .unwrap(),
    )
    .done();
}

fn wait_for_counts(cluster: &TestCluster, id: i32, counts: &[u64]) {
    wait_for_view(cluster, id, &format!("{counts:?}"), |it| {
        replica_counts(it) == counts
    });
}

/// Waits until broker 1 has reported its data, and no write rate adds to the balancer's throttle.
fn wait_until_idle(cluster: &TestCluster, size_min: u64) {
    wait_for_view(cluster, 1, "an idle leader", |it| {
        let broker = &it["brokers"][0];
        broker["size_bytes"].as_u64() > Some(size_min) && broker["bytes_per_second"] == 0
    });
}

fn wait_for_one_copied_batch(cluster: &TestCluster, batch_size: u64) {
    wait_for_view(cluster, 1, "one copied batch", |it| {
        let copied = it["moves"][0]["copied_bytes"].as_u64();
        copied.is_some_and(|size| size / batch_size == 1)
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
    let equip = |cluster: &TestCluster, id: i32, rack: &str| {
        let (first, second) = (cluster.data(id), cluster.data(id).with_extension("second"));
        cluster.configure(
            id,
            &format!("log.dirs={},{}", first.display(), second.display()),
        );
        cluster.configure(id, &format!("broker.rack={rack}"));
    };
    for (id, rack) in [(111, "a"), (222, "b"), (333, "a")] {
        equip(&cluster, id, rack);
    }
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
    let wait_for_counts =
        |cluster: &TestCluster, counts: [u64; 4]| wait_for_counts(cluster, 111, &counts);

    cluster.add_node(444, Roles::Broker);
    equip(&cluster, 444, "b");
    cluster.format_and_start(&[444]);
    wait_for_view(&cluster, 111, "a plan", |it| it["remaining_bytes"] != 0);
    next(&cluster, "waits: the mode is not auto");
    next(&cluster, "The mode is auto.");
    wait_for_counts(&cluster, [3; 4]);

    next(&cluster, "Broker 333 has no leaders.");
    next(&cluster, "It is safe to stop node 333.");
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
    wait_until_idle(&cluster, 400_000);
    run(&cluster, 1, "drain 2 --no-wait");
    cluster.restart(9);
    wait_for_one_copied_batch(&cluster, 100_000);
    run(&cluster, 1, "drain 2 --cancel");
    wait_for_counts(&cluster, 1, &[1, 1, 0]);
    let error = finish(spawn(cluster.address(1), "drain 7", ""), 1);
    assert!(error.contains("not currently registered"), "{error}");
}

#[test]
fn a_drain_of_release_0_4_continues() {
    let _reservation = reserve_host(SAMPLE_HOST);
    let nodes = [(1, Roles::Combined), (2, Roles::Broker), (3, Roles::Broker)];
    let mut cluster = TestCluster::on_host(SAMPLE_HOST, &nodes, &QUICK);
    let sample = |id: i32| Path::new(SAMPLE).join(format!("node-{id}"));
    for id in 1..=3 {
        formats::copy(&sample(id), &cluster.data(id));
    }
    cluster.start_nodes(&[1, 2, 3]);
    wait_for_view(&cluster, 1, "the stored drain", |it| {
        it["brokers"][1]["withdrawal"] == "drain" && it["moves"][0]["is_running"] == true
    });
    set(&cluster, "cluster.balance.max.bytes.per.second=10000000");
    wait_for_counts(&cluster, 1, &[2, 0, 2]);
    let topic = formats::topic(&mut cluster.connect(1), "t", 2);
    let expected = ["a", "b", "c", "d"].map(|it| it.repeat(10_000));
    for index in 0..2 {
        cluster.wait_for_isr(&topic, index, &[1, 3]);
        assert!(values(&mut cluster.leader(&topic, index), &topic, index) == expected);
    }
    cluster.stop(3);
    for index in 0..2 {
        let segment = format!("t-{index}/00000000000000000000.log");
        let copied = fs::read(cluster.data(3).join(&segment)).unwrap();
        assert!(
            copied == fs::read(sample(1).join(&segment)).unwrap(),
            "{segment}"
        );
    }
}

#[test]
fn a_single_node_has_no_balancer() {
    let broker = TestBroker::start(&[]);
    for arguments in [
        "balance",
        "balance --mode auto",
        "drain 1",
        "maintenance 1",
        "unpin --all",
    ] {
        let error = finish(spawn(broker.address(), arguments, ""), 1);
        assert!(error.contains("single node"), "{error}");
    }
}

#[test]
fn an_operators_throttle_replaces_the_balancers_whether_it_is_lower_or_higher() {
    let cluster = with_own_controller(&QUICK);
    let throttled = ("follower.replication.throttled.replicas", "*");
    let topic = cluster.create_topic("t", &[&[1, 2]], &[throttled]);
    for _ in 0..4 {
        cluster.produce(&topic, 0, &batch(&[&"x".repeat(100_000)]));
    }
    set(&cluster, "follower.replication.throttled.rate=1");
    wait_until_idle(&cluster, 400_000);
    run(&cluster, 1, "drain 2 --no-wait");
    wait_for_one_copied_batch(&cluster, 100_000);
    set(&cluster, "cluster.balance.max.bytes.per.second=1");
    set(&cluster, "follower.replication.throttled.rate=10000000");
    cluster.wait_for_isr(&topic, 0, &[1, 3]);
}

#[test]
fn a_copy_that_has_caught_up_joins_the_isr_without_waiting_for_the_throttle() {
    let slow = ["cluster.balance.max.bytes.per.second=1"];
    let cluster = with_own_controller(&[&QUICK[..], &slow].concat());
    let topic = cluster.create_topic("t", &[&[1, 2]], &[]);
    cluster.produce(&topic, 0, &batch(&[&"x".repeat(100_000)]));
    wait_until_idle(&cluster, 100_000);
    run(&cluster, 1, "drain 2 --no-wait");
    cluster.wait_for_isr(&topic, 0, &[1, 3]);
}

#[test]
fn a_manual_reassignment_stays_until_it_is_unpinned() {
    let mut cluster = with_own_controller(&QUICK);
    let topic = cluster.create_topic("t", &[&[1], &[2], &[3]], &[]);
    for index in 0..3 {
        cluster.produce(&topic, index, &batch(&[&"x".repeat(100_000)]));
        assert_eq!(reassign(&mut cluster.connect(1), "t", index, Some(&[1])), 0);
    }
    wait_for_counts(&cluster, 1, &[3, 0, 0]);
    run(&cluster, 1, "balance --mode auto");
    cluster.restart(9);
    wait_for_view(&cluster, 1, "a plan without moves", |it| {
        let notes = it["notes"].to_string();
        notes.contains("stays uneven") && notes.contains("manual reassignment: 3.")
    });
    wait_for_counts(&cluster, 1, &[3, 0, 0]);
    let error = finish(spawn(cluster.address(1), "unpin other", ""), 1);
    assert!(error.contains("does not exist"), "{error}");
    assert!(run(&cluster, 1, "unpin t").contains("Unpinned 3 partitions."));
    assert!(run(&cluster, 1, "unpin --all").contains("Unpinned 0 partitions."));
    wait_for_counts(&cluster, 1, &[1, 1, 1]);
}

#[test]
fn a_drain_and_the_mode_outlast_a_restore_and_a_quorum_recovery() {
    let more = [
        "cluster.balance.dead.broker.timeout.ms=2000",
        "controlled.shutdown.enable=false",
    ];
    let mut cluster = TestCluster::start(2, &[&QUICK[..], &more].concat());
    let topic = cluster.create_topic("t", &[&[1, 2]], &[]);
    cluster.produce(&topic, 0, &batch(&["a"]));
    run(&cluster, 1, "balance --mode auto");
    run(&cluster, 1, "drain 1 --no-wait");
    (1..=2).for_each(|id| cluster.kill(id));
    let (data, backup) = (cluster.data(1), cluster.data(1).with_extension("backup"));
    fs::rename(&data, &backup).unwrap();
    assert!(runs(Command::new("cp").arg("-a").args([backup, data])));
    Ran::from(
        cluster
            .command(1, "cluster recover --yes")
            .output()
            .unwrap(),
    )
    .done();

    cluster.start_nodes(&[1]);
    (3..=4).for_each(|id| cluster.add_node(id, Roles::Broker));
    cluster.format_and_start(&[3, 4]);
    // The drain replaces broker 1, and `auto` the lost broker 2.
    wait_for_counts(&cluster, 1, &[0, 1, 1]);
    cluster.wait_for_isr(&topic, 0, &[3, 4]);
    assert_eq!(values(&mut cluster.leader(&topic, 0), &topic, 0), ["a"]);
}

#[test]
fn a_replica_moves_from_a_nearly_full_disk_to_another_of_its_broker() {
    // The second disk would be above the limit if its reserved blocks counted as used.
    let first = SmallDisk::mount(128 << 20);
    let Some((first, second)) = first.zip(SmallDisk::make(512 << 20, &["-m", "50"], "loop")) else {
        return;
    };
    let [full, spare] = [&first, &second].map(|it| it.path().join("log"));
    let more = [
        "cluster.balance.disk.max.percent=40",
        "cluster.balance.max.bytes.per.second=1",
    ];
    let nodes = [(9, Roles::Controller), (1, Roles::Broker)];
    let mut cluster = TestCluster::new(&nodes, &[&QUICK[..], &more].concat());
    cluster.configure(
        1,
        &format!("log.dirs={},{}", full.display(), spare.display()),
    );
    cluster.configure(1, &format!("cordoned.log.dirs={}", spare.display()));
    cluster.format_and_start(&[9, 1]);
    let (topic, value) = (cluster.create_topic("t", &[&[1]], &[]), "x".repeat(100_000));
    for _ in 0..4 {
        cluster.produce(&topic, 0, &batch(&[&value]));
    }
    fs::write(first.path().join("ballast"), vec![0; 45 << 20]).unwrap();
    cluster.configure(1, "cordoned.log.dirs=");
    cluster.restart(1);
    wait_until_idle(&cluster, 400_000);
    wait_for_view(&cluster, 1, "the advice", |it| {
        let advice = &it["moves"][0];
        advice["reason"] == "log-dir" && advice["blocked_by"] == "the mode is not auto"
    });

    run(&cluster, 1, "balance --mode auto");
    wait_for_one_copied_batch(&cluster, 100_000);
    run(&cluster, 1, "balance --mode off");
    cluster.wait_for_log(1, "cancelled the move of the replica");
    assert!(full.join("t-0").exists());

    run(&cluster, 1, "balance --mode auto");
    let count = |text| cluster.log(1).matches(text).count();
    wait_for("a second move", || {
        (count("moving the replica") == 2).then_some(())
    });
    let ballast = second.path().join("ballast");
    assert!(runs(
        Command::new("fallocate").args(["-l", "90M"]).arg(&ballast)
    ));
    wait_for("the end of a move that no longer fits", || {
        (count("cancelled the move") == 2).then_some(())
    });
    fs::remove_file(ballast).unwrap();

    set(
        &cluster,
        "replica.alter.log.dirs.io.max.bytes.per.second=10000000",
    );
    cluster.wait_for_log(1, "moved the replica");
    wait_for_view(&cluster, 1, "no further move", |it| it["move_count"] == 0);
    assert!(spare.join("t-0").exists() && !full.join("t-0").exists());
    assert!(values(&mut cluster.leader(&topic, 0), &topic, 0) == [&*value; 4]);
}

#[test]
fn a_plan_can_be_timed_without_a_cluster() {
    let arguments = ["cluster", "time-plan", "--brokers=10", "--topics=1"];
    let text = Ran::from(ringlog().args(arguments).output().unwrap()).done();
    let rest = text.strip_prefix("10 brokers, 2001 replicas: ").unwrap();
    let move_count: usize = rest.split(' ').next().unwrap().parse().unwrap();
    assert!(move_count > 200, "the drain alone has a ninth: {text}");
}

#[test]
fn maintenance_says_whether_it_is_safe_to_stop() {
    let mut cluster = TestCluster::start(3, &QUICK);
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]);
    cluster.stop(2);
    cluster.wait_for_isr(&topic, 0, &[1, 3]);
    let start =
        |arguments: &str| spawn(cluster.address(1), &format!("maintenance {arguments}"), "");
    let (unknown, impatient) = (start("7 --check"), start("1 --check --wait-until-safe 1"));
    let patient = start("3 --wait-until-safe 600");
    for (command, code) in [(start("3"), 0), (start("1 --check"), 1)] {
        let text = finish(command, code);
        assert!(
            text.contains("reject writes: t-0 (ISR") && text.contains("1 of 3 voters"),
            "{text}"
        );
    }
    assert!(finish(unknown, 1).contains("no such node"));
    assert!(finish(impatient, 1).contains("not safe to stop node 1 after 1 s"));
    wait_for_view(&cluster, 1, "no change", |it| {
        it["brokers"][0]["withdrawal"].is_null()
    });
    cluster.start_nodes(&[2]);
    assert!(finish(patient, 0).contains("It is safe to stop node 3."));
}

#[test]
fn decommissioning_shares_a_rack_only_after_its_other_broker_is_given_up() {
    let mut cluster = TestCluster::new(&[(1, Roles::Combined)], &QUICK);
    (2..=4).for_each(|id| cluster.add_node(id, Roles::Broker));
    (1..=4).for_each(|id| cluster.configure(id, &format!("broker.rack={}", id % 2)));
    cluster.format_and_start(&[1, 2, 3, 4]);
    cluster.create_topic("t", &[&[1, 2]], &[]);
    cluster.stop(4);
    cluster.wait_for_brokers(1, &[1, 2, 3]);
    let command = "decommission 2 --yes --no-wait";
    let error = finish(spawn(cluster.address(1), command, ""), 1);
    assert!(
        error.contains("share a rack, because broker 4 is fenced"),
        "{error}"
    );
    run(&cluster, 1, "drain 4 --no-wait");
    assert!(run(&cluster, 1, command).contains("replicas of 1 partition share a rack"));
    wait_for("the reports of the shared rack", || {
        let is_listed = run(&cluster, 1, "status").contains("SHARED-RACK");
        (is_listed && metric(&cluster, 1, "balancer_shared_rack_partitions") == 1.0).then_some(())
    });
}

#[test]
fn a_failed_disk_is_shown_and_rebuilt_and_may_return() {
    let Some(disk) = SmallDisk::mount(128 << 20) else {
        return;
    };
    let more = [
        "cluster.balance.mode=auto",
        "cluster.balance.dead.broker.timeout.ms=500",
    ];
    let nodes = [(1, Roles::Combined), (2, Roles::Broker), (3, Roles::Broker)];
    let mut cluster = TestCluster::new(&nodes, &[&QUICK[..], &more].concat());
    let [good, bad] = [cluster.data(2), disk.path().join("log")].map(|it| it.display().to_string());
    cluster.configure(2, &format!("log.dirs={good},{bad}"));
    cluster.configure(2, &format!("cordoned.log.dirs={good}"));
    cluster.format_and_start(&[1, 2, 3]);
    let topic = cluster.create_topic("t", &[&[1, 2]], &[]);
    cluster.produce(&topic, 0, &batch(&["a"]));
    disk.break_down();
    cluster.produce(&topic, 0, &batch(&["b"]));
    wait_for_counts(&cluster, 1, &[1, 0, 1]);
    let status = run(&cluster, 1, "status");
    assert!(
        status.contains(&format!("{bad} of broker 2 is offline")),
        "{status}"
    );

    // The partition returns to the broker's good disk, and then the outdated copy reappears.
    cluster.kill(2);
    cluster.configure(2, &format!("log.dirs={good}"));
    cluster.configure(2, "cordoned.log.dirs=");
    cluster.start_nodes(&[2]);
    assert_eq!(reassign(&mut cluster.connect(1), "t", 0, Some(&[2])), 0);
    cluster.wait_for_isr(&topic, 0, &[2]);
    cluster.kill(2);
    disk.lose_memory();
    cluster.configure(2, &format!("log.dirs={good},{bad}"));
    cluster.start_nodes(&[2]);
    assert_eq!(
        values(&mut cluster.leader(&topic, 0), &topic, 0),
        ["a", "b"]
    );
}
