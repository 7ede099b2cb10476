//! ISR changes, faults, and every kind of election.

use super::*;
use ReplicaFault::{Corrupt, Lost, MayLackTail};

fn replicated() -> (Cluster, TopicIdPartition) {
    let mut cluster = Cluster::of(4);
    let of = cluster.partition_on(&[1, 2, 3]);
    (cluster, of)
}

#[test]
fn an_invalid_proposal_raises_only_the_partition_epoch() {
    let (mut cluster, of) = replicated();
    cluster.set_isr(of, &[1, 2]);
    let edits: [fn(&mut IsrChange); 6] = [
        |change| change.added.clear(),
        |change| change.added[0].1 -= 1,
        |change| change.added[0].1 = -1,
        |change| change.isr = vec![2, 3],
        |change| change.isr = vec![1, 1],
        |change| change.isr.clear(),
    ];
    for edit in edits {
        let epoch = cluster.state(of).partition_epoch;
        cluster.propose(of, &[1, 2, 3], edit);
        assert_eq!(cluster.show(of), "leader 1 isr [1, 2]");
        assert_eq!(cluster.state(of).partition_epoch, epoch + 1);
    }
    cluster.set_isr(of, &[1, 2, 4]);
    cluster.kill(3);
    cluster.set_isr(of, &[1, 2, 3]);
    assert_eq!(cluster.show(of), "leader 1 isr [1, 2]");
    cluster.beat(3, |_| ());
    cluster.set_isr(of, &[1, 2, 3]);
    assert_eq!(cluster.show(of), "leader 1 isr [1, 2, 3]");
    assert_eq!(cluster.state(of).leader_epoch, 0);
}

#[test]
fn a_proposal_with_another_epoch_changes_nothing() {
    let (mut cluster, of) = replicated();
    let index = cluster.index;
    for step in [-1, 1] {
        cluster.propose(of, &[1], |change| change.leader_epoch += step);
        cluster.propose(of, &[1], |change| change.partition_epoch += step);
    }
    assert_eq!(cluster.index, index);
}

#[test]
fn only_the_isr_and_then_the_elr_provide_a_leader() {
    let (mut cluster, of) = replicated();
    cluster.set_isr(of, &[1, 3]);
    cluster.kill(3);
    assert_eq!(cluster.show(of), "leader 1 isr [1] elr [3]");
    assert_eq!(cluster.state(of).leader_epoch, 0);
    cluster.kill(1);
    cluster.report(2, of, Some((0, 10)));
    assert_eq!(cluster.show(of), "leader -1 isr [] elr [3, 1]");
    cluster.restart(3, &[]);
    cluster.report(3, of, Some((0, 10)));
    assert_eq!(cluster.show(of), "leader 3 isr [3] elr [1]");
    cluster.set_isr(of, &[3, 2]);
    assert_eq!(cluster.show(of), "leader 3 isr [3, 2]");
}

#[test]
fn a_lower_min_isr_clears_the_elr() {
    for resource in [(2, "t"), (4, ""), (4, "2")] {
        let (mut cluster, of) = replicated();
        cluster.set_isr(of, &[1]);
        assert_eq!(cluster.show(of), "leader 1 isr [1] elr [2, 3]");
        let error = cluster.configure(resource, "min.insync.replicas", "1");
        assert_eq!(error, KafkaErrorCode::NONE);
        assert_eq!(cluster.show(of), "leader 1 isr [1]");
    }
    let (mut cluster, of) = replicated();
    cluster.set_isr(of, &[1]);
    let mut registration = cluster.registration(3);
    registration.min_insync_replicas = 1;
    cluster.start(registration);
    assert_eq!(cluster.show(of), "leader 1 isr [1]");
}

#[test]
fn a_fault_removes_the_replica_and_raises_the_leader_epoch() {
    let (mut cluster, of) = replicated();
    assert!(!cluster.fail(4, of, Lost), "not a replica");
    assert!(cluster.fail(3, of, Corrupt));
    assert!(cluster.fail(3, of, Lost));
    assert_eq!(cluster.show(of), "leader 1 isr [1, 2]");
    assert_eq!(cluster.state(of).leader_epoch, 2);
    assert!(cluster.fail(1, of, MayLackTail));
    assert_eq!(cluster.show(of), "leader 2 isr [2] last [1]");
    assert!(!cluster.fail(2, of, Corrupt), "the only in-sync copy");
    assert_eq!(cluster.state(of).leader_epoch, 3);
    assert!(cluster.fail(1, of, Lost));
    assert_eq!(cluster.show(of), "leader 2 isr [2]");
}

