//! The metrics of replication.

use crate::broker::TestBroker;
use crate::cluster_harness::{TestCluster, wait_for};
use crate::monitoring::metrics::{get, page};
use crate::records::batch;
use crate::topics::{produce_in, works};

#[test]
fn a_single_node_has_no_cluster_gauges_and_no_replicate_stage() {
    let broker = TestBroker::start(&[]);
    works(&mut broker.connect(), "t");
    let text = get(broker.info().metrics_address.unwrap(), "/metrics");
    assert!(text.contains("stage=\"flush\""));
    assert!(!text.contains("stage=\"replicate\"") && !text.contains("ringlog_active_controller"));
}

#[test]
fn metrics_follow_a_broker_that_fails_and_returns() {
    let mut cluster = TestCluster::start(3, &[]);
    let addresses = [1, 2, 3].map(|id| cluster.metrics_address(id));
    let wait = |id: usize, expected: &[(&str, f64)]| {
        wait_for(&format!("{expected:?} on node {id}"), || {
            let page = page(addresses[id - 1]);
            let value = |name| page.sum(&format!("ringlog_{name}"), &[]);
            let is_there = expected.iter().all(|&(name, it)| value(name) == it);
            is_there.then_some(())
        });
    };
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[("min.insync.replicas", "3")]);
    cluster.create_topic("u", &[&[3]], &[]);
    cluster.wait_for_isr(&topic, 0, &[1, 2, 3]);
    let records = batch(&["a", "b"]);
    cluster.produce(&topic, 0, &records);
    wait(
        1,
        &[
            ("leader_partitions", 1.0),
            ("under_replicated_partitions", 0.0),
        ],
    );
    wait(
        2,
        &[
            ("replicated_bytes_total", records.len() as f64),
            ("replica_lag_max", 0.0),
        ],
    );
    let active = addresses.map(|it| page(it).sum("ringlog_active_controller", &[]));
    assert_eq!(active.iter().sum::<f64>(), 1.0);

    cluster.kill(3);
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
    let written = produce_in(&mut cluster.connect(1), 13, 1, &topic, 0, &records);
    assert_eq!(written.error_code, 0);
    wait(
        1,
        &[
            ("under_replicated_partitions", 1.0),
            ("under_min_isr_partitions", 1.0),
        ],
    );
    wait(1, &[("isr_shrinks_total", 1.0), ("follower_lag", 2.0)]);
    wait(
        2,
        &[
            ("cluster_fenced_brokers", 1.0),
            ("cluster_offline_partitions", 1.0),
        ],
    );

    cluster.start_nodes(&[3]);
    wait(1, &[("isr_expansions_total", 1.0), ("follower_lag", 0.0)]);
    wait(
        2,
        &[
            ("cluster_active_brokers", 3.0),
            ("cluster_offline_partitions", 0.0),
        ],
    );
    let page = page(addresses[0]);
    let count = |stage| {
        let labels = [("api", "Produce"), ("stage", stage)];
        page.sum("ringlog_stage_time_seconds_count", &labels)
    };
    // The request with acks=1 did not wait for the followers.
    assert_eq!((count("flush"), count("replicate")), (2.0, 1.0));
}
