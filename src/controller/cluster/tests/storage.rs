//! Entries, snapshots, the feature level, the JSON format, and the conversion of a single node.

use bytes::Bytes;
use ringlog_protocol::types::Release;

use super::*;

/// Broker 1 with the topic `t`, after it has deleted another topic and restarted.
fn single_node() -> (Cluster, TopicIdPartition, TopicId) {
    let mut node = Cluster::around(Controller::new(config(&[])));
    let register = |node: &mut Cluster, broker_epoch| {
        let broker = RegisterBroker {
            broker_epoch,
            ..node.registration(1).broker
        };
        let mut records = bootstrap_records(Release::CURRENT);
        records.push(MetadataRecord::RegisterBroker(broker));
        let entry = encode_entry(&records);
        node.controller.replay_entry(&entry).expect("replays");
    };
    register(&mut node, 100);
    let deleted = node.create("old", |_| ()).topic_id;
    register(&mut node, 200);
    node.delete("old");
    let of = node.partition_on(&[1]);
    (node, of, deleted)
}

#[test]
fn a_single_node_answers_administrative_requests_and_writes_no_cluster_record() {
    let (mut node, of, _) = single_node();
    let index = node.index;
    assert!(node.image().is_active(1) && node.image().offline_replicas(of).is_empty());
    assert_eq!((node.elect(false), node.elect(true)), (84, 84));
    assert_eq!(node.reassign(Some(&[1])).0, 0);
    assert_eq!(node.reassign(Some(&[1, 2])).0, 39);
    assert_eq!(node.reassign(None).0, 85);
    for request in [
        ClusterRequest::Tick,
        ClusterRequest::Register(node.registration(2)),
        ClusterRequest::Heartbeat(node.heartbeat(1)),
        ClusterRequest::UnregisterBroker { node_id: 1 },
    ] {
        assert!(rejection_code(node.send(request)) > 0);
    }
    node.kill(1);
    assert_eq!(node.index, index);
    assert!(!node.image().features().contains_key(CLUSTER_FEATURE));
}

#[test]
fn a_converted_single_node_keeps_its_history_and_leads_again() {
    for ticks_first in [true, false] {
        let (node, of, deleted) = single_node();
        let mut controller = Controller::for_cluster(config(&[]));
        controller
            .restore(&node.controller.encode_snapshot())
            .unwrap();
        assert_eq!(controller.image(), node.image());
        assert_eq!(controller.image().deleted_topics(), [deleted].into());
        assert_eq!(controller.latest_epoch(), Some(1));

        let mut cluster = Cluster::around(controller);
        cluster.last_id = 100;
        if ticks_first {
            cluster.send(ClusterRequest::Tick);
            assert_eq!(cluster.show(of), "leader -1 isr [] elr [1]");
            cluster.fail_over();
        }
        cluster.restart(1, &[]);
        assert_eq!(cluster.show(of), "leader 1 isr [1]");
        assert_eq!((cluster.epoch(1), cluster.state(of).leader_epoch), (201, 3));
        assert_eq!(cluster.image().features()[CLUSTER_FEATURE], 1);
    }
}

#[test]
fn a_snapshot_keeps_the_epoch_of_a_deleted_topic() {
    let mut cluster = Cluster::of(1);
    assert_eq!(cluster.image().features().len(), 4);
    let old = cluster.partition_on(&[1]);
    cluster.restart(1, &[]);
    cluster.delete("t");
    cluster.fail_over();
    let new = cluster.partition_on(&[1]);
    assert_eq!(cluster.state(new).leader_epoch, 2);
    assert_eq!(cluster.image().deleted_topics(), [old.topic_id].into());
    cluster.controller.restore(&Bytes::new()).unwrap();
    assert_eq!(*cluster.image(), MetadataImage::default());
}

#[test]
fn only_the_latest_deleted_topics_are_kept() {
    let id = |number: u128| TopicId(number.to_be_bytes());
    let records =
        (0..=100_000).map(|n| MetadataRecord::Cluster(ClusterRecord::DeletedTopic(id(n))));
    let mut controller = Controller::new(config(&[]));
    controller
        .restore(&encode_entry(&records.collect::<Vec<_>>()))
        .unwrap();
    let deleted = controller.image().deleted_topics();
    assert_eq!((deleted.len(), deleted.first()), (100_000, Some(&id(1))));
}

#[test]
fn cluster_records_need_a_known_feature_level() {
    let replay = |record| Controller::new(config(&[])).replay_entry(&encode_entry(&[record]));
    let error = replay(MetadataRecord::Cluster(ClusterRecord::Unregister(1))).unwrap_err();
    assert!(error.contains("precedes the feature"), "{error}");
    let feature = MetadataRecord::Feature(FeatureRecord {
        name: CLUSTER_FEATURE.into(),
        level: 2,
    });
    let error = replay(feature).unwrap_err();
    assert!(
        error.contains("version 2") && error.ends_with("upgrade this node"),
        "{error}"
    );
}

#[test]
fn a_corrupt_snapshot_never_panics_and_a_truncated_one_changes_nothing() {
    let mut cluster = Cluster::of(3);
    cluster.partition_on(&[1, 2]);
    cluster.reassign(Some(&[2, 3]));
    let (snapshot, image) = (
        cluster.controller.encode_snapshot(),
        cluster.image().clone(),
    );
    for size in 1..snapshot.len() {
        assert!(cluster.controller.restore(&snapshot.slice(..size)).is_err());
        assert_eq!(*cluster.image(), image);
    }
    for position in 0..snapshot.len() {
        let mut bytes = snapshot.to_vec();
        bytes[position] ^= 0x81;
        if cluster.controller.restore(&bytes.into()).is_ok() {
            assert_ne!(cluster.controller.encode_snapshot(), snapshot);
        }
    }
}

#[test]
fn the_formats_between_nodes_are_stable() {
    let record = MetadataRecord::Cluster(ClusterRecord::BrokerState {
        node_id: 3,
        broker_epoch: 7,
        state: BrokerState::ShuttingDown,
    });
    assert_eq!(encode_entry(&[record])[..], [1, 1, 6, 1, 10, 0, 6, 14, 2]);
    assert_eq!(encode_entry(&[])[..], [1, 0]);

    let text = r#"{"ReplicasFailed": {"node_id": 1, "broker_epoch": 2, "added_later": true,
        "replicas": [[{"topic_id": "AAAAAAAAAAAAAAAAAAAAAA", "partition": 3}, "Lost"]]}}"#;
    let of = TopicIdPartition {
        topic_id: TopicId::ZERO,
        partition: 3,
    };
    let expected = ClusterRequest::ReplicasFailed {
        node_id: 1,
        broker_epoch: 2,
        replicas: vec![(of, ReplicaFault::Lost)],
    };
    assert_eq!(
        serde_json::from_str::<ClusterRequest>(text).unwrap(),
        expected
    );
    assert!(serde_json::from_str::<ClusterRequest>(&text.replace("AA", "A")).is_err());
    let reply = ControllerResponse::AllocateProducerIds(Err(KafkaErrorCode::NOT_CONTROLLER));
    let text = serde_json::to_string(&reply).unwrap();
    assert_eq!(text, r#"{"AllocateProducerIds":{"Err":41}}"#);
}
