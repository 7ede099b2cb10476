//! Backups, restores and crashes of a cluster's nodes.

use std::fs;

use crate::cluster::admin::{reassign, reassignments};
use crate::cluster::replication::{MIN_ISR_2, NO_TIMEOUTS, wait_for_copy, with_own_controller};
use crate::cluster_harness::{TestCluster, wait_for};
use crate::commands::log_files::log;
use crate::records::batch;
use crate::storage::formats::{contents, copy, copy_of};

pub(crate) const ENDINGS: [fn(&mut TestCluster, i32); 2] = [TestCluster::kill, TestCluster::stop];

fn count_entries(cluster: &TestCluster, id: i32, suffix: &str) -> usize {
    let entries = fs::read_dir(cluster.data(id)).unwrap().map(Result::unwrap);
    entries
        .filter(|it| it.file_name().to_string_lossy().ends_with(suffix))
        .count()
}

/// Returns whether a file in one of a node's stray directories contains `text`.
fn has_stray_with(cluster: &TestCluster, id: i32, text: &str) -> bool {
    let paths = fs::read_dir(cluster.data(id))
        .unwrap()
        .map(|it| it.unwrap().path());
    let strays = paths.filter(|it| it.to_string_lossy().ends_with("-stray"));
    let mut files = strays.flat_map(|it| contents(&it).into_values());
    files.any(|it| String::from_utf8_lossy(&it).contains(text))
}

/// Makes a running broker the only replica of `t-0`.
fn move_to(cluster: &TestCluster, target: i32) {
    let wire = &mut cluster.connect(target);
    assert_eq!(reassign(wire, "t", 0, Some(&[target])), 0);
    wait_for("the reassignment", || {
        reassignments(wire).is_empty().then_some(())
    });
}

#[test]
fn one_node_and_then_the_whole_cluster_are_restored() {
    for end in ENDINGS {
        let mut cluster = TestCluster::start(3, &["controlled.shutdown.enable=false"]);
        let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]);
        cluster.produce(&topic, 0, &batch(&["a"]));
        (1..=3).for_each(|id| end(&mut cluster, id));
        let backups = [1, 2, 3].map(|id| copy_of(&cluster.data(id)));
        cluster.start_nodes(&[1, 2, 3]);
        cluster.produce(&topic, 0, &batch(&["b"]));
        for (ids, expected) in [
            (&[1][..], &["a", "b"][..]),
            (&[2], &["a", "b"]),
            (&[1, 2, 3], &["a"]),
        ] {
            cluster.wait_for_isr(&topic, 0, &[1, 2, 3]);
            for &id in ids {
                end(&mut cluster, id);
                cluster.wipe(id);
                copy(backups[id as usize - 1].path(), &cluster.data(id));
            }
            if ids == [2] {
                fs::remove_file(cluster.data(2).join("__cluster_metadata-0/quorum")).unwrap();
            }
            cluster.start_nodes(ids);
            wait_for_copy(&cluster, ids[0], &topic, expected);
        }
    }
}

#[test]
fn a_replica_without_its_journal_is_rebuilt_from_its_leader() {
    let mut cluster = TestCluster::start(3, &[]);
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]);
    cluster.produce(&topic, 0, &batch(&["a"]));
    cluster.kill(1);
    for entry in fs::read_dir(cluster.data(1)).unwrap().map(Result::unwrap) {
        if entry
            .file_name()
            .to_string_lossy()
            .starts_with("ringlog-journal-")
        {
            fs::remove_file(entry.path()).unwrap();
        }
    }
    let quorum = cluster.data(1).join("__cluster_metadata-0/quorum");
    fs::copy(&quorum, quorum.with_extension("bak")).unwrap();
    cluster.start_nodes(&[1]);
    assert!(quorum.with_extension("bak").exists());
    cluster.wait_for_log(1, "may be only in journal");
    cluster.wait_for_isr(&topic, 0, &[1, 2, 3]);
    wait_for_copy(&cluster, 1, &topic, &["a"]);
}

#[test]
fn two_replicas_with_torn_writes_elect_a_leader_without_the_third() {
    let mut cluster = TestCluster::start(3, &["shard.journal.bytes=0"]);
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[MIN_ISR_2]);
    cluster.produce(&topic, 0, &batch(&["committed"]));
    (1..=3).for_each(|id| cluster.pause(id));
    for id in 1..=3 {
        cluster.kill(id);
        let path = cluster.data(id).join("t-0/00000000000000000000.log");
        let mut bytes = fs::read(&path).unwrap();
        bytes[1000..1100].fill(0x55);
        fs::write(path, bytes).unwrap();
    }
    cluster.start_nodes(&[1, 2]);
    cluster.wait_for_log(1, "recovery is truncating the log");
    assert_eq!(cluster.produce(&topic, 0, &batch(&["next"])), 1);
    wait_for_copy(&cluster, 1, &topic, &["committed", "next"]);
    let log = cluster.log(1) + &cluster.log(2);
    assert!(!log.contains("ends at offset"), "it was unclean: {log}");
}

#[test]
fn copies_that_an_unclean_leader_may_lack_are_kept() {
    let mut cluster = with_own_controller(&NO_TIMEOUTS);
    let unclean = ("unclean.leader.election.enable", "true");
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &[unclean]);
    cluster.stop(2);
    cluster.produce(&topic, 0, &batch(&["a"]));
    cluster.stop(3);
    cluster.stop(1);
    cluster.start_nodes(&[2]);
    cluster.wait_for_isr(&topic, 0, &[2]);
    let quarantine = format!("t-0.{:032x}.0-corrupt", topic.id.as_u128());
    fs::rename(
        cluster.data(3).join("t-0"),
        cluster.data(3).join(quarantine),
    )
    .unwrap();
    cluster.start_nodes(&[3]);
    cluster.wait_for_log(3, "because the leader was elected uncleanly");
    cluster.start_nodes(&[1]);
    cluster.wait_for_isr(&topic, 0, &[1, 2, 3]);
    cluster.restart(3);
    assert_eq!(count_entries(&cluster, 3, "-stray"), 1);
}

