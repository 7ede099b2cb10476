//! A crash while replicas are created or deleted raises no alarm, but a possible loss does.

mod large_list;

use std::path::Path;

use ringlog_io::sim::DiskFault;
use ringlog_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use ringlog_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use ringlog_protocol::messages::*;
use ringlog_protocol::types::NodeId;

use super::rig::{Rig, SECOND, creation};
use super::warnings::warnings_during;
use crate::wire::{text, topic_name};

const SETTINGS: &[&str] = &["offsets.topic.num.partitions=1"];
const LIST: &str = "/data/ringlog-partitions";
const PARTITION: &str = "/data/t-0";

/// A cluster runs one in this many crashes by default. It is odd, so both kinds alternate.
const CRASH_STRIDE: usize = 13;

/// Warnings that any crash can cause, and that do not suggest a loss.
const HARMLESS: &[&str] = &["fenced broker"];

const UNCLEAN: &str = "unclean leader election for t-0";
const WITHOUT_LOGS: &str = "registered without the logs";
const NO_RECORD: &str = "no record of having created";

fn ids(rig: &Rig) -> Vec<NodeId> {
    (1..=rig.nodes.len() as NodeId).collect()
}

/// Returns each node's list of replicas, and the names of its directories and their files.
fn disk_state(rig: &Rig) -> Vec<Vec<u8>> {
    let (mut state, root) = (Vec::new(), Path::new("/data"));
    for node in &rig.nodes {
        state.extend(rig.sim.file_contents(node.machine, LIST.as_ref()));
        for name in rig.sim.directories(node.machine, root) {
            let files = rig.sim.files(node.machine, &root.join(&name));
            state.push((name + &files.concat()).into_bytes());
        }
    }
    state
}

/// Runs for a second, and returns the numbers of the steps that have changed the [`disk_state`].
fn crash_points(rig: &Rig) -> Vec<u64> {
    let (end, mut state, mut points) = (rig.sim.now() + SECOND, disk_state(rig), Vec::new());
    while rig.sim.now() < end && rig.sim.step() {
        if std::mem::replace(&mut state, disk_state(rig)) != state {
            points.push(rig.sim.step_count());
        }
    }
    points
}

fn is_in_sync(rig: &Rig) -> bool {
    let response = rig.call(1, 12, MetadataRequest::default().with_topics(None));
    let mut partitions = response.topics.iter().flat_map(|it| &it.partitions);
    partitions.all(|it| it.leader_id.0 > 0 && it.isr_nodes.len() == it.replica_nodes.len())
}

/// Restarts the crashed nodes, and returns the alarms until all replicas are in sync.
fn recover(rig: &mut Rig) -> Vec<String> {
    let mut warnings = warnings_during(|| {
        rig.restart(SETTINGS);
        rig.within(30 * SECOND, || is_in_sync(rig));
    });
    warnings.retain(|line| !HARMLESS.iter().any(|it| line.contains(it)));
    warnings
}

/// Kills `victims`, or cuts their power, at each point of the change that `begin` requests.
fn assert_quiet(node_count: usize, victims: &[NodeId], begin: fn(&Rig)) {
    let start = || {
        let rig = Rig::start(0, node_count, SETTINGS);
        begin(&rig);
        rig
    };
    let (points, mut alarms) = (crash_points(&start()), Vec::new());
    assert!(points.len() >= 2, "the change has not reached the disk");
    let crashes = points.iter().flat_map(|&it| [(it, false), (it, true)]);
    let is_exhaustive = node_count == 1 || std::env::var_os("RINGLOG_SIM_ALL_CRASHES").is_some();
    for (point, is_kill) in crashes.step_by(if is_exhaustive { 1 } else { CRASH_STRIDE }) {
        let mut rig = start();
        rig.sim.run_until(|it| it.step_count() >= point);
        for node in victims.iter().map(|id| rig.node(*id)) {
            if is_kill {
                rig.sim.kill(node.process);
            } else {
                rig.sim.power_cut(node.machine);
            }
        }
        let lines = recover(&mut rig).into_iter();
        alarms.extend(lines.map(|it| format!("step {point}, kill {is_kill}: {it}")));
    }
    assert!(
        alarms.is_empty(),
        "nodes {victims:?} of {node_count}: {alarms:#?}"
    );
}

fn assert_quiet_in_cluster(begin: fn(&Rig)) {
    assert_quiet(3, &[1, 2, 3], begin);
    assert_quiet(3, &[1], begin);
}

