//! Copies and disk images that run while their original is stopped.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::signal::Signal::{SIGKILL, SIGTERM};

use crate::broker::directory;
use crate::cluster::replication::with_own_controller;
use crate::cluster_harness::CLUSTER_ID;
use crate::eventually;
use crate::records::batch;
use crate::storage::formats::{copy, copy_of};
use crate::tiering::copies::{ENDINGS, Node, all_exist, delete_when_claimed, put_back};
use crate::tiering::deletions::{stop_tiering, wait_for_deletion};
use crate::tiering::failures::tiered_cluster;
use crate::tiering::single_node::{
    EARLIEST_LOCAL, TIERED, TestStore, files_below, fill, wait_for_local_start,
};
use crate::topics::EARLIEST;

pub(super) const POLICY_VIOLATION: i16 = 44;
const ENABLE: &str = "remote.storage.enable";
const HELD: &str = "cannot give up records: the log directories were copied";

/// Returns the object that the node's log says to delete.
fn hold_of(node: &Node) -> PathBuf {
    let line = node.wait_for_log("deletions in the store are on hold");
    let (_, rest) = line.split_once("delete file://").unwrap();
    rest.split_inclusive("/copied").next().unwrap().into()
}

#[test]
fn a_copy_applies_neither_delete_records_nor_retention() {
    for signal in ENDINGS {
        let store = TestStore::new();
        let mut node = Node::new(&store);
        node.end(signal);
        let segments = store.objects("/segments/");
        let mut trial = node.beside(copy_of(node.data.path()), &store);
        assert_eq!(trial.delete_records(4), POLICY_VIOLATION);
        trial.end(signal);
        trial.start(&store, &[]);
        trial.set("retention.bytes", "1");
        trial.wait_for_log(HELD);
        trial.end(signal);
        assert!(all_exist(&segments));

        node.start(&store, &[]);
        node.set("retention.bytes", "1");
        node.upload(4..7);
        node.assert_serves(0..7);
        fs::remove_file(hold_of(&node)).unwrap();
        node.wait_for(EARLIEST, 6);
        wait_for_deletion(&store, "/segments/");
    }
}

#[test]
fn a_copy_that_restarts_tiering_does_not_move_its_originals_start() {
    for signal in ENDINGS {
        let store = TestStore::new();
        let mut node = Node::new(&store);
        node.end(signal);
        let mut trial = node.beside(copy_of(node.data.path()), &store);
        stop_tiering(&trial);
        assert_eq!(trial.delete_records(4), 0);
        trial.set(ENABLE, "true");
        trial.wait_for_log(HELD);
        trial.end(signal);
        node.start(&store, &[]);
        node.upload(4..7);
        node.assert_serves(0..7);
    }
}

#[test]
fn an_original_keeps_its_start_if_its_copy_was_tiered_first() {
    for (signal, start_before_tiering) in [(SIGTERM, 3), (SIGKILL, 0)] {
        let store = TestStore::new();
        let mut node = Node::empty(&store, &TIERED[1..]);
        node.fill(0..7);
        node.end(signal);
        let mut trial = node.beside(copy_of(node.data.path()), &store);
        assert_eq!(trial.delete_records(start_before_tiering), 0);
        trial.set(ENABLE, "true");
        trial.wait_for(EARLIEST_LOCAL, 6);
        assert_eq!(trial.delete_records(3), 0);
        trial.end(signal);
        node.start(&store, &[]);
        node.set(ENABLE, "true");
        node.wait_for(EARLIEST_LOCAL, 6);
        assert_eq!(node.offset(EARLIEST), 0);
        node.assert_serves(0..7);
    }
}

#[test]
fn one_copied_node_holds_back_the_deletions_of_the_others() {
    let store = TestStore::new();
    let (mut cluster, topic) = tiered_cluster(&store, &[1]);
    let mut wire = cluster.leader(&topic, 0);
    fill(&mut wire, &topic, 0, 0..4);
    let leases = || files_below(&store.path().join("ringlog-leases"));
    eventually("node 2 has a lease", || {
        let known = fs::read_to_string(cluster.data(2).join("ringlog-lease")).ok()?;
        let latest = known.lines().next_back()?;
        leases()
            .into_iter()
            .find(|it| it.to_string_lossy().ends_with(latest))
    });
    cluster.stop(2);
    let original = cluster.data(2).with_extension("original");
    fs::rename(cluster.data(2), &original).unwrap();
    copy(&original, &cluster.data(2));
    cluster.start_nodes(&[2]);
    eventually("the hold", || {
        leases().into_iter().find(|it| it.ends_with("copied"))
    });
    // An upload renews the lease first.
    fill(&mut wire, &topic, 0, 4..7);
    wait_for_local_start(&mut wire, &topic, 0, 6);
    assert_eq!(delete_when_claimed(&mut wire, 4), POLICY_VIOLATION);
}

