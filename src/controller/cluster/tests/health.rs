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