fn assert_always_quiet(begin: fn(&Rig)) {
    assert_quiet(1, &[1], begin);
    assert_quiet_in_cluster(begin);
}

#[test]
fn a_crash_during_topic_creation_raises_no_alarm() {
    assert_always_quiet(|rig| rig.send(1, 7, creation("t", 1, &ids(rig))));
}

#[test]
fn a_crash_during_the_creation_of_a_sole_replica_raises_no_alarm() {
    assert_quiet_in_cluster(|rig| rig.send(1, 7, creation("t", 1, &[1])));
}

#[test]
fn a_crash_while_partitions_are_added_raises_no_alarm() {
    assert_always_quiet(|rig| {
        fill(rig, &ids(rig));
        let topic = CreatePartitionsTopic::default()
            .with_name(topic_name("t"))
            .with_count(2)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default().with_topics(vec![topic]);
        rig.send(1, 3, request.with_timeout_ms(60_000));
    });
}

#[test]
fn a_crash_during_the_creation_of_an_internal_topic_raises_no_alarm() {
    assert_always_quiet(|rig| {
        rig.send(1, 3, FindCoordinatorRequest::default().with_key(text("g")));
    });
}

#[test]
fn a_crash_while_a_reassignment_adds_a_replica_raises_no_alarm() {
    assert_quiet_in_cluster(|rig| {
        fill(rig, &[2, 3]);
        let replicas = [2, 1].map(BrokerId).to_vec();
        let partition = ReassignablePartition::default().with_replicas(Some(replicas));
        let topic = ReassignableTopic::default()
            .with_name(topic_name("t"))
            .with_partitions(vec![partition]);
        let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
        rig.send(1, 0, request);
    });
}

#[test]
fn a_crash_during_topic_deletion_raises_no_alarm() {
    assert_always_quiet(|rig| {
        rig.create("t", 1, &ids(rig));
        rig.sim.run_for(SECOND);
        let request = DeleteTopicsRequest::default().with_topic_names(vec![topic_name("t")]);
        rig.send(1, 5, request.with_timeout_ms(60_000));
    });
}

/// Creates the topic `t` with one record.
fn fill(rig: &Rig, replicas: &[NodeId]) {
    rig.create("t", 1, replicas);
    assert_eq!(rig.produce(replicas[0], "t", 0), Some(0));
}

fn cut_power(rig: &Rig) {
    for node in &rig.nodes {
        rig.sim.power_cut(node.machine);
    }
}

/// Stops all nodes, which leaves no record in a journal, and removes `t-0` from them.
fn remove_partition(rig: &Rig) {
    for node in &rig.nodes {
        node.stop.set();
        rig.sim.run_until(|it| !it.is_running(node.process));
        rig.sim.remove_directory(node.machine, PARTITION.as_ref());
    }
}

/// Returns a function that takes node 1's list back to its current contents.
fn back_up_list(rig: &Rig) -> impl Fn(&Rig) + use<> {
    let (machine, path) = (rig.node(1).machine, Path::new(LIST));
    let list = rig.sim.file_contents(machine, path).unwrap();
    move |rig: &Rig| rig.sim.put_file(machine, path, &list).unwrap()
}

#[track_caller]
fn assert_alarms(rig: &mut Rig, expected: &[&str]) {
    let alarms = recover(rig).join("\n");
    for text in expected {
        assert!(alarms.contains(text), "no {text:?} in:\n{alarms}");
    }
}

#[test]
fn an_interrupted_creation_raises_alarms_without_the_list() {
    let start = || {
        let rig = Rig::start(0, 3, SETTINGS);
        rig.send(1, 7, creation("t", 1, &[1, 2, 3]));
        rig
    };
    let mut missing = vec![UNCLEAN, WITHOUT_LOGS, "deleted records may reappear"];
    let has_all = crash_points(&start()).into_iter().any(|point| {
        let mut rig = start();
        rig.sim.run_until(|it| it.step_count() >= point);
        cut_power(&rig);
        for node in &rig.nodes {
            rig.sim.put_file(node.machine, LIST.as_ref(), b"").unwrap();
        }
        let alarms = recover(&mut rig).concat();
        missing.retain(|it| !alarms.contains(it));
        missing.is_empty()
    });
    assert!(has_all, "never logged: {missing:?}");
}

