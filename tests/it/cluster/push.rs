//! Pushed replication, and the switch between it and Fetch.

use std::net::SocketAddr;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::ReplicaState;
use nix::sys::wait::{Id, WaitPidFlag, waitid};

use crate::cluster::replication::{MIN_ISR_2, NO_TIMEOUTS};
use crate::cluster_harness::{Roles, TestCluster, wait_for};
use crate::monitoring::metrics::page;
use crate::records::batch;
use crate::security::acls;
use crate::topics::{ACKS_ALL, delete_records_in, end_offset, produce_in, produce_request, values};
use crate::wire::Wire;

pub(crate) fn metric(cluster: &TestCluster, id: i32, name: &str) -> f64 {
    page(cluster.metrics_address(id)).sum(&format!("ringlog_{name}"), &[])
}

pub(crate) fn wait_for_replicas(cluster: &TestCluster, id: i32, pushed: u8, fetched: u8) {
    wait_for("the followers to switch", || {
        let counts = ["pushed_replicas", "fetched_replicas"].map(|it| metric(cluster, id, it));
        (counts == [pushed, fetched].map(f64::from)).then_some(())
    });
}

/// Starts controller 9, and the brokers 1 to 3 with as many shards and with these settings.
fn start(settings: [&str; 3]) -> TestCluster {
    let mut nodes = vec![(9, Roles::Controller)];
    nodes.extend((1..=3).map(|id| (id, Roles::Broker)));
    let mut cluster = TestCluster::new(&nodes, &NO_TIMEOUTS);
    for (id, setting) in (1..).zip(settings) {
        cluster.configure(id, &format!("shards={id}\n{setting}"));
    }
    cluster.format_and_start(&[9, 1, 2, 3]);
    cluster
}

#[test]
fn in_sync_followers_get_records_without_fetching_also_after_a_failover() {
    let mut cluster = start([""; 3]);
    let topic = cluster.create_topic("t", &[&[2, 3, 1][..]; 4], &[MIN_ISR_2]);
    let records = batch(&["a"]);
    for (leader, followers) in [(2, &[1, 3][..]), (3, &[1])] {
        for index in 0..4 {
            cluster.produce(&topic, index, &records);
        }
        followers
            .iter()
            .for_each(|&id| wait_for_replicas(&cluster, id, 4, 0));
        let before = metric(&cluster, leader, "pushed_bytes_total");
        for index in 0..4 {
            cluster.produce(&topic, index, &records);
        }
        let pushed = metric(&cluster, leader, "pushed_bytes_total") - before;
        assert_eq!(pushed as usize, 4 * followers.len() * records.len());
        if leader == 2 {
            assert_eq!(
                delete_records_in(&mut cluster.connect(2), 2, "t", 0, 1),
                (0, 1)
            );
            cluster.kill(2);
        }
    }
    assert_eq!(values(&mut cluster.connect(3), &topic, 3), ["a"; 4]);
    cluster.start_nodes(&[2]);
    wait_for_replicas(&cluster, 2, 4, 0);
}

#[test]
fn a_broker_that_takes_no_streams_fetches_and_is_fetched_from() {
    let mut cluster = start(["", "", "replica.push.enable=false"]);
    let topic = cluster.create_topic("t", &[&[1, 2, 3], &[3, 2, 1]], &[]);
    wait_for_replicas(&cluster, 2, 1, 1);
    wait_for_replicas(&cluster, 3, 0, 1);
    cluster.wait_for_log(1, "has replica.push.enable=false");
    for index in 0..2 {
        assert_eq!(cluster.produce(&topic, index, &batch(&["a"])), 0);
    }
}

