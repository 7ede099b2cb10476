//! The pace of the balancer's copies, and what brokers report about them and their connections.

use std::path::Path;

use ringlog_io::sim::{DiskFault, PortFault};
use ringlog_protocol::balance::{BalanceView, TAG, WithdrawalChange};
use ringlog_protocol::messages::*;
use ringlog_protocol::types::Withdrawal;

use super::rig::{PRODUCE_VERSION, Rig, SECOND, production};

const SETTINGS: [&str; 3] = [
    "cluster.balance.interval.ms=1000",
    "shard.tail.cache.bytes=1024",
    "log.segment.bytes=1048576",
];

fn drain_first_broker(rig: &Rig) {
    let change = WithdrawalChange {
        node_id: 1,
        withdrawal: Withdrawal::Drain,
        is_cancelled: false,
    };
    let request = AlterPartitionReassignmentsRequest::default()
        .with_unknown_tagged_fields(TAG.write(&change));
    assert_eq!(rig.call(1, 0, request).error_code, 0);
}

fn wait_for_stall(rig: &Rig, cause: &str) {
    rig.within(60 * SECOND, || {
        let request =
            ListPartitionReassignmentsRequest::default().with_unknown_tagged_fields(TAG.write(&()));
        let view: BalanceView = TAG
            .read(&rig.call(1, 0, request).unknown_tagged_fields)
            .unwrap()
            .unwrap();
        view.stalled_move_count == 1 && format!("{view:?}").contains(cause)
    });
    assert_eq!(rig.metric("balancer_stalled_moves"), 1.0);
}

#[test]
fn a_drain_waits_until_its_destination_accepts_connections() {
    let rig = Rig::start(0, 2, &SETTINGS);
    rig.create("t", 1, &[1]);
    rig.set_port_fault(&[2], Some(PortFault::Blocked));
    rig.sim.run_for(8 * SECOND);
    drain_first_broker(&rig);
    wait_for_stall(&rig, "Broker 2 gets no replicas");
    rig.set_port_fault(&[2], None);
    rig.within(60 * SECOND, || rig.leader("t") == Some(2));
}

#[test]
fn a_drain_reports_a_corrupt_source() {
    let rig = Rig::start(0, 2, &SETTINGS);
    rig.create("t", 1, &[1]);
    for _ in 0..2 {
        rig.call(1, PRODUCE_VERSION, production("t", 0, 600_000));
    }
    rig.sim.run_for(2 * SECOND);
    let segment = Path::new("/data/t-0/00000000000000000000.log");
    assert!(rig.sim.corrupt(rig.node(1).machine, segment, 1000));
    drain_first_broker(&rig);
    wait_for_stall(&rig, "broker 2 cannot copy it");
    assert_eq!(rig.metric("balancer_moves"), 1.0);
    assert!(rig.metric("balancer_remaining_bytes") > 1_200_000.0);
}

#[test]
fn a_copy_yields_on_a_busy_disk_unless_its_partition_lacks_a_replica() {
    const RATE: f64 = 400_000.0;
    let rate = format!("cluster.balance.max.bytes.per.second={RATE}");
    let rig = Rig::start(
        0,
        3,
        &[
            "cluster.balance.mode=off",
            "broker.heartbeat.interval.ms=200",
            // A copy that the partition needs for min ISR has no limit at all.
            "min.insync.replicas=1",
            &rate,
        ],
    );
    rig.create("t", 1, &[2, 1]);
    for _ in 0..1_000 {
        rig.call(2, PRODUCE_VERSION, production("t", 0, 5_000));
    }
    let share_of_rate = || {
        rig.sim.run_for(SECOND);
        let before = rig.metric("replicated_bytes_total");
        rig.sim.run_for(SECOND);
        (rig.metric("replicated_bytes_total") - before) / RATE
    };
    drain_first_broker(&rig);
    rig.sim.run_for(SECOND);
    let idle = share_of_rate();
    rig.sim
        .delay_disk(rig.node(3).machine, DiskFault::Write, SECOND / 20);
    let busy = share_of_rate();
    rig.sim.kill(rig.node(1).process);
    rig.sim.run_for(2 * SECOND);
    let repair = share_of_rate();
    assert!(
        idle > 0.8 && (0.2..0.4).contains(&busy) && repair > 0.8,
        "{idle}, {busy}, {repair}"
    );
}

#[test]
fn a_replica_that_joins_the_isr_does_not_wait_for_the_reads_of_other_copies() {
    let settings = [
        "broker.heartbeat.interval.ms=200",
        "cluster.balance.mode=off",
        "fetch.path=direct",
        "replica.fetch.max.bytes=20000",
        "shard.tail.cache.bytes=200000",
    ];
    let (rig, read_time) = (Rig::start(0, 3, &settings), SECOND / 5);
    rig.create("t", 5, &[2, 1]);
    for index in 0..400 {
        rig.call(2, PRODUCE_VERSION, production("t", 1 + index % 4, 15_000));
    }
    rig.sim
        .delay_disk(rig.node(2).machine, DiskFault::Read, read_time);
    drain_first_broker(&rig);
    let has_moved = || {
        rig.sim
            .files(rig.node(1).machine, Path::new("/data/t-0"))
            .is_empty()
    };
    let is_done = (0..1_000).any(|_| {
        let began = rig.sim.now();
        assert!(rig.produce(2, "t", 0).is_some());
        let time = rig.sim.now().since(began);
        assert!(time < read_time / 2, "{time:?}");
        rig.sim.run_for(read_time / 10);
        has_moved()
    });
    assert!(is_done);
}
