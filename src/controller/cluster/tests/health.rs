//! Brokers that send heartbeats but cannot replicate.

use super::*;

fn replicated() -> (Cluster, TopicIdPartition) {
    let mut cluster = Cluster::with(3, &["leader.imbalance.check.interval.seconds=1"]);
    let of = cluster.partition_on(&[1, 2, 3]);
    (cluster, of)
}

#[test]
fn a_leader_that_no_follower_reaches_is_replaced_until_they_do() {
    let (mut cluster, of) = replicated();
    cluster.beat(2, |it| it.health.unreachable = vec![1]);
    cluster.beat(3, |it| it.health.unreachable = vec![1, 2]);
    assert_eq!(cluster.show(of), "leader 1 isr [1, 2, 3]");
    cluster.beat(3, |it| it.health.unreachable = vec![1]);
    assert_eq!(cluster.show(of), "leader 2 isr [2, 3]");
    cluster.set_isr(of, &[1, 2, 3]);
    cluster.run(2, &[]);
    assert_eq!(cluster.state(of).leader, 2);
    cluster.run(2, &[2, 3]);
    assert_eq!(cluster.state(of).leader, 1);
}

#[test]
fn only_verified_members_of_the_elr_replace_an_unreachable_leader() {
    let (mut cluster, of) = replicated();
    cluster.set_isr(of, &[1]);
    for id in [2, 3] {
        cluster.beat(id, |it| {
            (it.health.unreachable, it.health.is_verified) = (vec![1], id == 3)
        });
    }
    assert_eq!(cluster.show(of), "leader 3 isr [3] elr [2, 1]");
}

fn stalled(heartbeat: &mut Heartbeat) {
    (heartbeat.health.is_slow, heartbeat.health.is_stalled) = (true, true);
}

#[test]
fn a_stalled_broker_is_fenced_until_it_recovers_or_is_needed() {
    for is_needed in [false, true] {
        let (mut cluster, of) = replicated();
        assert!(cluster.beat(1, stalled).0);
        assert_eq!(cluster.show(of), "leader 2 isr [2, 3]");
        cluster.fail_over();
        assert!(!cluster.beat(2, stalled).0);
        assert!(cluster.beat(1, stalled).0);
        if is_needed {
            cluster.kill(3);
        }
        assert!(!cluster.beat(1, |it| it.health.is_stalled = is_needed).0);
    }
}

#[test]
fn nothing_moves_when_all_brokers_are_slow() {
    let (mut cluster, _) = replicated();
    let index = cluster.index;
    for id in 1..=3 {
        cluster.beat(id, |it| it.health.is_slow = true);
    }
    for id in 1..=3 {
        cluster.beat(id, stalled);
    }
    assert_eq!(cluster.index, index);
}

#[test]
fn replicas_in_a_full_directory_leave_the_isr_down_to_min_isr() {
    let (mut cluster, of) = replicated();
    cluster.beat(1, |it| it.health.impaired = vec![directory(1, 2)]);
    assert_eq!(cluster.show(of), "leader 1 isr [1, 2, 3]");
    for id in 1..=3 {
        assert!(
            !cluster
                .beat(id, |it| it.health.impaired = vec![directory(id, 1)])
                .0
        );
        assert_eq!(cluster.show(of), "leader 2 isr [2, 3]");
    }
}

#[test]
fn a_new_replica_avoids_a_stalled_directory() {
    let mut cluster = Cluster::of(0);
    let mut registration = cluster.registration(1);
    registration.directories.push(directory(1, 2));
    cluster.start(registration);
    cluster.beat(1, |it| {
        it.directories[1].free_bytes = 1 << 40;
        it.health.impaired = vec![directory(1, 2)];
    });
    let of = cluster.partition_on(&[1]);
    assert_eq!(cluster.state(of).directories, [directory(1, 1)]);
}