#[test]
fn the_removal_of_all_replicas_raises_an_alarm() {
    let mut rig = Rig::start(0, 3, SETTINGS);
    // One outdated list is not enough to hide it.
    let restore_list = back_up_list(&rig);
    fill(&rig, &[1, 2, 3]);
    remove_partition(&rig);
    restore_list(&rig);
    assert_alarms(&mut rig, &[UNCLEAN, WITHOUT_LOGS]);
}

#[test]
fn the_rollback_of_a_sole_replica_raises_an_alarm() {
    let mut rig = Rig::start(0, 3, SETTINGS);
    let restore_list = back_up_list(&rig);
    fill(&rig, &[1]);
    remove_partition(&rig);
    restore_list(&rig);
    assert_alarms(&mut rig, &[UNCLEAN, WITHOUT_LOGS, NO_RECORD]);
}

#[test]
fn a_removed_checkpoint_raises_an_alarm_although_the_segment_is_empty() {
    let mut rig = Rig::start(0, 1, SETTINGS);
    fill(&rig, &[1]);
    cut_power(&rig);
    let (machine, directory) = (rig.node(1).machine, Path::new(PARTITION));
    let segment = directory.join("00000000000000000000.log");
    let contents = rig.sim.file_contents(machine, &segment).unwrap();
    assert!(contents.iter().all(|it| *it == 0));
    rig.sim.run(machine, move |reactor| async move {
        let checkpoint = directory.join("ringlog-checkpoint");
        reactor.disk().remove_file(&checkpoint).await.unwrap();
    });
    assert_alarms(&mut rig, &["deleted records may reappear"]);
}

#[test]
fn the_list_of_an_earlier_process_proves_nothing() {
    let mut rig = Rig::start(0, 1, SETTINGS);
    let restore_list = back_up_list(&rig);
    cut_power(&rig);
    rig.restart(SETTINGS);
    fill(&rig, &[1]);
    remove_partition(&rig);
    restore_list(&rig);
    assert_alarms(&mut rig, &[NO_RECORD]);
}

#[test]
fn the_list_of_another_disk_proves_nothing() {
    let mut rig = Rig::start(0, 1, SETTINGS);
    let restore_list = back_up_list(&rig);
    fill(&rig, &[1]);
    remove_partition(&rig);
    restore_list(&rig);
    rig.sim.set_disk_serial_number(rig.node(1).machine, "copy");
    assert_alarms(&mut rig, &[NO_RECORD]);
}

#[test]
fn a_list_that_a_journal_contradicts_proves_nothing() {
    let mut rig = Rig::start(0, 1, SETTINGS);
    let restore_list = back_up_list(&rig);
    fill(&rig, &[1]);
    cut_power(&rig);
    remove_partition(&rig);
    restore_list(&rig);
    assert_alarms(&mut rig, &[NO_RECORD]);
}

/// Creates `t` on a single node, whose disk is full while the list is written.
fn create_unlisted(rig: &Rig) {
    let (sim, machine) = (&rig.sim, rig.node(1).machine);
    let checkpoint = Path::new(PARTITION).join("ringlog-checkpoint");
    rig.send(1, 7, creation("t", 1, &[1]));
    sim.run_until(|_| sim.file_contents(machine, &checkpoint).is_some());
    sim.set_disk_capacity(machine, sim.disk_usage(machine, "/data".as_ref()).0);
    sim.run_for(SECOND / 20);
    sim.set_disk_capacity(machine, 1 << 40);
    sim.run_for(10 * SECOND);
}

#[test]
fn a_list_that_could_not_be_updated_proves_nothing() {
    let mut rig = Rig::start(0, 1, SETTINGS);
    create_unlisted(&rig);
    assert_eq!(rig.produce(1, "t", 0), Some(0));
    remove_partition(&rig);
    assert_alarms(&mut rig, &[NO_RECORD]);
}

#[test]
fn a_replica_takes_no_records_while_a_sealed_list_lacks_it() {
    let mut rig = Rig::start(0, 1, SETTINGS);
    let (machine, is_list) = (rig.node(1).machine, |it: &Path| it == Path::new(LIST));
    rig.sim.fail_disk(machine, DiskFault::Name, 1, is_list);
    create_unlisted(&rig);
    assert_eq!(rig.produce(1, "t", 0), None);
    cut_power(&rig);
    rig.restart(SETTINGS);
    assert_eq!(rig.produce(1, "t", 0), Some(0));
}
