//! Administrative operations end while broker 3 is degraded, but keeps up.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use ringlog_client::client::{
    Admin, Client, ClientOptions, ConfigEdit, ConfigTarget, Election, MirrorPromotion,
};
use ringlog_io::sim::MachineId;
use ringlog_protocol::balance::WithdrawalChange;
use ringlog_protocol::messages::MetadataRequest;
use ringlog_protocol::messages::metadata_request::MetadataRequestTopic;
use ringlog_protocol::mirror::MirrorSpec;
use ringlog_protocol::types::{NodeId, Release, TopicPartition, Withdrawal};

use super::rig::{PRODUCE_VERSION, Rig, SECOND, connect, creation, production};
use crate::wire::topic_name;

const SETTINGS: [&str; 2] = ["shards=1", "cluster.balance.interval.ms=1000"];

/// Starts a cluster with a record in the topic `t`, and degrades broker 3.
fn start(node_count: usize, replicas: &[NodeId], settings: &[&str]) -> Rig {
    let rig = Rig::start(0, node_count, &[&SETTINGS, settings].concat());
    degraded(rig, replicas)
}

fn degraded(rig: Rig, replicas: &[NodeId]) -> Rig {
    rig.create("t", 1, replicas);
    assert_eq!(rig.produce(replicas[0], "t", 0), Some(0));
    assert!(administer(&rig, async |it| it
        .degrade(3, false)
        .await
        .unwrap()));
    rig.within(5 * SECOND, || !state(&rig, "t", 0).isr.contains(&3));
    rig
}

fn administer<T: 'static>(rig: &Rig, action: impl AsyncFnOnce(Admin) -> T + 'static) -> T {
    let options = ClientOptions::new(&rig.address(1).to_string());
    rig.sim.run(MachineId::FIRST, move |reactor| async move {
        let client = Client::connect(&reactor, options).await.unwrap();
        action(Admin::new(&client)).await
    })
}

struct State {
    leader: NodeId,
    replicas: Vec<NodeId>,
    /// Sorted.
    isr: Vec<NodeId>,
}

fn state(rig: &Rig, topic: &str, index: i32) -> State {
    let topic = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
    let request = MetadataRequest::default()
        .with_topics(Some(vec![topic]))
        .with_allow_auto_topic_creation(false);
    let mut partitions = rig.call(1, 12, request).topics.remove(0).partitions;
    partitions.retain(|it| it.partition_index == index);
    let mut isr = Vec::from_iter(partitions[0].isr_nodes.iter().map(|it| it.0));
    isr.sort_unstable();
    State {
        leader: partitions[0].leader_id.0,
        replicas: partitions[0].replica_nodes.iter().map(|it| it.0).collect(),
        isr,
    }
}

fn set(rig: &Rig, target: ConfigTarget, key: &str, value: &str) {
    let edits = [(key.to_owned(), ConfigEdit::Set(value.to_owned()))];
    administer(rig, async move |admin| {
        admin.alter_configs(&target, &edits, false).await.unwrap();
    });
}

fn withdraw(rig: &Rig, node_id: NodeId, withdrawal: Withdrawal, is_cancelled: bool) {
    let change = WithdrawalChange {
        node_id,
        withdrawal,
        is_cancelled,
    };
    assert!(administer(rig, async move |it| it
        .withdraw(change)
        .await
        .unwrap()));
}

#[track_caller]
fn assert_takes_writes(rig: &Rig, topic: &str, index: i32) {
    let leader = state(rig, topic, index).leader;
    assert!(rig.produce(leader, topic, index).is_some());
}

#[test]
fn reassignments_end_and_leave_at_least_two_copies_in_sync() {
    let rig = start(5, &[1, 2, 3, 4], &[]);
    for (min_isr, target, isr) in [
        ("2", &[1, 2, 3][..], &[1, 2][..]),
        ("3", &[3, 4, 5], &[3, 4, 5]),
        ("2", &[1, 2, 3], &[1, 2]),
        ("1", &[1, 3], &[1, 3]),
    ] {
        let targets = BTreeMap::from([(TopicPartition::new("t", 0), Some(target.to_vec()))]);
        let topic = ConfigTarget::Topic("t".to_owned());
        set(&rig, topic, "min.insync.replicas", min_isr);
        administer(&rig, async move |admin| {
            let results = admin.alter_reassignments(&targets).await.unwrap();
            assert!(results.values().all(Result::is_ok), "{results:?}");
        });
        rig.within(10 * SECOND, || {
            let state = state(&rig, "t", 0);
            state.replicas == target && state.isr == isr
        });
        assert_takes_writes(&rig, "t", 0);
    }
}