#[test]
fn a_replica_that_is_newer_than_restored_metadata_is_kept() {
    let mut cluster = with_own_controller(&NO_TIMEOUTS);
    let topic = cluster.create_topic("t", &[&[1]], &[]);
    cluster.stop(2);
    cluster.stop(9);
    let backup = copy_of(&cluster.data(9));
    cluster.start_nodes(&[9, 2]);
    // Each move raises the leader epoch beyond what the restored controller reaches.
    for target in [2, 3, 2] {
        move_to(&cluster, target);
    }
    cluster.produce(&topic, 0, &batch(&["a"]));
    [1, 2, 3, 9].into_iter().for_each(|id| cluster.stop(id));
    cluster.wipe(9);
    copy(backup.path(), &cluster.data(9));
    cluster.start_nodes(&[9, 2]);
    assert_eq!(count_entries(&cluster, 2, "-stray"), 1);
}

#[test]
fn a_former_replica_keeps_its_quarantined_copy_after_an_unclean_election() {
    let mut cluster = with_own_controller(&NO_TIMEOUTS);
    let unclean = ("unclean.leader.election.enable", "true");
    let topic = cluster.create_topic("t", &[&[1, 2]], &[unclean]);
    cluster.stop(2);
    cluster.produce(&topic, 0, &batch(&["a"]));
    cluster.stop(3);
    cluster.stop(1);
    cluster.start_nodes(&[2]);
    cluster.wait_for_isr(&topic, 0, &[2]);
    let quarantine = format!("t-0.{:032x}.0-corrupt", topic.id.as_u128());
    copy(
        &cluster.data(1).join("t-0"),
        &cluster.data(3).join(quarantine),
    );
    cluster.start_nodes(&[3]);
    assert_eq!(count_entries(&cluster, 3, "-stray"), 1);
}

#[test]
fn a_broker_that_misses_an_unclean_election_and_a_reassignment_keeps_its_records() {
    let pause: fn(&mut TestCluster, i32) = TestCluster::pause;
    for (end, is_paused) in [(ENDINGS[0], false), (ENDINGS[1], false), (pause, true)] {
        let mut cluster = with_own_controller(&[]);
        let unclean = ("unclean.leader.election.enable", "true");
        let topic = cluster.create_topic("t", &[&[1, 2]], &[unclean]);
        cluster.stop(2);
        cluster.produce(&topic, 0, &batch(&["given up"]));
        end(&mut cluster, 1);
        cluster.start_nodes(&[2]);
        cluster.wait_for_isr(&topic, 0, &[2]);
        move_to(&cluster, 2);
        if is_paused {
            cluster.resume(1);
        } else {
            cluster.start_nodes(&[1]);
        }
        cluster.wait_for_log(1, "keeping a replica that is not assigned");
        cluster.stop(1);
        assert!(has_stray_with(&cluster, 1, "given up"));

        move_to(&cluster, 3);
        cluster.wait_for_log(2, "deleting a replica that was reassigned");
    }
}

#[test]
fn a_stray_segment_outlives_the_reassignment_of_its_replica() {
    let mut cluster = with_own_controller(&NO_TIMEOUTS);
    let topic = cluster.create_topic("t", &[&[3, 1, 2]], &[]);
    cluster.produce(&topic, 0, &batch(&["copied"]));
    for id in [1, 2] {
        let name = format!("t-0/{:020}-{:016x}.stray", 9, 1);
        fs::write(cluster.data(id).join(name), "beyond a gap").unwrap();
    }
    cluster.kill(1);
    move_to(&cluster, 3);
    cluster.start_nodes(&[1]);
    for id in [1, 2] {
        wait_for("the deletion", || {
            (!cluster.data(id).join("t-0").exists()).then_some(())
        });
        assert!(has_stray_with(&cluster, id, "beyond a gap"), "{id}");
        assert!(!has_stray_with(&cluster, id, "copied"), "{id}");
    }
}

#[test]
fn an_absent_replica_is_copied_again_unless_it_is_the_only_one() {
    for end in ENDINGS {
        let mut cluster = with_own_controller(&NO_TIMEOUTS);
        let topic = cluster.create_topic("t", &[&[2, 1]], &[]);
        cluster.produce(&topic, 0, &batch(&["a"]));
        let (path, aside) = (
            cluster.data(1).join("t-0"),
            cluster.data(1).with_extension("aside"),
        );
        end(&mut cluster, 1);
        fs::remove_dir_all(&path).unwrap();
        cluster.start_nodes(&[1]);
        wait_for_copy(&cluster, 1, &topic, &["a"]);
        move_to(&cluster, 1);
        for is_returned in [true, false] {
            end(&mut cluster, 1);
            fs::rename(&path, &aside).unwrap();
            cluster.start_nodes(&[1]);
            cluster.wait_for_log(1, "the partition's directory is missing");
            end(&mut cluster, 1);
            assert!(!path.exists());
            if is_returned {
                fs::rename(&aside, &path).unwrap();
            } else {
                assert_eq!(log("accept-loss", &[], &path).code, Some(0));
            }
            cluster.start_nodes(&[1]);
            assert_eq!(
                cluster.produce(&topic, 0, &batch(&["b"])),
                i64::from(is_returned)
            );
        }
    }
}
