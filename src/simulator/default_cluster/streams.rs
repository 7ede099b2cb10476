//! What replication streams cost, and how they follow their load.

use std::ops::Range;

use ringlog_io::sim::{MachineId, PortFault};
use ringlog_protocol::types::ShardId;

use super::rig::{NO_DEGRADATION, PRODUCE_VERSION, Rig, SECOND, connect, production};

const ALL: &[i32] = &[1, 2, 3];
const FIXED: &str = "replica.push.adaptive.enable=false";

/// Starts a cluster in which node 1 leads the topic `t`, and waits until its streams are quiet.
fn start(partition_count: i32, settings: &[&str]) -> Rig {
    let rig = Rig::start(0, 3, settings);
    rig.create("t", partition_count, ALL);
    rig.sim.run_for(4 * SECOND);
    rig
}

/// Sends `count` requests, 50 ms apart, each with a batch of `size` bytes for each partition.
fn produce(rig: &Rig, partitions: Range<i32>, size: usize, count: u64) {
    let (address, mut request) = (rig.address(1), production("t", 0, size));
    let data = &mut request.topic_data[0].partition_data;
    *data = Vec::from_iter(partitions.map(|it| data[0].clone().with_index(it)));
    rig.sim.run(MachineId::FIRST, |reactor| async move {
        let mut wire = connect(&reactor, address).await;
        for _ in 0..count {
            let response = wire.call(PRODUCE_VERSION, &request).await.unwrap().unwrap();
            let results = &response.responses[0].partition_responses;
            assert!(results.iter().all(|it| it.error_code == 0), "{results:?}");
            reactor.sleep(SECOND / 20).await;
        }
    });
}

fn packets_during(rig: &Rig, work: impl FnOnce()) -> u64 {
    let before = rig.sim.packet_count();
    work();
    rig.sim.packet_count() - before
}

#[test]
fn three_idle_nodes_with_32_shards_send_at_most_300_packets_a_second() {
    let rig = Rig::start(0, 3, &["shards=32"]);
    // TCP adds one acknowledgement to each request and its response.
    let rate = || packets_during(&rig, || rig.sim.run_for(7 * SECOND)) * 3 / 2 / 7;
    let empty = rate();
    for (name, replicas) in [("a", [1, 2, 3]), ("b", [2, 3, 1]), ("c", [3, 1, 2])] {
        rig.create(name, 32, &replicas);
    }
    rig.sim.run_for(4 * SECOND);
    let quiet = rate();
    assert!(empty <= 150 && quiet <= 300, "{empty}, {quiet}");
    assert_eq!(rig.metric("pushed_replicas"), 192.0);
}

#[test]
fn adaptive_streams_add_no_packets_to_requests_for_all_shards() {
    let [adaptive, fixed] = [&["shards=8"][..], &["shards=8", FIXED][..]].map(|settings| {
        let rig = start(16, settings);
        packets_during(&rig, || produce(&rig, 0..16, 100, 20)) / 20
    });
    assert!(adaptive <= fixed, "{adaptive}, {fixed}");
}

#[test]
fn quiet_followers_stay_pushed_and_in_sync() {
    let rig = start(4, &["replica.lag.time.max.ms=6000", NO_DEGRADATION]);
    rig.sim.run_for(15 * SECOND);
    // Without the probes, this follower would already have used up its time to catch up.
    rig.sim.pause(rig.node(3).process);
    rig.send(1, PRODUCE_VERSION, production("t", 0, 100));
    rig.sim.run_for(2 * SECOND);
    rig.sim.resume(rig.node(3).process);
    assert_eq!(rig.produce(1, "t", 0), Some(1));
    assert_eq!(rig.metric("isr_shrinks_total"), 0.0);
    assert_eq!(rig.metric("push_fallbacks_total"), 0.0);
}

