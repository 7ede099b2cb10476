//! What the clients of a broker see while it gives up its leaders, or is cut off.

use ringlog_io::sim::{DiskFault, MachineId};
use ringlog_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ringlog_protocol::messages::{
    FindCoordinatorRequest, InitProducerIdRequest, MetadataRequest, TxnOffsetCommitRequest,
};
use ringlog_protocol::types::KafkaErrorCode;

use super::{Cluster, LIGHT, MILLISECOND, SECOND, connect, seeds, warnings_during};
use crate::wire::{text, topic_name};

/// The new leaders are known to every client at once, as after a preferred election.
#[test]
fn a_broker_with_a_slow_disk_names_its_successors() {
    for (seed, is_controller) in seeds().flat_map(|it| [(it, false), (it, true)]) {
        let mut incomplete_count = 0;
        let warnings = warnings_during(|| {
            let cluster = Cluster::under(seed, LIGHT, &[]);
            let id = [cluster.victim, cluster.controller][usize::from(is_controller)];
            (cluster.rig.sim).delay_disk(cluster.machine(id), DiskFault::Flush, SECOND);
            for _ in 0..60 {
                cluster.rig.sim.run_for(80 * MILLISECOND);
                let request = MetadataRequest::default().with_topics(None);
                let response = cluster.rig.call(id, 12, request);
                let mut partitions = response.topics.iter().flat_map(|it| &it.partitions);
                if response.brokers.len() < 3 || partitions.any(|it| it.leader_id.0 < 0) {
                    incomplete_count += 1;
                }
            }
            assert_eq!(cluster.isr_count(id, id), 0);
        });
        assert_eq!(incomplete_count, 0, "seed {seed}: {warnings:#?}");
    }
}

/// Clients send these requests to any broker, and repeat them there after an error.
#[test]
fn an_isolated_broker_leaves_no_client_waiting_for_it() {
    let cluster = Cluster::start(0, &["offsets.topic.num.partitions=3"]);
    let rig = &cluster.rig;
    let id = cluster.victim;
    let lookup = |key| FindCoordinatorRequest::default().with_key(text(key));
    assert_eq!(rig.call(id, 3, lookup("a")).error_code, 0);
    for other in [cluster.controller, cluster.other] {
        (rig.sim).partition(cluster.machine(id), cluster.machine(other));
    }
    rig.within(15 * SECOND, || rig.metric("node_isolated") > 0.0);

    let address = rig.address(id);
    let responded = rig.sim.run(MachineId::FIRST, |reactor| async move {
        let mut responded = Vec::new();
        for key in ["a", "b", "c"] {
            let mut wire = connect(&reactor, address).await;
            responded.push(wire.call(3, &lookup(key)).await.is_ok_and(|it| it.is_ok()));
        }
        let init = InitProducerIdRequest::default().with_transactional_id(None);
        let mut wire = connect(&reactor, address).await;
        responded.push(wire.call(4, &init).await.is_ok_and(|it| it.is_ok()));
        responded
    });
    assert_eq!(responded, [false; 4]);
    let metadata = rig.call(id, 12, MetadataRequest::default().with_topics(None));
    let mut listed = metadata.brokers.iter().map(|it| it.node_id);
    assert!(
        listed.any(|it| it == metadata.controller_id),
        "{metadata:?}"
    );
}

/// The group's coordinator cannot reach the transaction's. Clients repeat the commit at the same
/// broker after any error that does not send them elsewhere.
#[test]
fn an_isolated_broker_sends_transactional_offset_commits_elsewhere() {
    let cluster = Cluster::start(0, &["offsets.topic.num.partitions=3"]);
    let (rig, id) = (&cluster.rig, cluster.victim);
    let key_at = |key_type: i8, node: i32| {
        let mut keys = (0..100).map(|it| text(&it.to_string()));
        let found = keys.find(|key| {
            let lookup = FindCoordinatorRequest::default().with_key_type(key_type);
            rig.call(node, 3, lookup.with_key(key.clone())).node_id.0 == node
        });
        found.unwrap()
    };
    let partition = TxnOffsetCommitRequestPartition::default();
    let topic = TxnOffsetCommitRequestTopic::default()
        .with_name(topic_name("t1"))
        .with_partitions(vec![partition]);
    let commit = TxnOffsetCommitRequest::default()
        .with_group_id(key_at(0, id).into())
        .with_transactional_id(key_at(1, cluster.other).into())
        .with_topics(vec![topic]);
    rig.sim.run_for(SECOND);
    for other in [cluster.controller, cluster.other] {
        (rig.sim).partition(cluster.machine(id), cluster.machine(other));
    }
    rig.sim.run_for(5 * SECOND);
    assert_eq!(rig.metric("node_isolated"), 0.0);

    // The first commit waits when the isolation begins, and the second arrives after it.
    let began = rig.sim.now();
    for _ in 0..2 {
        let error = rig.call(id, 5, commit.clone()).topics[0].partitions[0].error_code;
        assert_eq!(error, KafkaErrorCode::NOT_COORDINATOR.code());
    }
    assert!(rig.sim.now().since(began) < 8 * SECOND);
}
