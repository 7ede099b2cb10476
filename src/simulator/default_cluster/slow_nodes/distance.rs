//! A node that is far away, but healthy.

use super::*;

const PROBATION: Duration = Duration::from_secs(10);
const PROBATION_SETTING: &str = "cluster.degradation.probation.ms=10000";

/// The time until the next test, and for rejoining the ISRs.
const RETURN_TIME_MAX: Duration = Duration::from_secs(12);

fn distant_link(round_trip_ms: u32) -> Link {
    Link {
        round_trip: round_trip_ms * MILLISECOND,
        ..FAST_LINK
    }
}

/// Starts a cluster whose victim has been this far away since its startup.
fn with_distant_node(seed: u64, round_trip_ms: u32) -> Cluster {
    let mut cluster = Cluster::start(seed, &[PROBATION_SETTING]);
    let process = cluster.rig.node(cluster.victim).process;
    cluster.rig.sim.kill(process);
    cluster.set_links(cluster.victim, distant_link(round_trip_ms));
    cluster
        .rig
        .restart(&[&SETTINGS[..], &[PROBATION_SETTING]].concat());
    let is_in_sync = || cluster.isr_count(cluster.other, cluster.victim) == TOPICS.len();
    cluster.rig.within(20 * SECOND, is_in_sync);
    cluster.send(&TOPICS, LIGHT);
    cluster
}

/// Requires the victim to be degraded, to return after one probation, and to stay.
#[track_caller]
fn assert_one_probation(cluster: &Cluster) {
    let id = cluster.victim;
    let asked = cluster.other;
    let has_left = || cluster.isr_count(asked, id) == 0;
    cluster.rig.within(6 * SECOND, has_left);
    assert_eq!(cluster.degraded(asked), [id]);
    let has_returned = || cluster.isr_count(asked, id) == TOPICS.len();
    (cluster.rig).within(PROBATION + RETURN_TIME_MAX, has_returned);
    cluster.latencies(PROBATION);
    assert!(has_returned() && cluster.degraded(asked).is_empty());
    cluster.assert_nothing_lost();
}

#[test]
fn a_pause_of_a_distant_node_costs_one_probation() {
    for (seed, round_trip_ms) in seeds().flat_map(|it| [(it, 70), (it, 150)]) {
        let cluster = with_distant_node(seed, round_trip_ms);
        let process = cluster.rig.node(cluster.victim).process;
        cluster.rig.sim.pause(process);
        cluster.rig.sim.run_for(4 * SECOND);
        cluster.rig.sim.resume(process);
        assert_one_probation(&cluster);
    }
}

#[test]
fn a_node_is_not_degraded_although_every_commit_waits_for_its_round_trip() {
    for seed in seeds() {
        let cluster = with_distant_node(seed, 400);
        assert!(cluster.longest(15 * SECOND) >= 400 * MILLISECOND);
        assert!(cluster.degraded(cluster.other).is_empty());
    }
}

#[test]
fn a_route_that_becomes_longer_costs_one_probation() {
    for seed in seeds() {
        let cluster = Cluster::under(seed, LIGHT, &[PROBATION_SETTING]);
        cluster.set_links(cluster.victim, distant_link(400));
        assert_one_probation(&cluster);
    }
}
