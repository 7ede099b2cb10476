//! A large `ringlog-partitions` is extended in place, and gives the same guarantees.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ringlog_io::WRITE_UNIT;

use super::*;

const OFFLINE: &str = "the partition's directory is missing or empty";

/// Starts nodes of which the first has just enough topics for a large list.
fn start(node_count: usize) -> Rig {
    let rig = Rig::start(0, node_count, SETTINGS);
    let topics = (0..330).flat_map(|it| creation(&format!("other{it}"), 1, &[1]).topics);
    let request = CreateTopicsRequest::default().with_topics(topics.collect());
    let response = rig.call(1, 7, request);
    assert!(response.topics.iter().all(|it| it.error_code == 0));
    rig.sim.run_for(SECOND);
    rig
}

fn list(rig: &Rig) -> Vec<u8> {
    let contents = rig.sim.file_contents(rig.node(1).machine, LIST.as_ref());
    contents.unwrap()
}

fn is_list(path: &Path) -> bool {
    path == Path::new(LIST)
}

/// Restarts the node, which must know that it had the removed partition.
#[track_caller]
fn assert_offline(rig: &mut Rig) {
    let alarms = warnings_during(|| rig.restart(SETTINGS)).join("\n");
    assert!(alarms.contains(OFFLINE), "{alarms}");
    assert_eq!(rig.produce(1, "t", 0), None);
}

#[test]
fn a_creation_changes_only_the_last_block_and_a_deletion_waits_for_the_next_minute() {
    let rig = start(1);
    let first = list(&rig);
    for number in 0..10 {
        rig.create(&format!("t{number}"), 1, &[1]);
    }
    let (second, kept_size) = (list(&rig), first.len() - WRITE_UNIT);
    assert!(second != first && second[..kept_size] == first[..kept_size]);
    let names = (0..10).map(|it| topic_name(&format!("t{it}")));
    let request = DeleteTopicsRequest::default().with_topic_names(names.collect());
    rig.call(1, 5, request.with_timeout_ms(60_000));
    assert!(list(&rig) == second);
    rig.sim.run_for(61 * SECOND);
    let words = |text: &[u8]| String::from_utf8_lossy(text).split_whitespace().count();
    assert_eq!(words(&list(&rig)), words(&first));
}

/// Crashes node 1 when a creation has changed the list so many times.
fn assert_quiet_after(node_count: usize, change_counts: &[usize]) {
    let mut rig = start(node_count);
    for (&change_count, is_kill) in change_counts
        .iter()
        .flat_map(|it| [(it, false), (it, true)])
    {
        let (name, node) = (format!("t{change_count}{is_kill}"), rig.node(1));
        rig.send(1, 7, creation(&name, 1, &[1]));
        if change_count == 0 {
            let file = format!("/data/{name}-0/partition.metadata");
            rig.sim
                .run_until(|it| it.file_contents(node.machine, file.as_ref()).is_some());
        }
        for _ in 0..change_count {
            let before = list(&rig);
            rig.sim.run_until(|_| list(&rig) != before);
        }
        if is_kill {
            rig.sim.kill(node.process);
        } else {
            rig.sim.power_cut(node.machine);
        }
        let mut alarms = recover(&mut rig);
        alarms.retain(|it| it.contains(&name));
        assert!(alarms.is_empty(), "{alarms:#?}");
        assert_eq!(rig.produce(1, &name, 0), Some(0));
    }
}

#[test]
fn a_crash_before_or_during_a_patch_raises_no_alarm() {
    assert_quiet_after(1, &[0, 1]);
}

#[test]
fn a_crash_after_the_pending_entry_of_a_sole_replica_raises_no_alarm() {
    assert_quiet_after(3, &[0]);
}

#[test]
fn a_patch_needs_no_free_space_and_survives_a_power_cut() {
    let mut rig = start(1);
    create_unlisted(&rig);
    assert_eq!(rig.produce(1, "t", 0), Some(0));
    cut_power(&rig);
    remove_partition(&rig);
    assert_offline(&mut rig);
}

#[test]
fn the_file_is_replaced_after_a_failed_patch() {
    let mut rig = start(1);
    rig.sim
        .fail_disk(rig.node(1).machine, DiskFault::Write, 1, is_list);
    let warnings = warnings_during(|| fill(&rig, &[1]));
    assert!(warnings.concat().contains("replacing the file"));
    remove_partition(&rig);
    assert_offline(&mut rig);
}

#[test]
fn a_list_that_can_be_neither_patched_nor_replaced_proves_nothing() {
    let mut rig = start(1);
    let (machine, size) = (rig.node(1).machine, list(&rig).len());
    rig.sim.fail_disk(machine, DiskFault::Name, 1, is_list);
    create_unlisted(&rig);
    assert_eq!(list(&rig).len(), size - 1);
    assert_eq!(rig.produce(1, "t", 0), Some(0));
    remove_partition(&rig);
    assert_alarms(&mut rig, &[NO_RECORD]);
}

#[test]
fn a_failed_flush_of_a_patch_stops_the_broker_and_is_not_retried() {
    let (rig, flush_count) = (start(1), Arc::new(AtomicUsize::new(0)));
    let counted = Arc::clone(&flush_count);
    let is_first = move |it: &Path| is_list(it) && counted.fetch_add(1, Ordering::Relaxed) == 0;
    rig.sim
        .fail_disk(rig.node(1).machine, DiskFault::Flush, 2, is_first);
    rig.send(1, 7, creation("t", 1, &[1]));
    // The rig panics with the error that ends a broker.
    let run = std::panic::AssertUnwindSafe(|| rig.sim.run_for(10 * SECOND));
    let panic = std::panic::catch_unwind(run).unwrap_err();
    let error = panic.downcast_ref::<String>().unwrap();
    assert!(error.contains(LIST), "{error}");
    assert_eq!(flush_count.load(Ordering::Relaxed), 1);
}

#[test]
fn a_hard_link_keeps_its_contents() {
    let (rig, link) = (start(1), Path::new("/data/backup"));
    let (machine, before) = (rig.node(1).machine, list(&rig));
    rig.sim.link_file(machine, LIST.as_ref(), link).unwrap();
    fill(&rig, &[1]);
    assert!(list(&rig) != before && rig.sim.file_contents(machine, link) == Some(before));
}