#[test]
fn after_unclean_stops_the_most_complete_log_leads() {
    let (mut cluster, of) = replicated();
    cluster.run(10, &[]);
    for id in [1, 2, 3] {
        cluster.restart(id, &[(of, MayLackTail)]);
    }
    cluster.report(1, of, Some((0, 90)));
    cluster.report(3, of, Some((1, 50)));
    cluster.report(2, of, None);
    assert_eq!(cluster.show(of), "leader -1 isr [] last [1, 2, 3]");
    // A report does not outlive the process that sent it.
    cluster.restart(3, &[(of, MayLackTail)]);
    cluster.report(2, of, Some((1, 45)));
    assert_eq!(cluster.state(of).leader, -1);
    cluster.report(3, of, Some((1, 40)));
    assert_eq!(cluster.show(of), "leader 2 isr [2] unclean");
    assert!(cluster.notices[0].contains("broker 2 ends at offset 45"));
    cluster.set_isr(of, &[1, 2]);
    assert_eq!(cluster.show(of), "leader 2 isr [1, 2] unclean");
    cluster.set_isr(of, &[1, 2, 3]);
    assert_eq!(cluster.show(of), "leader 2 isr [1, 2, 3]");
}

#[test]
fn lost_replicas_lead_automatically_only_if_no_better_log_can_exist() {
    for (replicas, end, leader) in [(&[1][..], 7, 1), (&[1, 2], 0, 1), (&[1, 2], 7, -1)] {
        let mut cluster = Cluster::of(2);
        let of = cluster.partition_on(replicas);
        replicas
            .iter()
            .for_each(|&id| assert!(cluster.fail(id, of, Lost)));
        replicas
            .iter()
            .for_each(|&id| cluster.report(id, of, Some((-1, end))));
        assert_eq!(cluster.state(of).leader, leader);
    }
}

#[test]
fn an_unclean_election_is_logged_unless_every_replica_is_unused() {
    let evidence = |is_unused| LogEvidence {
        is_unused,
        ..LogEvidence::default()
    };
    // What broker 2 reports, if it is running.
    for (report, is_logged) in [
        (Some((true, Some((-1, 0)))), false),
        (Some((false, Some((-1, 0)))), true),
        (Some((true, Some((0, 7)))), true),
        (Some((true, None)), true),
        (None, true),
    ] {
        let mut cluster = Cluster::of(2);
        let of = cluster.partition_on(&[1, 2]);
        cluster.configure((2, "t"), "unclean.leader.election.enable", "true");
        // The second election follows an unclean one.
        for is_logged in [is_logged, true] {
            cluster.restart(1, &[(of, Lost)]);
            cluster.restart(2, &[(of, Lost)]);
            match report {
                Some((is_unused, end)) => cluster.report_with(2, of, end, evidence(is_unused)),
                None => cluster.kill(2),
            }
            cluster.report_with(1, of, Some((-1, 0)), evidence(true));
            assert!(cluster.state(of).leader > 0 && cluster.show(of).ends_with("unclean"));
            assert_eq!(cluster.notices.len(), usize::from(is_logged), "{report:?}");
        }
    }
}

/// Only broker 1, which is fenced, has every committed record.
fn with_fenced_elr() -> (Cluster, TopicIdPartition) {
    let (mut cluster, of) = replicated();
    cluster.configure((2, "t"), "min.insync.replicas", "1");
    cluster.set_isr(of, &[1]);
    cluster.kill(1);
    (cluster, of)
}

#[test]
fn a_requested_unclean_election_waits_for_the_reports_of_active_replicas() {
    let (mut cluster, of) = with_fenced_elr();
    cluster.report(2, of, Some((0, 5)));
    let stale = LogEndReport {
        partition: of,
        leader_epoch: 0,
        end: Some((0, 6)),
        evidence: LogEvidence::default(),
    };
    cluster.beat(3, |heartbeat| heartbeat.leaderless.push(stale));
    assert_eq!(cluster.elect(true), 83);
    cluster.report(3, of, Some((0, 6)));
    assert_eq!(cluster.show(of), "leader -1 isr [] elr [1]");
    assert_eq!(cluster.elect(true), 0);
    assert_eq!(cluster.show(of), "leader 3 isr [3] unclean");
    assert_eq!(cluster.elect(true), 84);
}

