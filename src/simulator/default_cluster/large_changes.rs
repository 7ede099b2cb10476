//! Metadata changes while a slow disk creates or deletes the logs of a large topic.

use ringlog_io::sim::DiskFault;
use ringlog_protocol::messages::DeleteTopicsRequest;

use super::rig::{Rig, SECOND, creation};
use crate::wire::topic_name;

const LARGE_COUNT: i32 = 1_000;

fn slow_down_disks(rig: &Rig) {
    for node in &rig.nodes {
        rig.sim
            .delay_disk(node.machine, DiskFault::Name, SECOND / 10);
    }
}

#[test]
fn a_failover_and_a_small_topic_overtake_a_large_topic() {
    let rig = Rig::start(0, 3, &[]);
    rig.create("t", 1, &[1, 2, 3]);
    slow_down_disks(&rig);
    rig.send(3, 7, creation("large", LARGE_COUNT, &[1, 2, 3]));
    rig.sim.run_for(SECOND / 2);
    rig.sim.kill(rig.node(1).process);
    rig.within(2 * SECOND, || {
        rig.leader("t") == Some(2) && rig.produce(2, "t", 0).is_some()
    });
    rig.send(3, 7, creation("small", 1, &[2, 3]));
    rig.within(SECOND / 10, || rig.leader("small") == Some(2));
    rig.within(3 * SECOND, || rig.produce(2, "small", 0).is_some());
    assert_eq!(rig.produce(2, "large", LARGE_COUNT - 1), None);
    rig.within(30 * SECOND, || {
        rig.produce(2, "large", LARGE_COUNT - 1).is_some()
    });
}

#[test]
fn a_small_topic_overtakes_a_large_one_on_a_single_node() {
    let rig = Rig::start(0, 1, &[]);
    slow_down_disks(&rig);
    rig.send(1, 7, creation("large", LARGE_COUNT, &[1]));
    rig.sim.run_for(SECOND / 2);
    rig.create("small", 1, &[1]);
    assert_eq!(rig.produce(1, "small", 0), Some(0));
    assert_eq!(rig.produce(1, "large", LARGE_COUNT - 1), None);
}

#[test]
fn a_broker_creates_all_its_logs_before_it_stops() {
    let rig = Rig::start(0, 3, &[]);
    slow_down_disks(&rig);
    rig.send(3, 7, creation("large", LARGE_COUNT, &[1]));
    rig.sim.run_for(SECOND / 2);
    rig.node(1).stop.set();
    rig.sim.run_until(|it| !it.is_running(rig.node(1).process));
    let names = rig.sim.directories(rig.node(1).machine, "/data".as_ref());
    let large = names.iter().filter(|it| it.starts_with("large-"));
    assert_eq!(large.count(), LARGE_COUNT as usize);
}

#[test]
fn a_failover_overtakes_a_deletion_and_a_recreated_topic_does_not() {
    let (rig, count) = (Rig::start(0, 3, &[]), 100);
    rig.create("t", 1, &[1, 2, 3]);
    rig.create("large", count, &[2, 3]);
    assert!((0..count).all(|it| rig.produce(2, "large", it) == Some(0)));
    slow_down_disks(&rig);
    let deletion = DeleteTopicsRequest::default()
        .with_topic_names(vec![topic_name("large")])
        .with_timeout_ms(60_000);
    rig.send(3, 5, deletion);
    rig.sim.run_for(SECOND / 2);
    rig.send(3, 7, creation("large", count, &[2, 3]));
    rig.sim.run_for(SECOND / 2);
    rig.sim.kill(rig.node(1).process);
    rig.within(2 * SECOND, || {
        rig.leader("t") == Some(2) && rig.produce(2, "t", 0).is_some()
    });
    rig.sim.run_for(20 * SECOND);
    assert!((0..count).all(|it| rig.produce(2, "large", it) == Some(0)));
}

#[test]
fn a_sole_replica_that_opens_late_is_listed_before_it_takes_records() {
    let rig = Rig::start(0, 1, &[]);
    slow_down_disks(&rig);
    rig.send(1, 7, creation("large", 300, &[1]));
    rig.sim.run_for(SECOND / 2);
    rig.send(1, 7, creation("small", 1, &[1]));
    for index in (0..300).step_by(7) {
        let is_served = |_| {
            rig.sim.run_for(SECOND / 200);
            rig.produce(1, "large", index).is_some()
        };
        assert!((0..2_000).any(is_served));
        let list = rig
            .sim
            .file_contents(rig.node(1).machine, "/data/ringlog-partitions".as_ref());
        let list = String::from_utf8(list.unwrap()).unwrap();
        assert!(
            list.split_whitespace().any(|it| it == index.to_string()),
            "{index}"
        );
    }
}
