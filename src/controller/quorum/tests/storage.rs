//! Torn, corrupt, outdated and unwritable quorum files.

use std::time::Duration;

use ringlog_io::WRITE_UNIT;
use ringlog_io::sim::DiskFault;

use super::cluster::{Cluster, SECOND};

/// A stopped sole voter with three entries, and its file.
fn stopped_voter() -> (Cluster, Vec<u8>) {
    let cluster = Cluster::started(1, 1);
    cluster.write(0, 3, 5000);
    cluster.sim.run_for(SECOND);
    cluster.kill(0);
    let file = cluster.file(0).unwrap();
    (cluster, file)
}

#[test]
fn a_restarted_voter_applies_committed_entries_without_a_leader() {
    let mut cluster = Cluster::started(1, 3);
    cluster.write(0, 5, 8);
    cluster.sim.run_for(SECOND);
    for member in &cluster.members {
        cluster.sim.power_cut(member.machine);
    }
    cluster.start(1);
    cluster.sim.run_for(SECOND);
    assert_eq!(cluster.members[1].recorder.entries.borrow().len(), 5);
}

#[test]
fn a_torn_last_frame_is_ignored() {
    let (_, file) = stopped_voter();
    let mut torn = file.clone();
    torn[file.len() - WRITE_UNIT + 30] ^= 1;
    let cut = file[..file.len() - WRITE_UNIT + 9].to_vec();
    // A frame is valid only at its own position.
    let extended = [&file[..], &[0; WRITE_UNIT], &file[..]].concat();
    for contents in [torn, cut, extended] {
        let (mut cluster, _) = stopped_voter();
        cluster.put_file(0, &contents);
        for _ in 0..2 {
            cluster.start(0);
            cluster.converge();
            cluster.kill(0);
        }
    }
}

#[test]
fn corruption_before_the_last_frame_stops_the_node_and_changes_nothing() {
    let (mut cluster, file) = stopped_voter();
    for unit in 0..file.len() / WRITE_UNIT - 1 {
        for byte in [0, 6, 12, 17, 25, 30] {
            let mut corrupt = file.clone();
            corrupt[unit * WRITE_UNIT + byte] ^= 0x80;
            cluster.put_file(0, &corrupt);
            cluster.start(0);
            let reason = cluster.await_failure(0);
            assert!(reason.contains("is corrupt") && reason.contains("move the file away"));
            assert!(cluster.file(0) == Some(corrupt));
        }
    }
}

#[test]
fn a_file_of_another_node_or_version_is_rejected() {
    let (mut cluster, mut file) = stopped_voter();
    cluster.members[0].options.node_id = 7;
    cluster.start(0);
    assert!(
        cluster
            .await_failure(0)
            .contains("belongs to node 0 of cluster first")
    );
    file[7] = 2;
    let size = u64::from_be_bytes(file[16..24].try_into().unwrap()) as usize;
    let checksum = crc32c::crc32c(&[&[0; 8], &file[..24], &file[28..28 + size]].concat());
    file[24..28].copy_from_slice(&checksum.to_be_bytes());
    cluster.put_file(0, &file);
    cluster.start(0);
    assert!(cluster.await_failure(0).contains("has version 2"));
}

#[test]
fn a_voter_that_lost_acknowledged_entries_copies_them_from_the_leader() {
    for snapshot_bytes in [4096, u64::MAX] {
        let mut cluster = Cluster::new(1, 3);
        cluster.configure(|options| options.config.snapshot_bytes = snapshot_bytes);
        cluster.start_all();
        cluster.await_voters(&[0, 1, 2]);
        let (leader, follower) = (cluster.leader(), (cluster.leader() + 1) % 3);
        let old = cluster.file(follower).unwrap();
        cluster.write(leader, 5, 8);
        cluster.converge();
        cluster.kill(follower);
        cluster.sim.run_for(SECOND);
        cluster.put_file(follower, &old);
        cluster.start(follower);
        // Heartbeats must reach it before the next append.
        cluster.sim.run_for(SECOND);
        cluster.converge();
        cluster.kill(leader);
        cluster.converge();
    }
}

/// Stopped voters of which only 2 has the latest entries: 0 missed them, and 1 is an older copy.
fn with_one_complete_log(seed: u64) -> Cluster {
    let cluster = Cluster::started(seed, 3);
    let old = cluster.file(1).unwrap();
    cluster.kill(0);
    cluster.write(2, 3, 8);
    cluster.sim.run_for(SECOND);
    (1..3).for_each(|node| cluster.kill(node));
    cluster.sim.run_for(SECOND);
    cluster.put_file(1, &old);
    cluster
}

#[test]
fn a_restored_voter_supports_only_the_most_complete_log() {
    for seed in 0..3 {
        let mut cluster = with_one_complete_log(seed);
        for node in 0..3 {
            cluster.start(node);
            cluster.sim.run_for(SECOND * seed as u32);
        }
        assert_eq!(cluster.leader(), 2);
        cluster.converge();
    }
}

#[test]
fn a_voter_stops_if_the_leader_lacks_its_committed_entries() {
    for count in [1, 10] {
        let mut cluster = with_one_complete_log(1);
        for node in 0..2 {
            cluster.members[node].history = Default::default();
            cluster.start(node);
        }
        cluster.write(0, count, 8);
        cluster.start(2);
        assert!(
            cluster
                .await_failure(2)
                .contains("without the committed metadata")
        );
    }
}

#[test]
fn a_voter_rejoins_without_its_file() {
    let mut cluster = Cluster::started(1, 3);
    let follower = (cluster.leader() + 1) % 3;
    cluster.kill(follower);
    let member = &cluster.members[follower];
    let path = member.options.path.clone();
    let removed = cluster
        .sim
        .run(member.machine, |reactor| reactor.disk().remove_file(&path));
    removed.unwrap();
    cluster.start(follower);
    cluster.converge();
    cluster.until("the new file", || cluster.file(follower).is_some());
    cluster.sim.run_for(SECOND);
    cluster.kill(cluster.leader());
    cluster.converge();
}

#[test]
fn a_failed_write_or_flush_stops_the_node() {
    for fault in [DiskFault::Write, DiskFault::Flush] {
        let cluster = Cluster::started(1, 3);
        let leader = cluster.leader();
        cluster
            .sim
            .fail_disk(cluster.members[leader].machine, fault, 1, |_| true);
        cluster.submit(leader, 8);
        assert!(
            cluster
                .await_failure(leader)
                .starts_with("cannot write the quorum file")
        );
        cluster.converge();
    }
}

#[test]
fn snapshots_trim_the_file_by_size_and_by_age() {
    for (size, interval) in [(32 << 10, Duration::ZERO), (u64::MAX, SECOND)] {
        let mut cluster = Cluster::new(1, 1);
        cluster.configure(|options| {
            (
                options.config.snapshot_bytes,
                options.config.snapshot_interval,
            ) = (size, interval);
        });
        cluster.start(0);
        cluster.write(0, 50, 8);
        cluster.sim.run_for(SECOND * 2);
        assert!(cluster.file(0).unwrap().len() <= 64 << 10);
        cluster.sim.power_cut(cluster.members[0].machine);
        cluster.start(0);
        cluster.converge();
        assert!(cluster.members[0].recorder.restored_index.get() > Some(40));
    }
}
