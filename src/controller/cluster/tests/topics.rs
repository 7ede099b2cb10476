//! Placement, topic creation and settings in a cluster.

use std::collections::BTreeSet;

use super::*;

fn place(cluster: &mut Cluster, count: i32, factor: i16) -> Vec<PartitionImage> {
    let name = format!("topic-{}", cluster.last_id);
    let result = cluster.create(&name, |topic| {
        (topic.partition_count, topic.replication_factor) = (count, factor);
    });
    assert_eq!(result.message, None);
    let topic = cluster.image().topic_by_name(&name).expect("created");
    topic.partitions.clone()
}

/// Returns the difference between the highest and the lowest frequency of `brokers` in `ids`.
fn imbalance(brokers: impl Iterator<Item = NodeId>, ids: impl Iterator<Item = NodeId>) -> usize {
    let ids: Vec<NodeId> = ids.collect();
    let count = |broker| ids.iter().filter(|id| **id == broker).count();
    let counts: BTreeSet<usize> = brokers.map(count).collect();
    counts.last().expect("brokers") - counts.first().expect("brokers")
}

#[test]
fn leaders_and_replicas_are_balanced_also_after_a_failure() {
    for (brokers, factor) in [(3, 3), (3, 2), (5, 3), (7, 2), (10, 3)] {
        let mut cluster = Cluster::of(brokers);
        let placed = place(&mut cluster, brokers * (brokers - 1) * 4, factor);
        assert_eq!(imbalance(1..=brokers, placed.iter().map(|p| p.leader)), 0);
        let replicas = placed.iter().flat_map(|p| p.replicas.clone());
        assert!(imbalance(1..=brokers, replicas) <= 2, "{brokers} {factor}");
        cluster.kill(1);
        let leaders = all_partitions(cluster.image()).map(|(_, p)| p.leader);
        let after = imbalance(2..=brokers, leaders);
        assert!(after <= 2, "{brokers} {factor}: {after}");
    }
}

#[test]
fn placement_is_deterministic_and_spreads_small_topics() {
    let [first, second] = [(); 2].map(|()| {
        let mut cluster = Cluster::of(3);
        let topics = (0..90).flat_map(|_| place(&mut cluster, 1, 3));
        topics.collect::<Vec<_>>()
    });
    assert_eq!(first, second);
    let orders: BTreeSet<_> = first.iter().map(|p| &p.replicas).collect();
    assert_eq!(orders.len(), 6);
    assert!(imbalance(1..=3, first.iter().map(|p| p.leader)) < 20);
}

#[test]
fn replicas_are_in_different_racks() {
    let rack = |id: &NodeId| (*id / 2).min(2);
    let mut cluster = Cluster::of(0);
    for id in 1..=6 {
        let mut registration = cluster.registration(id);
        registration.broker.rack = Some(rack(&id).to_string().into());
        cluster.start(registration);
    }
    for factor in 1..=6 {
        for partition in place(&mut cluster, 24, factor) {
            let racks: BTreeSet<_> = partition.replicas.iter().map(rack).collect();
            assert_eq!(racks.len(), factor.min(3) as usize);
        }
    }
}

#[test]
fn fenced_and_then_stopping_brokers_come_last() {
    let mut cluster = Cluster::of(4);
    cluster.kill(1);
    cluster.beat(2, |heartbeat| heartbeat.wants_shutdown = true);
    for partition in place(&mut cluster, 6, 2) {
        assert!(partition.replicas.iter().all(|id| *id >= 3));
    }
    for partition in place(&mut cluster, 6, 3) {
        assert_eq!(partition.replicas[2], 1);
        assert_eq!(partition.isr, partition.replicas[..2]);
    }
    cluster.beat(3, |heartbeat| heartbeat.directories.clear());
    assert!(place(&mut cluster, 6, 1).iter().all(|p| p.leader == 4));

    for partition in place(&mut cluster, 6, 4) {
        assert_eq!(partition.replicas[2..], [1, 2]);
        assert_eq!(partition.isr, partition.replicas[..2]);
    }
    let result = cluster.create("five", |topic| topic.replication_factor = 5);
    assert!(
        result
            .message
            .unwrap()
            .contains("only 4 broker(s) are registered")
    );
    let result = cluster.create("manual", |topic| {
        topic.assignments.push(ManualAssignment {
            partition: 0,
            broker_ids: vec![1, 2],
        });
    });
    assert_eq!(result.error, KafkaErrorCode::INVALID_REPLICA_ASSIGNMENT);
    let of = cluster.partition_on(&[1, 3]);
    assert_eq!(cluster.show(of), "leader 3 isr [3]");
    cluster.run(10, &[]);
    let result = cluster.create("none", |_| ());
    assert!(
        result
            .message
            .unwrap()
            .contains("All brokers are currently fenced")
    );
}

