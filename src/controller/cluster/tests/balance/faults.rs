//! Racks, disks, connections and limits that change while partitions move.

use super::*;

/// Returns a cluster with these racks, whose 12 partitions are on brokers 1 to 3.
fn in_racks(mode: &str, racks: &[&str]) -> Loaded {
    let mut it = Loaded::new("off", racks.len() as NodeId);
    it.set_racks(racks);
    it.may_drop_copies = !racks.is_empty();
    it.set("mode", mode);
    it
}

fn running(it: &mut Loaded, reason: &str) -> usize {
    let moves = it.view().moves.into_iter();
    moves
        .filter(|it| it.is_running && it.reason == reason)
        .count()
}

#[test]
fn a_drain_waits_for_its_rack_unless_the_operator_permits_sharing() {
    for permits in [false, true] {
        let mut it = in_racks("advise", &["a", "b", "c", "a", "b"]);
        it.cluster.kill(4);
        it.withdraw(1, Withdrawal::Drain, false);
        assert_eq!((it.run(60), it.view().stalled_move_count), (0, 12));
        it.expect("no broker in a suitable rack");
        let expected = if permits {
            it.set("rack.sharing.enable", "true");
            (vec![0, 12, 12, 0, 12], 12)
        } else {
            it.restart_in_rack(4, "a");
            (vec![0, 12, 12, 12, 0], 0)
        };
        it.run(40);
        assert_eq!(
            (it.replica_counts(), it.view().shared_rack_partition_count),
            expected
        );
    }
}

#[test]
fn a_move_that_ends_early_keeps_the_racks() {
    let mut it = in_racks("auto", &["a", "b", "c", "a"]);
    it.copies = false;
    assert!(it.run(20) > 0);
    it.cluster.kill(2);
    it.copies = true;
    it.run(20);
    assert_eq!((it.replica_counts()[1], running(&mut it, "load")), (12, 0));
}

#[test]
fn the_replicas_of_an_unregistered_broker_go_to_the_best_remaining_rack() {
    let mut it = in_racks("auto", &["a", "b", "a", "b"]);
    it.cluster
        .send(ClusterRequest::UnregisterBroker { node_id: 3 });
    it.run(80);
    assert_eq!(it.replica_counts(), [12, 12, 12]);
}

#[test]
fn a_failed_disk_is_replaced_like_a_dead_broker() {
    let mut it = Loaded::new("auto", 4);
    it.fail_disk(2);
    it.withdraw(2, Withdrawal::Maintenance, false);
    assert_eq!(it.run(40), 0);
    it.withdraw(2, Withdrawal::Maintenance, true);
    assert_eq!(it.run(25), 0);
    it.expect("broker 2 has failed, and its replicas count as dead in");
    assert_eq!((it.run(40), it.replica_counts()), (12, vec![12, 0, 12, 12]));
}

#[test]
fn a_copy_goes_elsewhere_if_its_disk_fails_or_fills() {
    for fails in [false, true] {
        let mut it = Loaded::new("advise", 5);
        (it.copies, it.capacities) = (false, [(4, 10 * SIZE)].into());
        it.withdraw(1, Withdrawal::Drain, false);
        it.run(5);
        assert_eq!(it.replica_counts()[3], 2);
        if fails {
            it.fail_disk(4);
        } else {
            it.ballast.insert(4, 7 * SIZE);
        }
        it.run(3);
        it.copies = true;
        it.run(50);
        let kept = usize::from(!fails);
        assert_eq!(it.replica_counts(), [0, 12, 12, kept, 12 - kept]);
    }
}

#[test]
fn a_copy_that_did_not_fit_avoids_that_disk_for_a_window() {
    let mut it = Loaded::with("advise", 2, 1, |_| vec![1]);
    (it.copies, it.capacities) = (false, [(2, 2 * SIZE)].into());
    it.withdraw(1, Withdrawal::Drain, false);
    assert_eq!(it.run(5), 1);
    it.ballast.insert(2, SIZE);
    it.run(3);
    it.ballast.clear();
    assert_eq!((it.run(6), it.run(8)), (0, 1));
}

