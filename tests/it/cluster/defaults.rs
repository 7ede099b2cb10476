//! Clusters whose configuration sets neither a replication factor nor min ISR.

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{CreateTopicsRequest, DescribeConfigsRequest};
use ringlog_protocol::types::ErrorCode;

use crate::cluster_harness::{CLUSTER_ID, Roles, TestCluster, wait_for};
use crate::commands::cluster::{finish, spawn};
use crate::config::apis::{BROKER, TOPIC};
use crate::records::batch;
use crate::topics::{Topic, code, new_topic, produce_request, text, values};

const MIN_ISR: &str = "min.insync.replicas";

fn described(cluster: &TestCluster, (resource_type, name): (i8, &str), key: &str) -> String {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(resource_type)
        .with_resource_name(text(name))
        .with_configuration_keys(Some(vec![text(key)]));
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let response = cluster.connect(1).call(4, &request);
    let value = response.results[0].configs[0].value.as_deref();
    value.unwrap().to_owned()
}

/// Returns the topic, with the replication factor and min ISR of the response.
fn create_with_defaults(cluster: &TestCluster, name: &str) -> (Topic, i16, String) {
    let topic = new_topic(name, 1, &[]).with_replication_factor(-1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    let created = cluster.connect(1).call(7, &request).topics.remove(0);
    assert_eq!(created.error_code, 0, "{:?}", created.error_message);
    let configs = created.configs.unwrap();
    let min_isr = configs.iter().find(|it| it.name.as_str() == MIN_ISR);
    let min_isr = min_isr.unwrap().value.as_deref().unwrap().to_owned();
    let topic = Topic {
        name: name.to_owned(),
        id: created.topic_id,
    };
    (topic, created.replication_factor, min_isr)
}

#[test]
fn records_survive_a_replaced_disk() {
    let mut cluster = TestCluster::start(3, &[]);
    let (topic, factor, min_isr) = create_with_defaults(&cluster, "t");
    assert_eq!((factor, &*min_isr), (3, "2"));
    cluster.create_topic("two", &[&[1, 2]], &[]);
    let shown = [
        ((TOPIC, "t"), MIN_ISR),
        ((TOPIC, "two"), MIN_ISR),
        ((BROKER, "1"), MIN_ISR),
        ((BROKER, "1"), "default.replication.factor"),
    ];
    let shown = shown.map(|(resource, key)| described(&cluster, resource, key));
    assert_eq!(shown, ["2", "1", "2", "3"]);
    let status = finish(spawn(cluster.address(1), "status", ""), 0);
    let report = "Topics with fewer than 3 replicas: 1, such as two.";
    assert!(status.contains(report), "{status}");

    cluster.produce(&topic, 0, &batch(&["kept"]));
    let leader = cluster.wait_for_leader(&topic, 0);
    cluster.kill(leader);
    cluster.wipe(leader);
    cluster.format_and_start(&[leader]);
    cluster.wait_for_isr(&topic, 0, &[1, 2, 3]);
    assert_eq!(values(&mut cluster.leader(&topic, 0), &topic, 0), ["kept"]);
}

#[test]
fn a_voter_that_is_no_broker_does_not_count() {
    let nodes = [
        (1, Roles::Combined),
        (2, Roles::Combined),
        (3, Roles::Controller),
    ];
    let mut cluster = TestCluster::new(&nodes, &[]);
    cluster.format_and_start(&[1, 2, 3]);
    let (_, factor, min_isr) = create_with_defaults(&cluster, "t");
    assert_eq!((factor, &*min_isr), (2, "1"));
}

#[test]
fn an_existing_topic_needs_two_replicas_once_the_upgrade_is_finalized() {
    let nodes = [(1, Roles::Combined), (2, Roles::Broker), (3, Roles::Broker)];
    let mut cluster = TestCluster::new(&nodes, &[]);
    for id in 1..=3 {
        let output = cluster.try_format(id, &["-t", CLUSTER_ID, "--feature", "ringlog.version=5"]);
        assert!(output.status.success(), "{output:?}");
    }
    cluster.start_nodes(&[1, 2, 3]);
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[]);
    let write_alone = |cluster: &mut TestCluster| {
        cluster.stop(2);
        cluster.stop(3);
        cluster.wait_for_isr(&topic, 0, &[1]);
        let request = produce_request(9, -1, &topic, 0, Some(batch(&["alone"])));
        let response = cluster.connect(1).call(9, &request);
        response.responses[0].partition_responses[0].error_code
    };
    assert_eq!(described(&cluster, (TOPIC, "t"), MIN_ISR), "1");
    assert_eq!(write_alone(&mut cluster), 0);

    cluster.start_nodes(&[2, 3]);
    cluster.wait_for_isr(&topic, 0, &[1, 2, 3]);
    finish(spawn(cluster.address(1), "finalize --yes", ""), 0);
    wait_for("the new min ISR", || {
        (described(&cluster, (TOPIC, "t"), MIN_ISR) == "2").then_some(())
    });
    assert_eq!(
        write_alone(&mut cluster),
        code(ErrorCode::NotEnoughReplicas)
    );
}

#[test]
fn an_explicit_factor_of_1_is_kept_and_not_reported() {
    let cluster = TestCluster::start(2, &["default.replication.factor=1"]);
    assert_eq!(create_with_defaults(&cluster, "t").1, 1);
    let status = finish(spawn(cluster.address(1), "status", ""), 0);
    assert!(status.contains("Partitions: 1,"), "{status}");
    assert!(!status.contains("fewer than"), "{status}");
}
