//! Producers that have pipelined requests in flight while a partition's leader moves.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::{DescribeLogDirsRequest, ProduceRequest};
use nix::sys::signal::Signal;
use ringlog::client::{Client, Producer, ProducerOptions, ProducerRecord};
use ringlog_protocol::types::ErrorCode;

use crate::cluster::admin::{elect, reassign};
use crate::cluster::replication::{NO_TIMEOUTS, with_own_controller};
use crate::cluster_harness::{TestCluster, wait_for};
use crate::consumers::with_client;
use crate::records::{batch, sequenced};
use crate::topics::{ACKS_ALL, Topic, code, end_offset, new_producer, produce_in, produce_request};
use crate::wire::{Sent, Wire};

const REQUEST_COUNT: i64 = 20;

/// Requests to broker 1 whose responses have not been read.
struct Pipeline(Wire, Vec<Sent<ProduceRequest>>);

impl Pipeline {
    /// Returns when broker `holder` has appended all batches.
    fn send(cluster: &TestCluster, topic: &Topic, holder: i32) -> Pipeline {
        let (mut wire, records) = (cluster.connect(1), batch(&["x"]));
        let size = log_size(cluster, holder, topic) + REQUEST_COUNT * records.len() as i64;
        let request = produce_request(13, ACKS_ALL, topic, 0, Some(records));
        let sent = (0..REQUEST_COUNT)
            .map(|_| wire.send(13, &request))
            .collect();
        wait_for("the batches", || {
            (log_size(cluster, holder, topic) == size).then_some(())
        });
        Pipeline(wire, sent)
    }

    /// Returns the offsets of the acknowledged batches.
    fn acknowledged(mut self) -> Vec<i64> {
        let offsets = self.1.into_iter().filter_map(|sent| {
            let result = &self.0.receive(sent).responses[0].partition_responses[0];
            assert!([0, code(ErrorCode::NotLeaderOrFollower)].contains(&result.error_code));
            (result.error_code == 0).then_some(result.base_offset)
        });
        offsets.collect()
    }
}

fn log_size(cluster: &TestCluster, id: i32, topic: &Topic) -> i64 {
    let request = DescribeLogDirsRequest::default().with_topics(None);
    let response = cluster.connect(id).call(4, &request);
    let topics = response.results.iter().flat_map(|it| &it.topics);
    let own = topics.filter(|it| it.name.as_str() == topic.name);
    own.map(|it| it.partitions[0].partition_size).sum()
}

fn prefer(cluster: &TestCluster, topic: &str, replicas: &[i32]) {
    let wire = &mut cluster.connect(1);
    assert_eq!(reassign(wire, topic, 0, Some(replicas)), 0);
    assert_eq!(elect(wire, 2, topic, 0), 0);
}

#[test]
fn the_last_five_batches_of_a_former_leader_are_recognized_after_many_newer_ones() {
    let mut cluster = with_own_controller(&NO_TIMEOUTS);
    let topic = cluster.create_topic("t", &[&[1, 2]], &[]);
    let producer = new_producer(&mut cluster.connect(1));
    let send = |cluster: &TestCluster, sequences: std::ops::Range<i32>| {
        let wire = &mut cluster.leader(&topic, 0);
        for sequence in sequences {
            let records = sequenced(producer, sequence, &["x"]);
            let result = produce_in(wire, 13, ACKS_ALL, &topic, 0, &records);
            assert_eq!(
                (result.error_code, result.base_offset),
                (0, sequence.into())
            );
        }
    };
    send(&cluster, 0..7);
    prefer(&cluster, "t", &[2, 1]);
    send(&cluster, 7..40);
    send(&cluster, 2..7);
    // Broker 1 knows them as a follower, and then from its checkpoint.
    cluster.stop(2);
    send(&cluster, 2..7);
    cluster.restart(1);
    send(&cluster, 2..7);
    assert_eq!(end_offset(&mut cluster.connect(1), &topic, 0), 40);
}

