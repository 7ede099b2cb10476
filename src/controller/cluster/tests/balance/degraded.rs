//! A degraded broker that is behind.

use super::*;

/// Degrades broker 3, whose replicas of partitions 0 and 1 then lack `lag(second)` bytes.
fn with_lag(mode: &str, broker_count: NodeId, lag: fn(u64) -> Option<u64>) -> Loaded {
    let mut it = Loaded::new(mode, broker_count);
    it.run(1);
    it.cluster.send(ClusterRequest::Degrade {
        node_id: 3,
        is_cancelled: false,
    });
    it.cluster.beat(3, |it| it.health.has_drained = true);
    it.degraded_lag = lag;
    it
}

fn growing(second: u64) -> Option<u64> {
    Some(second)
}

#[test]
fn auto_replaces_only_the_replicas_whose_lag_has_not_shrunk_for_a_window() {
    let mut it = with_lag("auto", 4, growing);
    assert_eq!(it.run(9), 0);
    assert_eq!(it.run(20), 2);
    assert_eq!(it.replica_counts(), [12, 12, 10, 2]);

    let recovering = |second: u64| Some(if second < 5 { 1 } else { 1000 - second });
    assert_eq!(with_lag("auto", 4, recovering).run(60), 0);
    let catching_up_at_times = |second: u64| (second % 8 > 2).then_some(second);
    assert_eq!(with_lag("auto", 4, catching_up_at_times).run(60), 0);
}

#[test]
fn a_replica_that_falls_behind_stays_without_auto_or_a_destination() {
    let mut it = with_lag("advise", 4, growing);
    assert_eq!(it.run(30), 0);
    it.expect("broker 3 that keep falling behind, and count as dead: 2");
    it.expect("the mode is not auto");

    let mut it = with_lag("auto", 4, growing);
    it.capacities.insert(4, SIZE);
    assert_eq!(it.run(30), 0);
    it.expect("no other broker has enough disk space");
}

#[test]
fn a_degraded_broker_is_drained_although_it_is_behind_and_reports_no_load() {
    let mut it = with_lag("off", 4, growing);
    it.silent = Some(3);
    it.withdraw(3, Withdrawal::Drain, false);
    it.run(40);
    assert_eq!(it.replica_counts(), [12, 12, 0, 12]);
}
