//! The routes of large batches from the socket to the disk, and the metrics that show them.

use crate::broker::directory;
use crate::cluster::replication::NO_TIMEOUTS;
use crate::cluster_harness::{TestCluster, wait_for};
use crate::monitoring::metrics::{free_address, page};
use crate::process::BrokerProcess;
use crate::records::batch;
use crate::topics::{create, produce, values};

const UNCOPIED: &str = "ringlog_disk_zero_copy_bytes_total";
const POWER_SAFE: (&str, &str) = ("flush.before.ack", "true");

/// Returns about 100 KB, or a few bytes for every fourth number.
fn value(number: usize) -> String {
    let count = if number % 4 == 3 { 1 } else { 20_000 + number };
    format!("{number:04} ").repeat(count)
}

#[test]
fn large_batches_survive_a_kill_with_and_without_a_copy() {
    for (setting, huge_page_rate, uncopied, is_pooled) in [
        ("io.driver=auto", 0, 1.2e6..1.8e6, true),
        ("io.driver=auto", i64::MAX, 1.2e6..1.8e6, false),
        ("io.driver=epoll", 0, 1.2e6..1.8e6, true),
        ("shard.write.zero.copy.enable=false", 0, 0.0..1.0, false),
    ] {
        let (data, pages) = (directory(), free_address());
        let listener = format!("metrics.listener={pages}");
        let rate = format!("shard.huge.pages.min.bytes.per.second={huge_page_rate}");
        let settings = [
            setting,
            "shards=2",
            "shard.journal.route=small",
            &rate,
            &listener,
        ];
        let mut broker = BrokerProcess::start(data.path(), &settings);
        let mut wire = broker.connect();
        let topic = create(
            &mut wire,
            "t",
            1,
            &[
                POWER_SAFE,
                ("segment.bytes", "1048576"),
                ("retention.ms", "-1"),
            ],
        );
        let sent = Vec::from_iter((0..24).map(value));
        for value in &sent {
            produce(&mut wire, &topic, 0, &batch(&[value.as_str()]));
        }
        let metrics = page(pages);
        let size = metrics.sum(UNCOPIED, &[]);
        assert!(uncopied.contains(&size), "{setting}: {size}");
        let pooled_size = metrics.sum("ringlog_huge_page_buffer_bytes_total", &[]);
        assert_eq!(pooled_size > 0.0, is_pooled, "{setting}, {rate}");
        // Each of two shards has at least 12 ms of the stated bandwidth.
        assert!(metrics.sum("ringlog_write_window_bytes", &[]) >= 1.5e6);
        broker.kill();
        let broker = BrokerProcess::start(data.path(), &[]);
        assert!(
            values(&mut broker.connect(), &topic, 0) == sent,
            "{setting}"
        );
    }
}

#[test]
fn a_follower_writes_pushed_batches_without_a_copy() {
    let settings = [&NO_TIMEOUTS[..], &["shard.journal.route=small"]].concat();
    let mut cluster = TestCluster::start(3, &settings);
    let topic = cluster.create_topic("t", &[&[1, 2]], &[POWER_SAFE, ("min.insync.replicas", "1")]);
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
    let mut sent = Vec::new();
    wait_for("writes without a copy", || {
        let value = value(sent.len());
        cluster.produce(&topic, 0, &batch(&[value.as_str()]));
        sent.push(value);
        (page(cluster.metrics_address(2)).sum(UNCOPIED, &[]) > 3e5).then_some(())
    });
    cluster.stop(1);
    assert!(values(&mut cluster.leader(&topic, 0), &topic, 0) == sent);
}
