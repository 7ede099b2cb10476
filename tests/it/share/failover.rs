//! Share partitions in a cluster whose partition leaders and share coordinators fail.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::FindCoordinatorRequest;
use ringlog_protocol::from_uuid;

use crate::cluster::admin::reassign;
use crate::cluster::replication::{MIN_ISR_2, NO_TIMEOUTS, with_own_controller};
use crate::cluster_harness::{TestCluster, wait_for};
use crate::config::apis::set;
use crate::records::batch;
use crate::share_worker::{
    ACCEPT, GROUP, GROUP_RESOURCE, RELEASE, SETTINGS, Worker, initialize, scrape,
};
use crate::topics::{LONG_WAIT_MS, Topic, text};

const SHARE_KEY: i8 = 2;

fn coordinator(cluster: &TestCluster, key_type: i8, key: &str) -> i32 {
    let request = FindCoordinatorRequest::default().with_key_type(key_type);
    let request = request.with_coordinator_keys(vec![text(key)]);
    wait_for("a coordinator", || {
        let found = cluster.connect(1).call(6, &request).coordinators.remove(0);
        (found.error_code == 0).then_some(found.node_id.0)
    })
}

/// Creates the topic `t` with ten records, and initializes its share partition.
pub(crate) fn create_queue(
    cluster: &TestCluster,
    replicas: &[i32],
    configs: &[(&str, &str)],
) -> Topic {
    let key = "share.auto.offset.reset";
    set(&mut cluster.connect(1), GROUP_RESOURCE, key, "earliest");
    let topic = cluster.create_topic("t", &[replicas], configs);
    cluster.produce(&topic, 0, &batch(&["x"; 10]));
    let id = coordinator(cluster, 0, GROUP);
    initialize(&mut cluster.connect(id), &topic, 1);
    topic
}

#[test]
fn confirmed_acknowledgements_survive_the_loss_of_every_broker_in_turn() {
    let limit = ["group.share.delivery.count.limit=10"];
    let mut cluster = TestCluster::start(3, &[&SETTINGS[..], &NO_TIMEOUTS, &limit].concat());
    let topic = create_queue(&cluster, &[1, 2, 3], &[MIN_ISR_2]);
    let mut worker = Worker::new(cluster.leader(&topic, 0), "a", &topic);
    assert_eq!(worker.take(10), [(0, 9, 1)]);
    worker.acknowledge(0, 0, RELEASE);
    assert_eq!(worker.take(10), [(0, 0, 2)]);
    for (id, last) in [(1, 9), (2, 8), (3, 7)] {
        worker.acknowledge(last, last, ACCEPT);
        worker.acknowledge(0, last - 1, RELEASE);
        cluster.kill(id);
        worker = Worker::new(cluster.leader(&topic, 0), &format!("m{id}"), &topic);
        let count = id as i16 + 1;
        assert_eq!(worker.take(10), [(0, 0, count + 1), (1, last - 1, count)]);
        cluster.start_nodes(&[id]);
        let topics = cluster.metadata(id).topics.into_iter();
        for (name, id) in topics.map(|it| (it.name.unwrap().to_string(), it.topic_id)) {
            cluster.wait_for_isr(&Topic { name, id }, 0, &[1, 2, 3]);
        }
    }
}

#[test]
fn a_former_leader_ends_its_fetches_and_names_the_new_one() {
    let cluster = TestCluster::start(3, &[&SETTINGS[..], &NO_TIMEOUTS].concat());
    let topic = create_queue(&cluster, &[1, 2], &[]);
    let mut old = Worker::new(cluster.connect(1), "a", &topic);
    assert_eq!(old.take(10), [(0, 9, 1)]);
    old.acknowledge(2, 9, ACCEPT);
    let request = old.request(&[]).with_max_wait_ms(LONG_WAIT_MS);
    let sent = old.wire.send(1, &request);
    assert_eq!(reassign(&mut cluster.connect(1), "t", 0, Some(&[2, 3])), 0);
    let not_leader = ResponseError::NotLeaderOrFollower.code();
    let ended = old.wire.receive(sent);
    assert_eq!(ended.responses[0].partitions[0].error_code, not_leader);
    wait_for("the new leader", || {
        (cluster.wait_for_leader(&topic, 0) == 2).then_some(())
    });
    let request = old.acknowledgement(&[(0, 1, &[ACCEPT])]);
    let response = old.wire.call(1, &request);
    let data = &response.responses[0].partitions[0];
    assert_eq!(
        (data.error_code, data.current_leader.leader_id),
        (not_leader, 2)
    );
    assert_eq!(response.node_endpoints[0].node_id.0, 2);
    let mut new = Worker::new(cluster.connect(2), "a", &topic);
    assert_eq!(new.take(10), [(0, 1, 1)]);
    assert!(scrape(cluster.metrics_address(1), "").partitions.is_empty());
}

#[test]
fn an_acknowledgement_is_rolled_back_while_the_share_coordinator_is_down() {
    let single_copy = [
        "share.coordinator.state.topic.replication.factor=1",
        "share.coordinator.state.topic.min.isr=1",
    ];
    let mut cluster = with_own_controller(&[&SETTINGS[..], &NO_TIMEOUTS, &single_copy].concat());
    let key = format!("{GROUP}:{}:0", from_uuid(Topic::unknown().id));
    let share_coordinator = coordinator(&cluster, SHARE_KEY, &key);
    let leader = share_coordinator % 3 + 1;
    let topic = create_queue(&cluster, &[leader], &[]);
    let mut worker = Worker::new(cluster.connect(leader), "a", &topic);
    assert_eq!(worker.take(10), [(0, 9, 1)]);
    cluster.kill(share_coordinator);
    let unavailable = ResponseError::CoordinatorNotAvailable.code();
    assert_eq!(worker.try_acknowledge(&[(0, 9, &[ACCEPT])]), unavailable);
    let seen = &scrape(cluster.metrics_address(leader), "").partitions[0];
    assert_eq!((seen.start_offset, seen.in_flight), (0, 10));
    cluster.start_nodes(&[share_coordinator]);
    assert_eq!(worker.try_acknowledge(&[(0, 4, &[ACCEPT])]), 0);
    worker.acknowledge(5, 9, RELEASE);
    assert_eq!(worker.take(10), [(5, 9, 2)]);
}
