//! The shards that own the replicas of a cluster's node.

use kafka_protocol::messages::FindCoordinatorRequest;

use crate::cluster_harness::{TestCluster, wait_for};
use crate::monitoring::metrics::page;
use crate::records::batch;

/// Waits until node 1 has `total` open logs, and returns their number on each shard.
fn partition_counts(cluster: &TestCluster, total: f64) -> [f64; 2] {
    wait_for("the logs to open", || {
        let page = page(cluster.metrics_address(1));
        let counts = ["0", "1"].map(|shard| page.sum("ringlog_partitions", &[("shard", shard)]));
        (counts[0] + counts[1] == total).then_some(counts)
    })
}

#[test]
fn a_node_that_leads_every_second_partition_uses_both_shards() {
    let mut cluster = TestCluster::start(2, &["shards=2"]);
    let topic = cluster.create_topic("t", &[&[1][..], &[2]].repeat(4), &[]);
    assert_eq!(partition_counts(&cluster, 4.0), [2.0, 2.0]);
    let offsets =
        |it: &TestCluster| [0, 2, 4, 6].map(|index| it.produce(&topic, index, &batch(&["a"])));
    assert_eq!(offsets(&cluster), [0; 4]);
    cluster.restart(1);
    assert_eq!(partition_counts(&cluster, 4.0), [2.0, 2.0]);
    assert_eq!(offsets(&cluster), [1; 4]);
}

#[test]
fn a_coordinator_names_its_shard_on_request() {
    let settings = [
        "shards=2",
        "offsets.topic.num.partitions=1",
        "offsets.topic.replication.factor=1",
    ];
    let cluster = TestCluster::start(1, &settings);
    let tags = |request: &FindCoordinatorRequest| {
        wait_for("a coordinator", || {
            let found = cluster.connect(1).call(4, request).coordinators.remove(0);
            (found.error_code == 0).then_some(found.unknown_tagged_fields)
        })
    };
    let request = FindCoordinatorRequest::default().with_coordinator_keys(vec!["g".into()]);
    assert!(tags(&request).is_empty());
    assert_eq!(partition_counts(&cluster, 1.0), [0.0, 1.0]);
    let request = request.with_unknown_tagged_field(10_000, bytes::Bytes::new());
    assert_eq!(tags(&request)[&10_000].to_vec(), [0, 1]);
}
