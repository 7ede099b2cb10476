//! What brokers report to the balancer about their connections and copies.

use std::path::Path;

use super::rig::{PRODUCE_VERSION, Rig, SECOND, production};
use crate::io::sim::PortFault;
use crate::protocol::balance::{BalanceView, WithdrawalChange, from_tags, to_tags};
use crate::protocol::messages::*;
use crate::types::Withdrawal;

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
    let request =
        AlterPartitionReassignmentsRequest::default().with_unknown_tagged_fields(to_tags(&change));
    assert_eq!(rig.call(1, 0, request).error_code, 0);
}

fn wait_for_stall(rig: &Rig, cause: &str) {
    rig.within(60 * SECOND, || {
        let request =
            ListPartitionReassignmentsRequest::default().with_unknown_tagged_fields(to_tags(&()));
        let view: BalanceView = from_tags(&rig.call(1, 0, request).unknown_tagged_fields)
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
