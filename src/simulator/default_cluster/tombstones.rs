//! A replica that was absent for longer than `delete.retention.ms` brings no deleted key back.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use ringlog_io::sim::MachineId;
use ringlog_protocol::batch::{BatchBuilder, BatchIter, BatchOptions, CrcCheck, RecordIter};
use ringlog_protocol::messages::FetchRequest;
use ringlog_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ringlog_protocol::types::NodeId;

use super::rig::{PRODUCE_VERSION, Rig, SECOND, production};
use crate::wire::topic_name;

const SETTINGS: &[&str] = &[
    "log.cleanup.policy=compact",
    "log.cleaner.backoff.ms=200",
    "log.cleaner.delete.retention.ms=5000",
    "log.cleaner.min.cleanable.ratio=0",
    "log.roll.ms=500",
];

/// Long enough to remove a deleted key's value, and then its tombstone.
const EXPIRY_TIME: Duration = Duration::from_secs(10);

/// The broker that is absent, and leads after broker 1.
const ABSENT: NodeId = 3;

/// Starts a cluster whose topic has the keys `deleted` and `kept` on all brokers.
fn start() -> Rig {
    let rig = Rig::start(1, 3, SETTINGS);
    rig.create("t", 1, &[1, ABSENT, 2]);
    append(&rig, "deleted", Some(b"value"));
    append(&rig, "kept", Some(b"value"));
    rig
}

/// Appends a record in a segment of its own.
fn append(rig: &Rig, key: &str, value: Option<&[u8]>) {
    rig.sim.run_for(SECOND);
    let now = (rig.sim).run(MachineId::FIRST, |it| async move { it.wall_clock() });
    let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
    builder.append(now, Some(key.as_bytes()), value, &[]);
    let mut request = production("t", 0, 0);
    request.topic_data[0].partition_data[0].records = Some(builder.close());
    let response = rig.call(1, PRODUCE_VERSION, request);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

fn delete_key(rig: &Rig) {
    append(rig, "deleted", None);
    append(rig, "kept", Some(b"value"));
    append(rig, "kept", Some(b"value"));
    rig.sim.run_for(EXPIRY_TIME);
}

/// Returns the keys that have a value or a tombstone in the leader's log.
fn stored_keys(rig: &Rig, leader: NodeId) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    let mut offset = 0;
    loop {
        let partition = FetchPartition::default()
            .with_fetch_offset(offset)
            .with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default()
            .with_topic(topic_name("t"))
            .with_partitions(vec![partition]);
        let request = FetchRequest::default().with_topics(vec![topic]);
        let response = rig.call(leader, 12, request);
        let data = &response.responses[0].partitions[0];
        assert_eq!(data.error_code, 0);
        let records = data.records.as_deref().unwrap_or_default();
        if records.is_empty() {
            assert_eq!(offset, data.high_watermark);
            return keys;
        }
        for batch in BatchIter::new(records, CrcCheck::Verify) {
            for record in RecordIter::new(&batch, batch.payload()) {
                keys.insert(String::from_utf8_lossy(record.unwrap().key.unwrap()).into_owned());
            }
            offset = batch.next_offset();
        }
    }
}

fn stop(rig: &Rig, id: NodeId) {
    let node = rig.node(id);
    node.stop.set();
    rig.sim.run_until(|sim| !sim.is_running(node.process));
}

/// Lets the returned broker lead. It must have lost the deleted key, and then its tombstone too.
fn assert_key_stays_deleted(mut rig: Rig) {
    rig.sim.run_for(EXPIRY_TIME);
    stop(&rig, 1);
    rig.restart(SETTINGS);
    rig.sim.run_for(EXPIRY_TIME);
    assert_eq!(rig.leader("t"), Some(ABSENT));
    assert_eq!(stored_keys(&rig, ABSENT), ["kept".to_owned()].into());
}

#[test]
fn a_paused_replica_gets_the_tombstones_that_it_missed() {
    let rig = start();
    rig.sim.pause(rig.node(ABSENT).process);
    rig.sim.run_for(15 * SECOND);
    delete_key(&rig);
    rig.sim.resume(rig.node(ABSENT).process);
    assert_key_stays_deleted(rig);
}

#[test]
fn a_stopped_replica_gets_the_tombstones_that_it_missed() {
    let mut rig = start();
    stop(&rig, ABSENT);
    delete_key(&rig);
    rig.restart(SETTINGS);
    assert_key_stays_deleted(rig);
}

#[test]
fn a_backup_from_before_an_expired_tombstone_is_copied_again() {
    let mut rig = start();
    let machine = rig.node(ABSENT).machine;
    let directory = Path::new("/data/t-0");
    stop(&rig, ABSENT);
    let paths = rig.sim.files(machine, directory).into_iter();
    let paths = paths.map(|name| directory.join(name));
    let backup = Vec::from_iter(paths.map(|it| (rig.sim.file_contents(machine, &it).unwrap(), it)));
    rig.restart(SETTINGS);
    delete_key(&rig);
    assert_eq!(stored_keys(&rig, 1), ["kept".to_owned()].into());

    stop(&rig, ABSENT);
    rig.sim.remove_directory(machine, directory);
    for (contents, path) in &backup {
        rig.sim.put_file(machine, path, contents).unwrap();
    }
    rig.restart(SETTINGS);
    assert_key_stays_deleted(rig);
}