#[test]
fn waiting_requests_succeed_across_an_election_a_reassignment_and_a_shutdown() {
    let mut cluster = with_own_controller(&NO_TIMEOUTS);
    for name in ["elected", "reassigned", "stopped"] {
        let topic = cluster.create_topic(name, &[&[1, 2, 3]], &[]);
        cluster.pause(3);
        let mut pipeline = Pipeline::send(&cluster, &topic, 2);
        match name {
            "elected" => prefer(&cluster, name, &[2, 1, 3]),
            "reassigned" => {
                assert_eq!(reassign(&mut cluster.connect(1), name, 0, Some(&[2, 3])), 0)
            }
            _ => cluster.signal(1, Signal::SIGTERM),
        }
        wait_for("the move", || {
            cluster.partition(&topic, 0).filter(|it| it.leader == 2)
        });
        assert!(
            !pipeline.0.has_response(),
            "{name}: nothing is committed yet"
        );
        cluster.resume(3);
        assert_eq!(
            pipeline.acknowledged(),
            Vec::from_iter(0..REQUEST_COUNT),
            "{name}"
        );
        assert_eq!(
            end_offset(&mut cluster.connect(2), &topic, 0),
            REQUEST_COUNT
        );
    }
    assert!(cluster.wait_for_exit(1).success());
}

#[test]
fn only_the_batches_that_the_new_leader_has_are_acknowledged() {
    let settings = [&NO_TIMEOUTS[..], &["replica.push.window.max.bytes=1024"]].concat();
    let mut cluster = with_own_controller(&settings);
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[]);
    cluster.pause(3);
    let copied = Pipeline::send(&cluster, &topic, 2);
    cluster.pause(2);
    // Broker 2 still gets some of the first, by its last fetch or within its window.
    let later = [(); 2].map(|()| Pipeline::send(&cluster, &topic, 1));
    prefer(&cluster, "t", &[2, 1, 3]);
    cluster.resume(2);
    cluster.resume(3);
    let end = cluster.produce(&topic, 0, &batch(&["other"; 100]));
    assert!((REQUEST_COUNT..3 * REQUEST_COUNT).contains(&end), "{end}");
    let pipelines = [copied].into_iter().chain(later);
    let acknowledged: Vec<_> = pipelines.flat_map(Pipeline::acknowledged).collect();
    assert_eq!(acknowledged, Vec::from_iter(0..end));
}

#[test]
fn a_sole_replica_that_stops_stores_no_batch_whose_request_it_fails() {
    let mut cluster = TestCluster::start(1, &NO_TIMEOUTS);
    let topic = cluster.create_topic("t", &[&[1]], &[]);
    let request = produce_request(13, ACKS_ALL, &topic, 0, Some(batch(&["x"])));
    let mut wire = cluster.connect(1);
    let mut sent: VecDeque<_> = (0..100).map(|_| wire.send(13, &request)).collect();
    let acknowledged = (0..1_000_000).take_while(|count| {
        if *count == 100 {
            cluster.signal(1, Signal::SIGTERM);
        }
        sent.push_back(wire.send(13, &request));
        let response = wire.try_receive(sent.pop_front().unwrap());
        response.is_some_and(|it| it.responses[0].partition_responses[0].error_code == 0)
    });
    let count = acknowledged.count() as i64;
    assert!(cluster.wait_for_exit(1).success());
    cluster.start_nodes(&[1]);
    assert_eq!(end_offset(&mut cluster.leader(&topic, 0), &topic, 0), count);
}

#[test]
fn the_producer_follows_a_new_leader_without_its_backoff() {
    let cluster = Arc::new(with_own_controller(&NO_TIMEOUTS));
    let topic = Arc::new(cluster.create_topic("t", &[&[1, 2]], &[]));
    cluster.produce(&topic, 0, &batch(&["x"]));
    with_client(cluster.address(1), async move |first: Client| {
        let never = Duration::from_secs(3600);
        let mut options = first.options().clone();
        options.retry_backoff = never;
        options.retry_backoff_max = never;
        options.metadata_max_age = never;
        let client = Client::connect(first.reactor(), options).await.unwrap();
        let producer = Producer::new(&client, ProducerOptions::default()).unwrap();
        let writer = producer.topic("t").await.unwrap();
        // The backoff allows one metadata refresh, so the later moves need the response's hint.
        for replicas in [[2, 1], [1, 2], [2, 1]] {
            prefer(&cluster, "t", &replicas);
            cluster.produce(&topic, 0, &batch(&["x"]));
            let delivery = writer.send(&ProducerRecord::default()).await.unwrap();
            delivery.wait().await.unwrap();
            assert_eq!(client.view().leader("t", 0), Some(replicas[0]));
        }
    });
}