#[test]
fn added_partitions_continue_the_balance_with_the_target_factor() {
    let mut cluster = Cluster::of(4);
    let of = cluster.partition_on(&[1, 2]);
    cluster.reassign(Some(&[1, 3]));
    for count in 2..=8 {
        let request = ControllerRequest::CreatePartitions(CreatePartitions {
            topics: vec![GrownTopic {
                name: "t".to_owned(),
                count,
                assignments: None,
            }],
            validate_only: false,
        });
        cluster.send(ClusterRequest::Base(request));
    }
    let partitions = &cluster.image().topic(of.topic_id).unwrap().partitions;
    assert_eq!(partitions.len(), 8);
    assert_eq!(imbalance(1..=4, partitions.iter().map(|p| p.leader)), 0);
    assert!(partitions[1..].iter().all(|p| p.replicas.len() == 2));
}

#[test]
fn directories_fill_in_proportion_to_their_free_space() {
    let mut cluster = Cluster::of(0);
    let mut registration = cluster.registration(1);
    registration.directories.push(directory(1, 2));
    cluster.start(registration);
    cluster.beat(1, |heartbeat| {
        heartbeat.directories[0].free_bytes = 1000;
        heartbeat.directories[1].free_bytes = 3000;
    });
    let placed = place(&mut cluster, 8, 1);
    let in_first = placed.iter().filter(|p| p.directories == [directory(1, 1)]);
    assert_eq!(in_first.count(), 2);
}

#[test]
fn only_the_default_factor_of_the_offsets_topic_is_capped() {
    let explicit = ["offsets.topic.replication.factor=3"];
    let expects_three = ["default.replication.factor=3"];
    for (brokers, settings, factor) in [
        (2, &[][..], 2),
        (5, &[], 3),
        (2, &explicit, -1),
        (2, &expects_three, -1),
    ] {
        let mut cluster = Cluster::with(brokers, settings);
        let topics = vec![(GROUP_METADATA_TOPIC.to_owned(), TopicId([7; 16]))];
        let request = ClusterRequest::Base(ControllerRequest::AutoCreateTopics(topics));
        let ClusterReply::Base(ControllerResponse::CreateTopics(results)) = cluster.send(request)
        else {
            panic!("not a CreateTopics response");
        };
        assert_eq!(results[0].replication_factor, factor);
    }
}

#[test]
fn the_transaction_state_topic_fits_the_brokers_but_keeps_its_min_isr() {
    let strict = ["transaction.state.log.min.isr=5"];
    for (brokers, settings, factor, min_isr) in
        [(1, &[][..], 1, "2"), (5, &[], 3, "2"), (5, &strict, 3, "5")]
    {
        let mut cluster = Cluster::with(brokers, settings);
        let name = ringlog_state::metadata::TRANSACTION_STATE_TOPIC.to_owned();
        let request = ControllerRequest::AutoCreateTopics(vec![(name, TopicId([7; 16]))]);
        let reply = cluster.send(ClusterRequest::Base(request));
        let ClusterReply::Base(ControllerResponse::CreateTopics(results)) = reply else {
            panic!("not a CreateTopics response");
        };
        assert_eq!(results[0].partition_count, 50);
        assert_eq!(results[0].replication_factor, factor);
        assert_eq!(results[0].configs["min.insync.replicas"], min_isr);
    }
}

#[test]
fn any_registered_broker_can_be_configured() {
    let mut cluster = Cluster::of(3);
    let key = "leader.replication.throttled.rate";
    assert_eq!(
        cluster.configure((4, "3"), key, "100"),
        KafkaErrorCode::NONE
    );
    assert_eq!(cluster.image().broker_configs(3).1[key], "100");
    assert_eq!(
        cluster.configure((4, "9"), key, "100"),
        KafkaErrorCode::INVALID_REQUEST
    );
}

#[test]
fn requests_that_would_not_replay_are_rejected() {
    let mut cluster = Cluster::of(1);
    let taken = cluster.partition_on(&[1]).topic_id;
    let with_ids = |ids: &[TopicId]| {
        let named = ids.iter().enumerate().map(|(n, id)| (format!("n{n}"), *id));
        ControllerRequest::AutoCreateTopics(named.collect())
    };
    for request in [
        with_ids(&[taken]),
        with_ids(&[TopicId::ZERO]),
        with_ids(&[TopicId([9; 16]); 2]),
        ControllerRequest::RegisterBroker(cluster.registration(1).broker),
        ControllerRequest::AssignDirectories(Vec::new()),
        ControllerRequest::CatchUp(LogsAhead::default()),
    ] {
        let reply = cluster.send(ClusterRequest::Base(request));
        assert_eq!(
            rejection_code(reply),
            KafkaErrorCode::INVALID_REQUEST.code()
        );
    }
}
