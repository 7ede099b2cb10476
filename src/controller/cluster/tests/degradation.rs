//! Brokers that are much slower than the others.

use ringlog_protocol::balance::WithdrawalChange;

use super::*;

fn replicated() -> (Cluster, TopicIdPartition) {
    let mut cluster = Cluster::with(3, &["leader.imbalance.check.interval.seconds=1"]);
    let of = cluster.partition_on(&[1, 2, 3]);
    (cluster, of)
}

pub(super) fn slow(node_id: NodeId, directory: Option<DirectoryId>) -> Vec<SlowBroker> {
    vec![SlowBroker {
        node_id,
        directory,
        time_ms: 600,
        others_time_ms: 5,
    }]
}

impl Cluster {
    fn blame(&mut self, witness: NodeId, id: NodeId) {
        self.beat(witness, |it| it.health.slow = slow(id, None));
    }

    fn degraded(&self) -> Vec<NodeId> {
        self.image().degradations().map(|it| it.0).collect()
    }

    fn order(&mut self, node_id: NodeId, is_cancelled: bool) -> ClusterReply {
        self.send(ClusterRequest::Degrade {
            node_id,
            is_cancelled,
        })
    }
}

#[test]
fn a_slow_follower_stays_out_for_a_probation_that_doubles() {
    let (mut cluster, of) = replicated();
    for seconds in [30, 60, 120] {
        cluster.blame(1, 3);
        assert_eq!(cluster.show(of), "leader 1 isr [1, 2]");
        cluster.run(seconds - 1, &[1, 2, 3]);
        cluster.beat(1, |it| it.health.lagging = vec![3]);
        cluster.run(seconds, &[1, 2, 3]);
        cluster.set_isr(of, &[1, 2, 3]);
        assert_eq!(cluster.show(of), "leader 1 isr [1, 2]");
        cluster.run(1, &[1, 2, 3]);
        cluster.set_isr(of, &[1, 2, 3]);
        assert_eq!(cluster.show(of), "leader 1 isr [1, 2, 3]");
    }
}

#[test]
fn a_slow_leader_moves_when_it_has_drained_or_has_had_the_time() {
    for responds in [true, false] {
        let (mut cluster, of) = replicated();
        cluster.blame(2, 1);
        let reply = cluster.send(ClusterRequest::Heartbeat(cluster.heartbeat(1)));
        assert!(matches!(
            reply,
            ClusterReply::Heartbeat { drain: Some(_), .. }
        ));
        assert_eq!(cluster.show(of), "leader 1 isr [1, 2, 3]");
        if responds {
            cluster.beat(1, |it| it.health.has_drained = true);
        } else {
            cluster.run(1, &[2, 3]);
        }
        assert_eq!(cluster.show(of), "leader 2 isr [2, 3]");
    }
}

#[test]
fn two_healthy_members_min_isr_and_a_second_rack_remain() {
    for (replicas, min_isr, racks, is_left_out) in [
        (&[1, 2, 3][..], "1", "aaaa", true),
        (&[1, 3], "1", "aaaa", false),
        (&[1, 2, 3], "3", "aaaa", false),
        (&[1, 2, 3, 4], "3", "aaaa", true),
        (&[1, 2, 3], "2", "abca", true),
        (&[1, 2, 3], "2", "abba", true),
        (&[1, 2, 3], "2", "aabb", false),
    ] {
        let mut cluster = Cluster::of(0);
        for (id, rack) in (1..).zip(racks.chars()) {
            let mut registration = cluster.registration(id);
            registration.broker.rack = Some(rack.to_string().into());
            cluster.start(registration);
        }
        let of = cluster.partition_on(replicas);
        cluster.configure((2, "t"), "min.insync.replicas", min_isr);
        cluster.blame(1, 3);
        let found = (cluster.state(of).isr.contains(&3), cluster.degraded().len());
        let expected = (!is_left_out, usize::from(is_left_out));
        assert_eq!(found, expected, "{replicas:?} {min_isr} {racks}");
    }
}

#[test]
fn a_degraded_broker_blames_nobody_else() {
    let mut cluster = Cluster::of(5);
    cluster.partition_on(&[1, 2, 3, 4, 5]);
    cluster.blame(2, 3);
    cluster.blame(3, 2);
    assert_eq!(cluster.degraded(), [3]);
}

#[test]
fn only_the_slow_directory_leaves() {
    let mut cluster = Cluster::of(2);
    let mut registration = cluster.registration(3);
    registration.directories.push(directory(3, 2));
    cluster.start(registration);
    let of = cluster.partition_on(&[1, 2, 3]);
    let own = cluster.state(of).directory_of(3);
    let other = [1, 2]
        .map(|it| directory(3, it))
        .into_iter()
        .find(|it| *it != own);
    cluster.beat(1, |it| it.health.slow = slow(3, other));
    assert_eq!(cluster.show(of), "leader 1 isr [1, 2, 3]");
    cluster.beat(1, |it| it.health.slow = slow(3, Some(own)));
    assert_eq!(cluster.image().degradation(3).unwrap().directories, [own]);
    assert_eq!(cluster.show(of), "leader 1 isr [1, 2]");
}

#[test]
fn it_may_rejoin_at_once_if_another_member_fails_stalls_or_is_about_to_stop() {
    let troubles: [fn(&mut Cluster); 3] = [
        |it| it.kill(2),
        |it| {
            it.beat(2, |it| it.health.impaired = vec![directory(2, 1)]);
            it.send(ClusterRequest::Tick);
        },
        |it| {
            it.send(ClusterRequest::Withdraw(WithdrawalChange {
                node_id: 2,
                withdrawal: Withdrawal::Maintenance,
                is_cancelled: false,
            }));
        },
    ];
    for trouble in troubles {
        let (mut cluster, of) = replicated();
        cluster.configure((2, "t"), "min.insync.replicas", "2");
        cluster.blame(1, 3);
        trouble(&mut cluster);
        let isr = [&cluster.state(of).isr[..], &[3]].concat();
        cluster.set_isr(of, &isr);
        cluster.send(ClusterRequest::Tick);
        assert_eq!(cluster.state(of).isr, isr);
    }
}