#[test]
fn enabling_unclean_elections_takes_effect_at_the_next_tick() {
    for resource in [(2, "t"), (4, "")] {
        let (mut cluster, of) = with_fenced_elr();
        cluster.report(2, of, Some((0, 5)));
        // Retention has deleted all records of this log, but its offsets must not be used again.
        cluster.report(3, of, Some((-1, 500)));
        cluster.configure(resource, "unclean.leader.election.enable", "true");
        cluster.send(ClusterRequest::Tick);
        assert_eq!(cluster.show(of), "leader 3 isr [3] unclean");
        assert!(cluster.notices[0].starts_with("unclean leader election for t-0"));
        cluster.send(ClusterRequest::Tick);
        assert!(cluster.controller.soft.reports.is_empty());
    }
}

#[test]
fn a_preferred_election_needs_the_preferred_replica_in_the_isr() {
    let (mut cluster, of) = replicated();
    let all = ClusterRequest::ElectLeaders {
        is_unclean: false,
        partitions: None,
    };
    assert_eq!(cluster.elect(false), 84);
    assert_eq!(
        cluster.send(all.clone()),
        ClusterReply::Partitions(Vec::new())
    );
    cluster.restart(1, &[]);
    assert_eq!(cluster.elect(false), 80);
    cluster.set_isr(of, &[2, 3, 1]);
    assert_eq!(only_result(cluster.send(all)).0, 0);
    assert_eq!(cluster.state(of).leader, 1);
    for (topic, message) in [
        ("t", "No such partition as t--1"),
        ("u", "No such topic as u"),
    ] {
        let reply = cluster.send(ClusterRequest::ElectLeaders {
            is_unclean: false,
            partitions: Some(vec![(topic.to_owned(), vec![-1])]),
        });
        assert_eq!(only_result(reply), (3, message.to_owned()));
    }
}

#[test]
fn automatic_preferred_elections_run_at_the_configured_interval() {
    for (is_enabled, leader) in [(true, 1), (false, 2)] {
        let enable = format!("auto.leader.rebalance.enable={is_enabled}");
        let interval = "leader.imbalance.check.interval.seconds=5";
        let mut cluster = Cluster::with(2, &[&enable, interval]);
        let of = cluster.partition_on(&[1, 2]);
        cluster.restart(1, &[]);
        cluster.set_isr(of, &[1, 2]);
        cluster.run(4, &[1, 2]);
        assert_eq!(cluster.state(of).leader, 2);
        cluster.run(1, &[1, 2]);
        assert_eq!(cluster.state(of).leader, leader);
    }
}

#[test]
fn an_election_request_with_an_oversized_response_is_rejected() {
    let reply = Cluster::of(1).send(ClusterRequest::ElectLeaders {
        is_unclean: false,
        partitions: Some(vec![("t".repeat(30_000), vec![0; 1000])]),
    });
    assert_eq!(
        rejection_code(reply),
        KafkaErrorCode::POLICY_VIOLATION.code()
    );
}

#[test]
fn automatic_preferred_elections_continue_at_the_next_tick() {
    let mut cluster = Cluster::with(2, &["leader.imbalance.check.interval.seconds=5"]);
    cluster.create("t", |topic| {
        (topic.partition_count, topic.replication_factor) = (3000, 2);
    });
    cluster.restart(1, &[]);
    let changes = all_partitions(cluster.image()).map(|(of, state)| IsrChange {
        partition: of,
        leader_epoch: state.leader_epoch,
        partition_epoch: state.partition_epoch,
        isr: vec![1, 2],
        added: vec![(1, cluster.epoch(1))],
    });
    let request = ClusterRequest::AlterIsr {
        node_id: 2,
        broker_epoch: cluster.epoch(2),
        changes: changes.collect(),
    };
    cluster.send(request);
    for (seconds, expected) in [(5, 1000), (1, 1500)] {
        cluster.run(seconds, &[1, 2]);
        let led = all_partitions(cluster.image()).filter(|(_, state)| state.leader == 1);
        assert_eq!(led.count(), expected);
    }
}