#[test]
fn an_unclean_leader_overrules_the_store_only_after_the_hold() {
    let store = TestStore::new();
    let mut cluster = with_own_controller(&store.settings(&[]));
    let configs = [&TIERED[..], &[("unclean.leader.election.enable", "true")]].concat();
    let topic = cluster.create_topic("t", &[&[1, 2]], &configs);
    cluster.produce(&topic, 0, &batch(&["0 first"]));
    cluster.stop(2);
    cluster.wait_for_isr(&topic, 0, &[1]);
    let mut wire = cluster.leader(&topic, 0);
    fill(&mut wire, &topic, 0, 1..5);
    wait_for_local_start(&mut wire, &topic, 0, 4);
    cluster.stop(1);
    // An operator can also place the hold, before a copy starts.
    let hold = store.path().join("ringlog-leases").join(CLUSTER_ID);
    fs::create_dir(&hold).unwrap();
    fs::write(hold.join("copied"), "").unwrap();
    cluster.start_nodes(&[2]);
    eventually("the leader compares its log", || {
        assert!(store.objects("/quarantine/").is_empty());
        cluster.log(2).contains(HELD).then_some(())
    });
    fs::remove_file(hold.join("copied")).unwrap();
    cluster.wait_for_log(2, "committed records are lost");
}

/// Returns a program that runs its arguments with these IDs, which it keeps in `files`.
fn machine(files: &Path, boot_id: &str, machine_id: &str, flags: &[&str]) -> Command {
    let script = r#"mount --bind "$0/boot" /proc/sys/kernel/random/boot_id &&
        mount --bind "$0/machine" /etc/machine-id && exec "$@""#;
    fs::write(files.join("boot"), boot_id).unwrap();
    fs::write(files.join("machine"), machine_id).unwrap();
    let mut command = Command::new("unshare");
    command
        .args(flags)
        .args(["-m", "sh", "-c", script])
        .arg(files);
    command
}

/// Returns whether a broker would use the IDs of [`machine`].
fn can_fake_machines(files: &Path) -> bool {
    let is_host = r#"[ "$(stat -Lc %i /proc/self/ns/pid)" = 4026531836 ] &&
        ! stat -fc %T / /etc/machine-id | grep -qE 'overlay|tmpfs'"#;
    let probe = machine(files, "0", "0", &[])
        .args(["sh", "-c", is_host])
        .output();
    let is_possible = probe.is_ok_and(|it| it.status.success())
        && fs::read("/etc/machine-id").is_ok_and(|it| it.len() > 1);
    if !is_possible {
        eprintln!("skipped: needs a mount namespace and /etc/machine-id, outside a container");
    }
    is_possible
}

/// The directory stands for its own image, which has the same inodes.
#[test]
fn a_disk_image_on_another_machine_is_held_but_a_reboot_or_a_new_container_is_not() {
    let (store, files) = (TestStore::new(), directory());
    if !can_fake_machines(files.path()) {
        return;
    }
    let own_id = fs::read_to_string("/etc/machine-id").unwrap();
    let mut node = Node::new(&store);
    node.end(SIGKILL);
    node.start_by(&store, machine(files.path(), "1", &own_id, &[]));
    assert_eq!(node.delete_records(1), 0);
    for (signal, id) in [(SIGTERM, "2"), (SIGKILL, "3")] {
        node.end(signal);
        node.start_by(&store, machine(files.path(), id, id, &[]));
        assert_eq!(node.delete_records(2), POLICY_VIOLATION);
        fs::remove_file(hold_of(&node)).unwrap();
    }
    node.end(SIGTERM);
    let container = ["--pid", "--kill-child", "--mount-proc"];
    node.start_by(&store, machine(files.path(), "4", "4", &container));
    assert_eq!(node.delete_records(2), 0);
}

#[test]
fn a_disk_image_with_the_same_ids_is_held_if_its_network_card_differs() {
    let (store, files) = (TestStore::new(), directory());
    if !can_fake_machines(files.path()) {
        return;
    }
    let card = files.path().join("net/eth0");
    fs::create_dir_all(card.join("device")).unwrap();
    fs::write(card.join("addr_assign_type"), "0").unwrap();
    let mut node = Node::empty(&store, &TIERED[1..]);
    node.fill(0..4);
    for (boot, address, expected) in [(1, "a", 0), (2, "a", 0), (3, "b", POLICY_VIOLATION)] {
        node.end(SIGKILL);
        fs::write(card.join("address"), address).unwrap();
        let mut command = machine(files.path(), &boot.to_string(), "1", &[]);
        let script = r#"mount --bind "$0/net" /sys/class/net && exec "$@""#;
        command.args(["sh", "-c", script]).arg(files.path());
        node.start_by(&store, command);
        node.set(ENABLE, "true");
        node.wait_for(EARLIEST_LOCAL, 3);
        assert_eq!(node.delete_records(boot), expected, "boot {boot}");
    }
}

#[test]
fn a_disk_image_with_the_same_ids_is_held_if_its_original_has_run_since() {
    let (store, files) = (TestStore::new(), directory());
    if !can_fake_machines(files.path()) {
        return;
    }
    let own_id = fs::read_to_string("/etc/machine-id").unwrap();
    let mut node = Node::new(&store);
    let image = node.back_up(&store, SIGKILL);
    assert_eq!(node.delete_records(1), 0);
    node.end(SIGTERM);
    put_back(image.path(), node.data.path());
    node.start_by(&store, machine(files.path(), "1", &own_id, &[]));
    assert_eq!(node.delete_records(2), POLICY_VIOLATION);
}
