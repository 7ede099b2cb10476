//! Elections after restarts, when a log may be an older copy.

use super::*;

impl Cluster {
    /// Reports a log that may be an older copy.
    fn report_unverified(
        &mut self,
        id: NodeId,
        of: TopicIdPartition,
        end: Offset,
        high_watermark: Offset,
    ) {
        let evidence = LogEvidence {
            is_unverified: true,
            high_watermark,
            ..LogEvidence::default()
        };
        self.report_with(id, of, Some((0, end)), evidence);
    }
}

#[test]
fn any_two_replicas_elect_a_complete_log_after_all_nodes_have_crashed() {
    for min_isr in ["1", "2"] {
        for order in [[1, 2], [2, 1], [1, 3], [3, 1], [2, 3], [3, 2]] {
            let mut cluster = Cluster::of(3);
            let of = cluster.partition_on(&[1, 2, 3]);
            cluster.configure((2, "t"), "min.insync.replicas", min_isr);
            cluster.fail_over();
            for (index, id) in order.into_iter().enumerate() {
                cluster.restart(id, &[]);
                assert_eq!(cluster.state(of).leader, -1, "{order:?}");
                cluster.report_unverified(id, of, if id == 1 { 100 } else { 200 }, 0);
                cluster.run(10, &order[..=index]);
            }
            assert!(cluster.state(of).leader > 1, "{order:?}");
            assert!(!cluster.image().partition_extra(of).has_unclean_history);
        }
    }
}

#[test]
fn a_log_with_a_torn_end_leads_if_the_eligible_one_is_shorter() {
    for (end, leader) in [(99, 1), (100, 1), (200, 2)] {
        let mut cluster = Cluster::of(2);
        let of = cluster.partition_on(&[1, 2]);
        cluster.run(10, &[]);
        cluster.restart(2, &[(of, ReplicaFault::MayLackTail)]);
        cluster.restart(1, &[]);
        cluster.report_unverified(1, of, 100, 0);
        cluster.report_unverified(2, of, end, 0);
        assert_eq!(cluster.state(of).leader, leader);
    }
}

#[test]
fn the_high_watermark_of_a_starting_replica_exposes_the_only_candidate() {
    for (committed_end, expected) in [(100, "leader 2 isr [2]"), (150, "leader 2 isr [2] unclean")]
    {
        let mut cluster = Cluster::of(2);
        let of = cluster.partition_on(&[1, 2]);
        cluster.configure((2, "t"), "min.insync.replicas", "1");
        cluster.kill(2);
        cluster.restart(1, &[]);
        let registration = cluster.registration(2);
        cluster.send(ClusterRequest::Register(registration));
        cluster.report_unverified(1, of, 100, 100);
        assert_eq!(cluster.show(of), "leader -1 isr [] elr [1]");
        cluster.report_unverified(2, of, 200, committed_end);
        assert_eq!(cluster.show(of), expected);
    }
}

#[test]
fn a_survivor_leads_after_a_recovery_only_if_it_was_in_sync() {
    for (isr, incomplete, leader) in [(&[1, 2, 3][..], &[][..], 3), (&[1, 2], &["t-0"], -1)] {
        let mut cluster = Cluster::of(3);
        let of = cluster.partition_on(&[1, 2, 3]);
        cluster.set_isr(of, isr);
        assert_eq!(
            cluster.controller.abandon_brokers(&[1, 2]).unwrap(),
            incomplete
        );
        cluster.fail_over();
        cluster.restart(3, &[]);
        cluster.report_unverified(3, of, 100, 0);
        assert_eq!(cluster.state(of).leader, leader);
        assert!(cluster.state(of).leader_epoch > 1000);
        cluster.elect(true);
        assert_eq!(cluster.state(of).leader, 3);
    }
}

/// Broker 1 was the last in-sync replica, and has restarted with 100 records.
fn with_restarted_last_replica(faults: &[ReplicaFault]) -> (Cluster, TopicIdPartition) {
    let mut cluster = Cluster::of(3);
    let of = cluster.partition_on(&[1, 2, 3]);
    cluster.configure((2, "t"), "min.insync.replicas", "1");
    [3, 2, 1].into_iter().for_each(|id| cluster.kill(id));
    cluster.restart(1, &Vec::from_iter(faults.iter().map(|it| (of, *it))));
    cluster.report_unverified(1, of, 100, 0);
    (cluster, of)
}

#[test]
fn a_restarted_last_replica_waits_for_the_other_logs() {
    for faults in [&[][..], &[ReplicaFault::MayLackTail]] {
        for (end, leader) in [(100, 1), (200, 2)] {
            let (mut cluster, of) = with_restarted_last_replica(faults);
            for (id, end) in [(3, 50), (2, end)] {
                assert_eq!(cluster.state(of).leader, -1);
                cluster.restart(id, &[]);
                cluster.report_unverified(id, of, end, 0);
            }
            assert_eq!(cluster.state(of).leader, leader);
        }
        let (mut cluster, of) = with_restarted_last_replica(faults);
        cluster.elect(true);
        assert_eq!(cluster.show(of), "leader 1 isr [1] unclean");
    }
}

#[test]
fn a_later_log_that_may_have_diverged_makes_the_election_unclean() {
    let (mut cluster, of) = with_restarted_last_replica(&[]);
    for id in [2, 3] {
        cluster.restart(id, &[]);
        cluster.report(id, of, Some((1, 200)));
    }
    assert_eq!(cluster.show(of), "leader 1 isr [1] unclean");
    assert!(cluster.notices[0].contains("quarantine"));
}

/// A controller has started, and only the `running` brokers have contacted it in time.
fn with_late_brokers(running: &[NodeId]) -> (Cluster, TopicIdPartition) {
    let mut cluster = Cluster::of(3);
    let of = cluster.partition_on(&[1, 2, 3]);
    cluster.fail_over();
    cluster.run(5, running);
    for node_id in (1..=3).filter(|id| !running.contains(id)) {
        let broker_epoch = cluster.epoch(node_id);
        cluster.send(ClusterRequest::Unreachable {
            node_id,
            broker_epoch,
            may_be_starting: true,
        });
    }
    (cluster, of)
}

#[test]
fn any_two_replicas_elect_a_leader_after_a_starting_controller_has_fenced_them() {
    for [longer, shorter] in [[1, 2], [2, 3], [3, 1]] {
        let (mut cluster, of) = with_late_brokers(&[]);
        for (id, end) in [(shorter, 100), (longer, 200)] {
            cluster.restart(id, &[]);
            cluster.report_unverified(id, of, end, 0);
        }
        assert_eq!(cluster.state(of).leader, longer);
        assert!(!cluster.image().partition_extra(of).has_unclean_history);
    }
}

#[test]
fn a_starting_controller_keeps_the_running_members_of_an_isr() {
    let (cluster, of) = with_late_brokers(&[2, 3]);
    assert_eq!(cluster.show(of), "leader 2 isr [2, 3]");
}