#[test]
fn a_broker_gets_no_replica_or_new_leader_while_it_is_unreachable() {
    let mut it = Loaded::new("auto", 4);
    it.firewalled = Some(4);
    assert_eq!(it.run(2), 0);
    it.expect("once the other brokers have connected to it");
    assert_eq!(it.run(38), 0);
    it.expect("no other broker can connect to it");
    it.firewalled = None;
    it.run(50);
    assert_eq!(it.replica_counts(), [9; 4]);

    for id in 1..=3 {
        it.cluster.beat(id, |it| it.health.unreachable = vec![4]);
    }
    it.cluster.create("u", |topic| topic.partition_count = 8);
    let created = it.cluster.image().topic_by_name("u").unwrap();
    assert!(created.partitions.iter().all(|it| it.leader != 4));
}

#[test]
fn a_broker_gets_only_the_replicas_that_it_can_open() {
    let mut it = Loaded::new("advise", 4);
    it.edit_report = |id, report| report.replica_count_max = (id == 4).then_some(5);
    it.withdraw(1, Withdrawal::Drain, false);
    assert_eq!(it.run(40), 5);
    it.expect("no other broker can open more files");
}

#[test]
fn a_new_broker_gets_a_share_of_each_topic() {
    let mut it = Loaded::with("auto", 3, 12, |it| vec![it % 3 + 1, (it + 1) % 3 + 1]);
    for name in ["u", "v", "w"] {
        it.cluster.create(name, |topic| {
            (topic.partition_count, topic.replication_factor) = (12, 2)
        });
    }
    it.cluster.restart(4, &[]);
    it.run(80);
    for topic in it.cluster.image().topics() {
        let own = || {
            topic
                .partitions
                .iter()
                .filter(|it| it.replicas.contains(&4))
        };
        let counts = (own().count(), own().filter(|it| it.leader == 4).count());
        assert!(
            matches!(counts, (4..=7, 1..=4)),
            "{}: {counts:?}",
            topic.name
        );
    }
}

#[test]
fn a_repair_takes_the_slots_of_load_moves_and_drains() {
    for reason in ["load", "drain"] {
        let mut it = Loaded::with(
            "auto",
            4,
            12,
            |it| if it < 8 { vec![1, 2] } else { vec![1, 3] },
        );
        // Only the partitions without a replica on broker 3 move at first.
        (it.copies, it.cordoned, it.rate) = (false, Some(directory(3, 1)), |_, _| 0);
        if reason == "drain" {
            it.withdraw(2, Withdrawal::Drain, false);
        }
        it.run(20);
        assert_eq!(running(&mut it, reason), 2);
        it.cluster.kill(3);
        assert_eq!(it.run(50), 2, "{reason}");
        assert_eq!(
            (running(&mut it, reason), running(&mut it, "dead-broker")),
            (0, 2)
        );
    }
}

#[test]
fn a_load_move_replaces_a_dead_replica_instead_of_a_live_one() {
    // The copies are complete before the broker counts as dead, or only afterwards.
    for (copy_seconds, dead) in [(1, 2), (1, 3), (40, 1), (40, 2), (40, 3)] {
        let mut it = Loaded::new("auto", 4);
        it.copies = false;
        assert_eq!(it.run(20), 2);
        it.cluster.kill(dead);
        assert_eq!(it.run(copy_seconds), 0);
        assert!(copy_seconds == 1 || running(&mut it, "dead-broker") == 2);
        it.copies = true;
        it.run(80);
        // Leaders may move for load afterwards.
        let start_count = it.started.concat().matches("dead-broker").count();
        assert_eq!(
            (start_count, it.replica_counts()[dead as usize - 1]),
            (10, 0)
        );
    }
}

#[test]
fn a_move_without_progress_is_reported_with_its_cause_and_frees_its_slot() {
    let mut it = Loaded::new("advise", 4);
    it.copies = false;
    it.withdraw(1, Withdrawal::Drain, false);
    assert_eq!((it.run(8), it.view().stalled_move_count), (2, 0));
    assert_eq!((it.run(10), it.view().stalled_move_count), (0, 2));
    it.expect("the copy is not growing");
    it.edit_report = |_, report| {
        // The topic has the first ID after those of the four brokers.
        let of = TopicIdPartition {
            topic_id: TopicId(5_u128.to_be_bytes()),
            partition: 0,
        };
        report.copy_errors.push((of, "a bad sector".to_owned()));
    };
    assert_eq!(it.run(5), 1);
    it.expect("broker 4 cannot copy it: a bad sector");
}
