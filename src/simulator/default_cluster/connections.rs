//! Blocked ports, and brokers that cannot open new connections.

use ringlog_io::sim::PortFault;
use ringlog_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use ringlog_protocol::messages::*;

use super::rig::{NO_DEGRADATION, Rig, SECOND};
use crate::wire::{text, topic_name};

const ALL: &[i32] = &[1, 2, 3];
const BOTH_WAYS: [&str; 2] = ["replica.push.enable=true", "replica.push.enable=false"];

/// Starts a cluster in which node 1 leads the topic `t`.
fn start(settings: &[&str]) -> Rig {
    let rig = Rig::start(0, 3, settings);
    rig.create("t", 1, ALL);
    rig.sim.run_for(2 * SECOND);
    assert_eq!(rig.produce(1, "t", 0), Some(0));
    rig
}

#[test]
fn a_broker_with_a_blocked_port_loses_its_partitions_until_it_opens() {
    for push in BOTH_WAYS {
        let rig = start(&[push, "leader.imbalance.check.interval.seconds=1"]);
        rig.set_port_fault(&[1], Some(PortFault::Blocked));
        rig.within(15 * SECOND, || rig.produce(2, "t", 0).is_some());
        for _ in 0..20 {
            rig.sim.run_for(2 * SECOND);
            assert!(rig.produce(2, "t", 0).is_some(), "{push}");
        }
        rig.set_port_fault(&[1], None);
        rig.within(15 * SECOND, || rig.produce(1, "t", 0).is_some());
    }
}

#[test]
fn one_follower_that_cannot_connect_deposes_no_leader() {
    let rig = start(&[]);
    let blocked = Some(PortFault::Blocked);
    rig.sim
        .set_port_fault(rig.node(2).machine, rig.address(1), blocked);
    rig.sim.run_for(20 * SECOND);
    assert_eq!(rig.produce(1, "t", 0), Some(1));
}

#[test]
fn a_broker_that_takes_no_new_connections_keeps_leading() {
    for push in BOTH_WAYS {
        let rig = start(&[push, "connections.max.idle.ms=6000"]);
        rig.set_port_fault(&[1], Some(PortFault::NoNewConnections));
        rig.sim.run_for(20 * SECOND);
        rig.create("new", 4, ALL);
        rig.sim.run_for(20 * SECOND);
        assert!(
            (0..4).all(|it| rig.produce(1, "new", it).is_some()),
            "{push}"
        );
    }
}

#[test]
fn new_topics_and_new_leaders_wait_for_no_connection_and_no_long_poll() {
    for push in BOTH_WAYS {
        let rig = start(&[push, "replica.fetch.wait.max.ms=20000"]);
        rig.set_port_fault(ALL, Some(PortFault::NoNewConnections));
        rig.create("new", 4, ALL);
        assert!(
            (0..4).all(|it| rig.produce(1, "new", it).is_some()),
            "{push}"
        );
        rig.node(1).stop.set();
        rig.within(3 * SECOND, || rig.produce(2, "t", 0).is_some());
    }
}

#[test]
fn a_broken_stream_falls_back_without_a_new_connection() {
    let rig = start(&[NO_DEGRADATION]);
    rig.set_port_fault(&[1], Some(PortFault::NoNewConnections));
    rig.set_port_fault(&[2], Some(PortFault::Blocked));
    rig.within(7 * SECOND, || rig.produce(1, "t", 0).is_some());
    assert_eq!(rig.metric("push_fallbacks_total"), 1.0);
    assert_eq!(rig.metric("isr_shrinks_total"), 0.0);
}

#[test]
fn moves_between_shards_cause_no_fallback() {
    let rig = start(&[]);
    rig.set_port_fault(ALL, Some(PortFault::NoNewConnections));
    rig.moves.set_suspended(false);
    for offset in 1..1_000 {
        assert_eq!(rig.produce(1, "t", 0), Some(offset));
        rig.sim.run_for(SECOND / 400);
    }
    assert!(rig.moves.count(true) > 15, "{}", rig.moves.count(true));
    assert_eq!(rig.metric("push_fallbacks_total"), 0.0);
    assert_eq!(rig.metric("pushed_replicas"), 2.0);
}

/// Runs three transactions on `t`. Each can begin only when the one before has its markers.
fn transact(rig: &Rig, during_second: impl Fn()) {
    let id = TransactionalId(text("id"));
    rig.create("__transaction_state", 1, &[3, 2, 1]);
    rig.sim.run_for(SECOND);
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(id.clone()))
        .with_transaction_timeout_ms(60_000);
    let producer = rig.call(3, 4, init);
    assert_eq!(producer.error_code, 0);
    let topic = AddPartitionsToTxnTopic::default()
        .with_name(topic_name("t"))
        .with_partitions(vec![0]);
    let add = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(id.clone())
        .with_v3_and_below_producer_id(producer.producer_id)
        .with_v3_and_below_producer_epoch(producer.producer_epoch)
        .with_v3_and_below_topics(vec![topic]);
    let end = EndTxnRequest::default()
        .with_transactional_id(id)
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(producer.producer_epoch);
    for round in 0..3 {
        rig.within(15 * SECOND, || {
            let topics = rig.call(3, 3, add.clone()).results_by_topic_v3_and_below;
            topics[0].results_by_partition[0].partition_error_code == 0
        });
        if round == 1 {
            during_second();
        }
        assert_eq!(rig.call(3, 3, end.clone()).error_code, 0);
    }
}

#[test]
fn transactions_resume_while_a_port_is_blocked() {
    let rig = start(&[]);
    transact(&rig, || rig.set_port_fault(&[1], Some(PortFault::Blocked)));
}

#[test]
fn transactions_need_no_new_connection() {
    let rig = start(&[]);
    rig.set_port_fault(ALL, Some(PortFault::NoNewConnections));
    transact(&rig, || ());
}