#[test]
fn a_paused_follower_gets_one_window_and_delays_only_the_commit() {
    let mut cluster = start(["", "", "replica.push.window.max.bytes=4096"]);
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[]);
    (2..=3).for_each(|id| wait_for_replicas(&cluster, id, 1, 0));
    let records = batch(&[&"x".repeat(3000)]);
    cluster.produce(&topic, 0, &records);
    cluster.pause(3);
    waitid(Id::Pid(cluster.pid(3)), WaitPidFlag::WSTOPPED).unwrap();
    let (mut wire, mut waiting) = (cluster.connect(1), cluster.connect(1));
    for _ in 0..8 {
        assert_eq!(
            produce_in(&mut wire, 13, 1, &topic, 0, &records).error_code,
            0
        );
    }
    let request = produce_request(13, ACKS_ALL, &topic, 0, Some(records.clone()));
    let sent = waiting.send(13, &request);
    let batches = |id, name| metric(&cluster, id, name) as usize / records.len();
    wait_for("the other follower", || {
        (batches(2, "replicated_bytes_total") == 10).then_some(())
    });
    assert_eq!(batches(1, "pushed_bytes_total"), 10 + 2);
    assert_eq!(end_offset(&mut wire, &topic, 0), 1);
    cluster.resume(3);
    let produced = &waiting.receive(sent).responses[0].partition_responses[0];
    assert_eq!((produced.error_code, produced.base_offset), (0, 9));
}

#[test]
fn a_stream_needs_cluster_action_the_inter_broker_listener_and_the_leaders_broker_epoch() {
    let leader = ReplicaState::default()
        .with_replica_id(1.into())
        .with_replica_epoch(1 << 40);
    let greeting = FetchRequest::default()
        .with_replica_state(leader)
        .with_unknown_tagged_field(10_100, vec![0, 0, 0, 1, 0, 0, 1, 0].into());
    let (broker, mut cluster) = (
        acls::start(&[]),
        TestCluster::new(&[(1, Roles::Combined)], &[]),
    );
    let (own, controller) = (cluster.address(1), cluster.controller_address(1));
    let public = SocketAddr::new(own.ip(), own.port() + 500);
    for line in [
        &format!("listeners=PLAINTEXT://{own},PUBLIC://{public},CONTROLLER://{controller}"),
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,PUBLIC:PLAINTEXT,CONTROLLER:PLAINTEXT",
    ] {
        cluster.configure(1, line);
    }
    cluster.format_and_start(&[1]);
    for (mut wire, error) in [
        (
            acls::user(&broker),
            ResponseError::ClusterAuthorizationFailed,
        ),
        (Wire::connect(public), ResponseError::ListenerNotFound),
        (cluster.connect(1), ResponseError::StaleBrokerEpoch),
    ] {
        let response = wire.call(15, &greeting);
        assert_eq!(response.error_code, error.code());
        assert!(response.unknown_tagged_fields.is_empty());
    }
}

#[test]
fn a_follower_retransmits_quickly_only_if_its_leader_does() {
    const QUICK: i32 = 10_102;
    let mut cluster = TestCluster::new(&[(1, Roles::Combined)], &[]);
    cluster.format_and_start(&[1]);
    let release = nix::sys::utsname::uname().unwrap();
    let numbers = release.release().to_str().unwrap().split(['.', '-']);
    let version = Vec::from_iter(numbers.take(2).map(|it| it.parse::<u32>().unwrap()));
    let mut greeting = FetchRequest::default()
        .with_unknown_tagged_field(10_100, vec![0, 0, 0, 1, 0, 0, 1, 0].into());
    let is_agreed = |greeting: &FetchRequest| {
        let mut wire = cluster.connect(1);
        let responses = (0..100).map(|epoch| {
            let leader = ReplicaState::default().with_replica_id(1.into());
            let leader = leader.with_replica_epoch(epoch);
            wire.call(15, &greeting.clone().with_replica_state(leader))
        });
        let grant = responses.into_iter().find(|it| it.error_code == 0);
        let tags = grant.expect("one epoch is right").unknown_tagged_fields;
        assert!(tags.contains_key(&10_100));
        tags.contains_key(&QUICK)
    };
    assert!(!is_agreed(&greeting));
    greeting = greeting.with_unknown_tagged_field(QUICK, Vec::new().into());
    assert!(is_agreed(&greeting) || version < vec![6, 15]);
}
