//! Voters whose disks another program has filled.

use std::path::Path;

use ringlog_io::sim::DiskFault;

use super::cluster::{Cluster, SECOND};

/// Larger than the blocks that the quorum file has allocated ahead.
const LARGE: usize = 5 << 20;

fn set_full(cluster: &Cluster, nodes: &[usize], is_full: bool) {
    for &node in nodes {
        let machine = cluster.members[node].machine;
        let path = Path::new("/disk-0");
        let used_size = is_full.then_some(u64::MAX);
        cluster.sim.fill_disk(machine, path, used_size);
    }
}

/// Takes the blocks that are allocated ahead too, as a copy-on-write file system may.
fn set_capacity(cluster: &Cluster, nodes: &[usize], size: u64) {
    for &node in nodes {
        let machine = cluster.members[node].machine;
        cluster.sim.set_disk_capacity(machine, size);
    }
}

fn acknowledged_count(cluster: &Cluster) -> usize {
    cluster.history.borrow().acknowledged.len()
}

fn assert_survives_power_loss(cluster: &mut Cluster) {
    cluster.converge();
    for member in &cluster.members {
        assert_eq!(member.recorder.failure.take(), None);
        cluster.sim.power_cut(member.machine);
    }
    cluster.start_all();
    cluster.converge();
}

#[test]
fn full_voters_store_changes_although_their_snapshots_do_not_fit() {
    let mut cluster = Cluster::new(1, 3);
    cluster.configure(|options| options.config.snapshot_bytes = 32 << 10);
    cluster.start_all();
    cluster.await_voters(&[0, 1, 2]);
    let active = cluster.active();
    set_full(&cluster, &[0, 1, 2], true);
    cluster.write(0, 40, 8);
    assert_eq!(cluster.active(), active);
    assert!(cluster.file(0).unwrap().len() > 128 << 10);

    set_full(&cluster, &[0, 1, 2], false);
    cluster.write(0, 10, 8);
    assert!(cluster.file(0).unwrap().len() <= 128 << 10);
    set_full(&cluster, &[0, 1, 2], true);
    cluster.write(0, 20, 8);
    set_full(&cluster, &[0, 1, 2], false);
    assert_survives_power_loss(&mut cluster);
}

#[test]
fn a_full_majority_acknowledges_nothing_until_it_has_space() {
    for spared in 0..3 {
        let mut cluster = Cluster::started(1, 3);
        let full = [(spared + 1) % 3, (spared + 2) % 3];
        set_full(&cluster, &full, true);
        cluster.submit(cluster.leader(), LARGE);
        cluster.sim.run_for(SECOND * 5);
        assert_eq!(acknowledged_count(&cluster), 0);
        set_full(&cluster, &full, false);
        assert_survives_power_loss(&mut cluster);
    }
}

#[test]
fn a_full_leader_hands_over_and_catches_up_by_entries_or_from_a_snapshot() {
    for snapshot_bytes in [4096, u64::MAX] {
        let mut cluster = Cluster::new(1, 3);
        cluster.configure(|options| options.config.snapshot_bytes = snapshot_bytes);
        cluster.start_all();
        cluster.await_voters(&[0, 1, 2]);
        let full = cluster.leader();
        set_capacity(&cluster, &[full], 0);
        cluster.write((full + 1) % 3, 5, 8);
        cluster.until("a handover", || cluster.leader() != full);
        cluster.write((full + 1) % 3, 5, 8);
        set_capacity(&cluster, &[full], 1 << 40);
        cluster.await_voters(&[0, 1, 2]);
        assert_survives_power_loss(&mut cluster);
    }
}

#[test]
fn voters_that_restart_on_full_disks_wait_for_space() {
    let mut cluster = Cluster::started(1, 3);
    cluster.write(0, 3, 8);
    set_full(&cluster, &[0, 1, 2], true);
    // The first chunks of this frame are written, and the rest finds no space.
    cluster.submit(cluster.leader(), LARGE);
    cluster.sim.run_for(SECOND);
    for member in &cluster.members {
        cluster.sim.power_cut(member.machine);
    }
    set_full(&cluster, &[0, 1, 2], true);
    cluster.start_all();
    cluster.sim.run_for(SECOND * 10);
    assert_eq!(cluster.active(), None);
    set_full(&cluster, &[0, 1, 2], false);
    assert_survives_power_loss(&mut cluster);
}

#[test]
fn a_failed_flush_after_the_wait_for_space_stops_the_node() {
    let cluster = Cluster::started(1, 3);
    let follower = (cluster.leader() + 1) % 3;
    set_capacity(&cluster, &[follower], 0);
    cluster.write(cluster.leader(), 1, 8);
    cluster.sim.run_for(SECOND);
    assert!(cluster.is_running(follower));
    let machine = cluster.members[follower].machine;
    cluster
        .sim
        .fail_disk(machine, DiskFault::Flush, 1, |_| true);
    set_capacity(&cluster, &[follower], 1 << 40);
    let reason = cluster.await_failure(follower);
    assert!(reason.contains("Input/output error"), "{reason}");
}