#[test]
fn a_blocked_quiet_stream_falls_back_within_half_a_session() {
    let rig = start(1, &[]);
    rig.set_port_fault(ALL, Some(PortFault::NoNewConnections));
    rig.set_port_fault(&[2], Some(PortFault::Blocked));
    rig.sim.run_for(SECOND * 9 / 2);
    assert_eq!(rig.metric("push_fallbacks_total"), 1.0);
    assert_eq!(rig.produce(1, "t", 0), Some(0));
}

#[test]
fn streams_follow_their_partitions_without_a_new_connection() {
    let rig = start(1, &["shards=4"]);
    rig.set_port_fault(ALL, Some(PortFault::NoNewConnections));
    for _ in 0..3 {
        let forwarded = rig.metric("push_forwarded_appends_total");
        produce(&rig, 0..1, 100, 5);
        assert_eq!(rig.metric("push_forwarded_appends_total"), forwarded);
        rig.moves.set_suspended(false);
        produce(&rig, 0..1, 100, 30);
        rig.moves.set_suspended(true);
        produce(&rig, 0..1, 100, 100);
    }
    assert!(rig.metric("push_stream_moves_total") > 2.0);
    assert_eq!(rig.metric("push_fallbacks_total"), 0.0);
}

#[test]
fn a_moving_stream_does_not_overtake_the_appends_that_it_has_forwarded() {
    // The topics' random IDs decide whether the stream has to move.
    assert!((0..8).any(|seed| moves_between_three_owners(seed) >= 3.0));
}

/// Returns how often streams have moved. No append may be lost or reordered meanwhile.
fn moves_between_three_owners(seed: u64) -> f64 {
    let rig = Rig::start(seed, 3, &["shards=4"]);
    // The followers get another placement than the leader, so that a stream has three owners.
    for name in ["t", "u", "v"] {
        rig.create(name, 4, ALL);
        rig.create(&format!("after-{name}"), 1, &[2, 3]);
    }
    // Between two of any three shards, the way through the third is faster.
    for (from, to) in [(0, 2), (2, 0), (1, 3), (3, 1)] {
        rig.sim.delay_mesh(ShardId(from), ShardId(to), SECOND / 70);
    }
    rig.sim.run_for(4 * SECOND);
    let (address, before) = (rig.address(1), rig.metric("push_stream_moves_total"));
    rig.sim.run(MachineId::FIRST, |reactor| async move {
        let mut wire = connect(&reactor, address).await;
        for busiest in ["t", "u", "v", "t"] {
            for _ in 0..160 {
                for name in ["t", "u", "v", busiest, busiest, busiest] {
                    let request = production(name, 0, 10).with_acks(0);
                    wire.send(PRODUCE_VERSION, &request).await.unwrap();
                }
                reactor.sleep(SECOND / 250).await;
            }
            reactor.sleep(2 * SECOND).await;
        }
    });
    assert_eq!(rig.metric("push_fallbacks_total"), 0.0);
    assert_eq!(rig.produce(1, "t", 0), Some(1600));
    rig.metric("push_stream_moves_total") - before
}

#[test]
fn only_busy_streams_lease_from_the_pool() {
    let rig = start(1, &["replica.push.window.max.bytes=40000"]);
    assert_eq!(rig.metric("push_window_leased_bytes"), 0.0);
    produce(&rig, 0..1, 20_000, 5);
    assert_eq!(rig.metric("push_window_leased_bytes"), 2.0 * 30_000.0);
    rig.sim.run_for(3 * SECOND);
    assert_eq!(rig.metric("push_window_leased_bytes"), 0.0);
}

#[test]
fn a_broker_without_adaptive_streams_pushes_and_is_pushed_to() {
    let mut rig = Rig::start(0, 3, &[]);
    rig.sim.kill(rig.node(3).process);
    rig.restart(&[FIXED]);
    rig.create("t", 1, ALL);
    rig.create("u", 1, &[3, 2, 1]);
    rig.sim.run_for(12 * SECOND);
    assert_eq!(
        [rig.produce(1, "t", 0), rig.produce(3, "u", 0)],
        [Some(0); 2]
    );
    assert_eq!(rig.metric("pushed_replicas"), 4.0);
    assert_eq!(rig.metric("push_fallbacks_total"), 0.0);
}
