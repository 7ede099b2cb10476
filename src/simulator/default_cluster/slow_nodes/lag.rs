//! A degraded broker whose disk cannot keep up.

use super::*;

const CATCH_UP_GAUGE: &str = "follower_catch_up_seconds";

/// Returns a cluster whose victim has been falling behind for some time.
fn with_growing_lag(seed: u64) -> Cluster {
    let load = Load {
        size: 40_000,
        ..LIGHT
    };
    let cluster = Cluster::under(seed, load, &["cluster.degradation.probation.ms=3000"]);
    // A much slower disk would count as stalled.
    cluster.limit_disk(cluster.victim, 2_000_000);
    cluster.rig.sim.run_for(8 * SECOND);
    cluster.assert_left_out(cluster.victim);
    cluster
}

#[test]
fn a_needed_broker_stays_degraded_while_it_copies() {
    for seed in seeds() {
        let cluster = with_growing_lag(seed);
        let id = cluster.victim;
        let asked = cluster.controller;
        let process = cluster.rig.node(cluster.other).process;
        cluster.rig.sim.kill(process);
        cluster.rig.sim.run_for(9 * SECOND);
        assert!(cluster.isr_count(asked, id) < TOPICS.len());
        assert_eq!(cluster.degraded(asked), [id]);
    }
}

#[test]
fn the_gauge_predicts_the_outage_and_is_zero_only_after_it() {
    for seed in seeds() {
        let cluster = with_growing_lag(seed);
        let rig = &cluster.rig;
        let id = cluster.victim;
        let predicted = Duration::from_secs_f64(rig.metric(CATCH_UP_GAUGE));
        let began = rig.sim.now();
        rig.sim.kill(rig.node(cluster.other).process);
        rig.within(2 * predicted, || {
            let seconds = rig.metric(CATCH_UP_GAUGE);
            let has_rejoined = cluster.isr_count(cluster.controller, id) == TOPICS.len();
            let is_nearly_done = rig.sim.now().since(began) > predicted * 2 / 3;
            assert!(seconds > 0.0 || is_nearly_done);
            has_rejoined
        });
        let outage = rig.sim.now().since(began);
        assert!(outage > predicted * 2 / 3, "{outage:?} {predicted:?}");
        assert!(outage < predicted * 3 / 2, "{outage:?} {predicted:?}");
        rig.within(5 * SECOND, || rig.metric(CATCH_UP_GAUGE) == 0.0);
    }
}

#[test]
fn the_balancer_replaces_a_replica_that_keeps_falling_behind() {
    let balancing = [
        "cluster.balance.mode=auto",
        "cluster.balance.interval.ms=1000",
        "cluster.balance.window.ms=10000",
    ];
    let rig = Rig::start(0, 4, &[&SETTINGS[..], &balancing].concat());
    rig.create(TOPICS[0], 1, &[1, 2, 3]);
    let cluster = Cluster {
        controller: rig.active_controller(),
        rig,
        acknowledgements: Rc::default(),
        is_stopped: Rc::default(),
        victim: 3,
        other: 2,
    };
    cluster.send(&TOPICS[..1], LIGHT);
    cluster.limit_disk(cluster.victim, 100_000);
    let is_replaced = || cluster.isr_count(cluster.other, 4) == 1;
    cluster.rig.within(45 * SECOND, is_replaced);
    assert_eq!(cluster.rig.metric("under_replicated_partitions"), 0.0);
    cluster.assert_nothing_lost();
}
