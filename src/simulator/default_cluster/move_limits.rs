//! Moves between shards that cannot succeed, because of a waiting request or a blocked shard.

use std::time::Duration;

use ringlog_protocol::messages::DeleteRecordsRequest;
use ringlog_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use ringlog_protocol::types::ShardId;

use super::folding::{Producer, keyed, start};
use super::rig::{Rig, SECOND, creation, production};
use crate::wire::topic_name;

#[test]
fn a_waiting_request_delays_only_the_moves_of_its_own_partitions() {
    let rig = start(1, 3, 5, &["shards=4", "shard.balance.interval.ms=500"]);
    rig.create("free", 8, &[1]);
    rig.create("purged", 4, &[1, 2]);
    (0..4).for_each(|index| assert_eq!(rig.produce(1, "purged", index), Some(0)));
    // The deletion waits for a follower that is still in the ISR.
    rig.sim
        .hang_disk(rig.node(2).machine, "/data".as_ref(), 60 * SECOND);
    let partition = DeleteRecordsPartition::default().with_offset(1);
    let partitions = (0..4).map(|it| partition.clone().with_partition_index(it));
    let topic = DeleteRecordsTopic::default()
        .with_name(topic_name("purged"))
        .with_partitions(partitions.collect());
    let request = DeleteRecordsRequest::default().with_topics(vec![topic]);
    rig.send(1, 2, request.with_timeout_ms(50_000));
    rig.sim.run_for(SECOND / 100);
    let request = keyed(&["free", "purged"], 4, 200, 0).with_acks(1);
    let producer = Producer::start(&rig, 1, &request, 100);
    rig.sim.run_for(6 * SECOND);
    producer.stop(&rig);
    let [moved, abandoned] = rig.metrics(["shard_moves_total", "shard_moves_abandoned_total"]);
    assert!(moved >= 3.0 && abandoned >= 3.0, "{moved}, {abandoned}");
    let latency = producer.progress.latency_max.get();
    assert!(latency < Duration::from_millis(20), "{latency:?}");
}

const HOP: Duration = Duration::from_millis(2);
const PARTITION_COUNT: i32 = 4;
/// Folding prefers the first shard after shard 0.
const TARGET: u16 = 1;

/// Starts a node with a slow mesh, whose partitions are about to fold. Each has two producers,
/// whose connections are on different shards.
fn about_to_fold() -> (Rig, Vec<[Producer; 2]>) {
    let rig = start(2, 1, 5, &["shards=4", "shard.balance.interval.ms=200"]);
    rig.create("t", PARTITION_COUNT, &[1]);
    for (from, to) in (0..16).map(|it| (it / 4, it % 4)).filter(|it| it.0 != it.1) {
        rig.sim.delay_mesh(ShardId(from), ShardId(to), HOP);
    }
    let producers = (0..PARTITION_COUNT).map(|index| {
        let request = production("t", index, 100);
        [(); 2].map(|()| {
            let producer = Producer::start_among_others(&rig, 1, &request, 50);
            rig.sim.run_for(HOP);
            producer
        })
    });
    let producers = producers.collect();
    (rig, producers)
}

#[test]
fn a_shard_that_blocks_at_any_step_of_a_move_stops_only_its_own_partitions() {
    let (rig, producers) = about_to_fold();
    let (began, all) = (rig.sim.now(), producers.iter().flatten());
    let is_released = || (all.clone()).any(|it| it.progress.latency_max.get() > 10 * HOP);
    rig.sim.run_until(|_| is_released());
    let move_end = rig.sim.now().since(began);
    rig.sim.run_for(SECOND / 10);
    assert_eq!(rig.metric("shard_moves_total"), 3.0);
    for (hop_count, shard) in (1..12).flat_map(|count| [(count, TARGET), (count, 2)]) {
        let (rig, producers) = about_to_fold();
        rig.sim.run_for(move_end - HOP * hop_count);
        rig.sim
            .block_shard(rig.node(1).process, ShardId(shard), SECOND);
        let counts = || {
            let count = |it: &Producer| it.progress.acknowledged.get();
            Vec::from_iter(producers.iter().map(|it| it.iter().map(count).sum::<u32>()))
        };
        rig.sim.run_for(SECOND / 2);
        let before = counts();
        // At least one of these connections is not on the blocked shard.
        (0..4).for_each(|it| rig.send(1, 7, creation(&format!("new{it}"), 4, &[1])));
        rig.sim.run_for(SECOND / 4);
        let stopped = before.iter().zip(counts()).filter(|(a, b)| *a == b).count();
        let names = rig.sim.directories(rig.node(1).machine, "/data".as_ref());
        let has_created = names.iter().any(|it| it.starts_with("new"));
        // The target may own all four partitions by now.
        assert!(
            has_created && (stopped <= 1 || shard == TARGET),
            "{has_created}, {stopped} at hop {hop_count} of shard {shard}"
        );
        rig.sim.run_for(SECOND / 2);
        producers.iter().flatten().for_each(|it| it.stop(&rig));
    }
}
