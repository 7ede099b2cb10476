//! A second node fails while one is degraded, and the degraded one's disk is still slow.

use std::path::Path;
use std::time::Duration;

use ringlog_io::sim::DiskLimits;
use ringlog_protocol::types::NodeId;

use super::{Cluster, LIGHT, Load, MILLISECOND, SECOND, disk, seeds};

const WRITE_TIME: Duration = Duration::from_millis(300);

/// Without a degraded broker, a failure costs these producers one pause before a retry.
const HEALTHY_GAP: Duration = Duration::from_millis(100);

const ADDED_GAP_MAX: Duration = Duration::from_secs(2);

/// The degraded broker ends the write that it has begun, and then stores the rest. Under this load,
/// each write takes up to 450 ms.
const COPY_TIME_MAX: Duration = Duration::from_millis(900);

const LOAD: Load = Load {
    producers_per_topic: 1,
    pause: Duration::from_millis(100),
    ..LIGHT
};

/// Returns a cluster whose victim is degraded. Whether its ID is the lower of the two followers'
/// decides which voter campaigns first.
fn with_degraded_broker(seed: u64, is_swapped: bool) -> Cluster {
    let mut cluster = Cluster::under(seed, LOAD, &[]);
    if is_swapped {
        std::mem::swap(&mut cluster.victim, &mut cluster.other);
    }
    let limits = DiskLimits {
        latency: WRITE_TIME,
        ..disk(100_000_000)
    };
    let sim = &cluster.rig.sim;
    let machine = cluster.machine(cluster.victim);
    sim.limit_disk(machine, Path::new("/data"), limits);
    sim.run_for(5 * SECOND);
    assert_eq!(cluster.isr_count(cluster.other, cluster.victim), 0);
    cluster
}

fn kill(cluster: &Cluster, id: NodeId) {
    cluster.rig.sim.kill(cluster.rig.node(id).process);
}

fn stop(cluster: &Cluster, id: NodeId) {
    cluster.rig.node(id).stop.set();
}

/// Applies a failure to a follower of the quorum and to its leader.
#[track_caller]
fn assert_gaps(failure: fn(&Cluster, NodeId), gap_max: Duration) {
    for seed in seeds() {
        for (is_controller, is_swapped) in [(false, false), (true, false), (true, true)] {
            let cluster = with_degraded_broker(seed, is_swapped);
            let id = [cluster.other, cluster.controller][usize::from(is_controller)];
            failure(&cluster, id);
            let gap = cluster.longest(6 * SECOND);
            assert!(gap <= gap_max, "seed {seed}, node {id}: {gap:?}");
            assert!(!cluster.rig.sim.is_running(cluster.rig.node(id).process));
            assert_eq!(cluster.isr_count(cluster.victim, cluster.victim), 3);
            cluster.assert_nothing_lost();
        }
    }
}

#[test]
fn a_killed_node_costs_at_most_two_seconds_more_and_the_copy() {
    assert_gaps(kill, HEALTHY_GAP + ADDED_GAP_MAX + COPY_TIME_MAX);
}

/// No change of the metadata waits for the slow disk.
#[test]
fn a_stopped_node_costs_only_the_copy_and_a_commit() {
    // The first commit can also wait for two writes.
    assert_gaps(stop, HEALTHY_GAP + 2 * COPY_TIME_MAX);
}

/// A truncation takes many writes in a row.
#[test]
fn a_degraded_broker_has_no_records_that_the_next_leader_lacks() {
    for seed in seeds() {
        let cluster = with_degraded_broker(seed, false);
        let (sim, leader) = (&cluster.rig.sim, cluster.machine(cluster.other));
        let successor = cluster.machine(cluster.controller);
        // Long enough for the degraded broker's next fetch.
        let cut_time = 700 * MILLISECOND;
        sim.partition(leader, successor);
        sim.run_for(cut_time);
        kill(&cluster, cluster.other);
        sim.reset_connections(cluster.rig.node(cluster.controller).process);
        sim.heal(leader, successor);
        let gap = cluster.longest(12 * SECOND) - cut_time;
        let gap_max = HEALTHY_GAP + ADDED_GAP_MAX + COPY_TIME_MAX;
        assert!(gap <= gap_max, "seed {seed}: {gap:?}");
        cluster.assert_nothing_lost();
    }
}

/// Each step of the failover then waits for a flush, but the copy must take only a few.
#[test]
fn slow_flushes_do_not_shrink_the_responses_of_a_copy() {
    const FLUSH_TIME: Duration = Duration::from_secs(2);
    let cluster = Cluster::under(0, LOAD, &[]);
    let limits = DiskLimits {
        flush_time: FLUSH_TIME,
        ..disk(100_000_000)
    };
    let machine = cluster.machine(cluster.victim);
    (cluster.rig.sim).limit_disk(machine, Path::new("/data"), limits);
    cluster.rig.sim.run_for(20 * SECOND);
    assert_eq!(cluster.isr_count(cluster.other, cluster.victim), 0);
    kill(&cluster, cluster.other);
    let has_rejoined = || cluster.isr_count(cluster.controller, cluster.victim) == 3;
    cluster.rig.within(10 * FLUSH_TIME, has_rejoined);
}