#[test]
fn a_restart_or_the_switch_ends_a_degradation_unless_it_is_manual() {
    let ends: [fn(&mut Cluster); 2] = [
        |it| it.restart(3, &[]),
        |it| {
            it.configure((4, ""), "cluster.degradation.enable", "false");
            it.blame(1, 3);
            it.send(ClusterRequest::Tick);
        },
    ];
    for (end, is_manual) in ends.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let (mut cluster, of) = replicated();
        if is_manual {
            cluster.order(3, false);
        } else {
            cluster.blame(1, 3);
        }
        assert_eq!(cluster.show(of), "leader 1 isr [1, 2]");
        cluster.fail_over();
        assert_eq!(cluster.degraded(), [3]);
        end(&mut cluster);
        assert_eq!(cluster.degraded().len(), usize::from(is_manual));
        assert_eq!(cluster.order(3, true), ClusterReply::Done);
        assert!(cluster.degraded().is_empty());
    }
}

#[test]
fn nothing_is_degraded_before_the_upgrade_is_finalized() {
    let mut cluster = Cluster::around(Controller::for_cluster(config(&[])));
    cluster.controller.set_first_release(Release::V0_7);
    cluster.send(ClusterRequest::Tick);
    (1..=3).for_each(|id| cluster.restart(id, &[]));
    let of = cluster.partition_on(&[1, 2, 3]);
    cluster.blame(1, 3);
    let code = rejection_code(cluster.order(3, false));
    assert_eq!(code, KafkaErrorCode::UNSUPPORTED_VERSION.code());
    assert_eq!(cluster.show(of), "leader 1 isr [1, 2, 3]");
}

#[test]
fn a_reassignment_ends_without_a_degraded_replica_that_its_target_can_spare() {
    for is_degraded_first in [true, false] {
        let mut cluster = Cluster::of(4);
        let of = cluster.partition_on(&[1, 2, 3, 4]);
        cluster.set_isr(of, &[1, 2, 4]);
        if is_degraded_first {
            cluster.order(3, false);
        }
        cluster.reassign(Some(&[1, 2, 3]));
        cluster.order(3, false);
        cluster.send(ClusterRequest::Tick);
        assert_eq!(cluster.show(of), "leader 1 isr [1, 2]");
    }
}

#[test]
fn a_degraded_replica_rejoins_for_a_target_that_needs_it() {
    // It is needed for a second copy in the first two cases, and for min ISR in the last.
    for (min_isr, target, isr) in [
        ("1", &[1, 3][..], &[1, 2, 5][..]),
        ("1", &[4, 3], &[1, 2, 5, 4]),
        ("3", &[3, 4, 5], &[1, 2, 5, 4]),
    ] {
        let mut cluster = Cluster::of(5);
        let of = cluster.partition_on(&[1, 2, 3, 5]);
        cluster.configure((2, "t"), MIN_ISR_KEY, min_isr);
        cluster.order(3, false);
        cluster.reassign(Some(target));
        cluster.set_isr(of, isr);
        assert!(cluster.image().partition_extra(of).is_reassigning());
        cluster.set_isr(of, &[isr, &[3]].concat());
        cluster.send(ClusterRequest::Tick);
        assert_eq!(cluster.state(of).replicas, target);
        assert_eq!(cluster.state(of).isr.len(), target.len());
    }
}

#[test]
fn a_move_of_the_same_size_waits_for_a_second_copy() {
    let mut cluster = Cluster::of(4);
    let of = cluster.partition_on(&[1, 3]);
    cluster.configure((2, "t"), MIN_ISR_KEY, "1");
    cluster.set_isr(of, &[1]);
    cluster.order(3, false);
    cluster.reassign(Some(&[4, 3]));
    cluster.set_isr(of, &[1, 4]);
    assert_eq!(
        cluster.show(of),
        "leader 1 isr [1, 4] adding [4] removing [1]"
    );
}

#[test]
fn throttles_spare_a_degraded_replica_and_those_that_min_isr_needs() {
    let mut cluster = Cluster::of(4);
    let of = cluster.partition_on(&[1, 2, 3]);
    cluster.reassign(Some(&[1, 2, 3, 4]));
    let exempt = |cluster: &Cluster| {
        let outside = (1..=4).filter(|id| !cluster.state(of).isr.contains(id));
        Vec::from_iter(outside.filter(|id| cluster.image().is_exempt_from_throttles(of, *id)))
    };
    cluster.set_isr(of, &[1, 2]);
    assert!(exempt(&cluster).is_empty());
    cluster.set_isr(of, &[1]);
    assert_eq!(exempt(&cluster), [2, 3]);
    cluster.set_isr(of, &[1, 2]);
    cluster.order(3, false);
    cluster.order(4, false);
    assert_eq!(exempt(&cluster), [3]);
    cluster.kill(2);
    cluster.kill(3);
    assert_eq!(exempt(&cluster), [2, 3, 4]);
}

#[test]
fn new_partitions_avoid_a_degraded_broker() {
    let mut cluster = Cluster::of(4);
    cluster.order(3, false);
    let created = cluster.create("t", |topic| topic.partition_count = 8);
    let topic = cluster.image().topic(created.topic_id).unwrap();
    assert!(topic.partitions.iter().all(|it| !it.replicas.contains(&3)));
}