#[test]
fn a_throttle_that_was_left_set_does_not_prolong_a_second_failure() {
    let rig = start(3, &[1, 2, 3], &[]);
    for side in ["leader", "follower"] {
        let topic = ConfigTarget::Topic("t".to_owned());
        set(
            &rig,
            topic,
            &format!("{side}.replication.throttled.replicas"),
            "*",
        );
        for id in 1..=3 {
            let key = format!("{side}.replication.throttled.rate");
            set(&rig, ConfigTarget::Broker(id), &key, "10000");
        }
    }
    for _ in 0..20 {
        rig.call(1, PRODUCE_VERSION, production("t", 0, 100_000));
    }
    rig.sim.kill(rig.node(2).process);
    rig.within(20 * SECOND, || rig.produce(1, "t", 0).is_some());
}

#[test]
fn a_drain_ends_whichever_broker_it_empties() {
    for (drained, isr) in [(2, &[1, 4][..]), (3, &[1, 2, 4])] {
        let rig = start(4, &[1, 2, 3], &[]);
        withdraw(&rig, drained, Withdrawal::Drain, false);
        rig.within(30 * SECOND, || {
            let state = state(&rig, "t", 0);
            !state.replicas.contains(&drained) && state.isr == isr
        });
        assert_takes_writes(&rig, "t", 0);
    }
}

#[test]
fn the_balancer_replaces_a_dead_broker() {
    let settings = [
        "cluster.balance.mode=auto",
        "cluster.balance.dead.broker.timeout.ms=5000",
    ];
    let rig = start(4, &[1, 2, 3], &settings);
    rig.sim.kill(rig.node(2).process);
    rig.within(60 * SECOND, || {
        let state = state(&rig, "t", 0);
        !state.replicas.contains(&2) && state.isr == [1, 4]
    });
    assert_takes_writes(&rig, "t", 0);
}

#[test]
fn elections_and_new_partitions_choose_healthy_leaders() {
    let rig = start(3, &[3, 1, 2], &[]);
    administer(&rig, async |admin| {
        let partitions = [TopicPartition::new("t", 0)];
        let results = admin.elect_leaders(Election::Preferred, Some(&partitions));
        assert!(results.await.unwrap().values().all(Result::is_err));
        let created = admin.create_partitions(&[("t", 7)], false).await.unwrap();
        assert!(created[0].result.is_ok());
    });
    rig.sim.run_for(SECOND);
    for index in 0..7 {
        rig.within(5 * SECOND, || state(&rig, "t", index).isr == [1, 2]);
        assert_takes_writes(&rig, "t", index);
    }
}

#[test]
fn a_rolling_upgrade_keeps_two_copies_in_sync() {
    let mut rig = degraded(Rig::start_at(Release::V0_8, 3, &SETTINGS), &[1, 2, 3]);
    for id in [2, 3, 1] {
        withdraw(&rig, id, Withdrawal::Maintenance, false);
        let others = Vec::from_iter((1..=3).filter(|it| *it != id));
        rig.within(5 * SECOND, || {
            let state = state(&rig, "t", 0);
            state.leader != id && others.iter().all(|it| state.isr.contains(it))
        });
        let leader = state(&rig, "t", 0).leader;
        rig.node(id).stop.set();
        rig.sim.run_until(|it| !it.is_running(rig.node(id).process));
        rig.within(5 * SECOND, || rig.produce(leader, "t", 0).is_some());
        rig.restart(&SETTINGS);
        withdraw(&rig, id, Withdrawal::Maintenance, true);
        rig.within(10 * SECOND, || state(&rig, "t", 0).isr == [1, 2]);
    }
    administer(&rig, async |admin| {
        let features = admin.describe_features(1).await.unwrap();
        assert!(features.iter().any(|it| it.finalized_level < it.level_max));
        admin.upgrade_features(1, &features, false).await.unwrap();
    });
    assert_takes_writes(&rig, "t", 0);
}

#[test]
fn a_mirror_is_promoted() {
    let rig = start(3, &[1, 2, 3], &[]);
    let source = SocketAddr::new(rig.start_other_cluster(&[]).machine.address(), 9092);
    rig.sim.run(MachineId::FIRST, move |reactor| async move {
        let mut wire = connect(&reactor, source).await;
        wire.call(7, &creation("m", 1, &[1]))
            .await
            .unwrap()
            .unwrap();
        let records = production("m", 0, 100);
        wire.call(PRODUCE_VERSION, &records).await.unwrap().unwrap();
    });
    let spec = MirrorSpec::new(source.to_string(), "m");
    administer(&rig, async move |it| {
        it.create_mirror("m", &spec).await.unwrap()
    });
    rig.within(60 * SECOND, || {
        let promotion = administer(&rig, async |it| it.promote_mirror("m", false).await);
        matches!(promotion, Ok(MirrorPromotion::Started))
    });
    rig.within(30 * SECOND, || {
        rig.produce(state(&rig, "m", 0).leader, "m", 0) == Some(1)
    });
    assert_eq!(state(&rig, "m", 0).isr, [1, 2]);
}
