//! AlterReplicaLogDirs: moving replicas between the log directories of a running broker.

use std::path::{Path, PathBuf};

use kafka_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};
use ringlog_protocol::types::ErrorCode;

use crate::admin::create_topics::delete;
use crate::broker::{TestBroker, directory};
use crate::cluster_harness::{Roles, TestCluster};
use crate::commands::log_files::log;
use crate::config::apis::set;
use crate::eventually;
use crate::groups::coordinator::{commit, committed};
use crate::process::BrokerProcess;
use crate::records::{batch, sequenced};
use crate::topics::{code, create, new_producer, produce, text, topic_name, values};
use crate::wire::Wire;

const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const THIS_BROKER: (i8, &str) = (4, "1");

pub(crate) fn request_move(wire: &mut Wire, (topic, partition): (&str, i32), to: &Path) -> i16 {
    let topic = AlterReplicaLogDirTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(vec![partition]);
    let directory = AlterReplicaLogDir::default()
        .with_path(text(to.to_str().unwrap()))
        .with_topics(vec![topic]);
    let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![directory]);
    let response = wire.call(1 + (partition & 1) as i16, &request);
    response.results[0].partitions[0].error_code
}

/// Returns the directories that have partition 0 of a topic, with the lag of a future replica.
fn places(wire: &mut Wire, topic: &str) -> Vec<(PathBuf, Option<i64>)> {
    let response = wire.call(4, &DescribeLogDirsRequest::default().with_topics(None));
    let mut places = Vec::new();
    for result in response.results {
        let topics = result.topics.iter().filter(|it| it.name.as_str() == topic);
        for replica in topics.flat_map(|it| &it.partitions) {
            let lag = replica.is_future_key.then_some(replica.offset_lag);
            let place = (PathBuf::from(result.log_dir.as_str()), lag);
            places.extend((replica.partition_index == 0).then_some(place));
        }
    }
    places.sort_by_key(|(_, lag)| *lag);
    places
}

fn other_directory(wire: &mut Wire, topic: &str, directories: &[PathBuf; 2]) -> PathBuf {
    let (current, _) = places(wire, topic).remove(0);
    directories
        .iter()
        .find(|it| **it != current)
        .unwrap()
        .clone()
}

pub(crate) fn wait_until_in(wire: &mut Wire, topic: &str, directory: &Path) {
    eventually("the replica has moved", || {
        let places = places(wire, topic);
        assert!(
            places.first().is_some_and(|(_, lag)| lag.is_none()),
            "{places:?}"
        );
        (places == [(directory.to_owned(), None)]).then_some(())
    });
}

fn has_copy(directory: &Path) -> bool {
    let mut entries = std::fs::read_dir(directory).unwrap().flatten();
    entries.any(|it| it.file_name().to_string_lossy().ends_with("-future"))
}

fn two_directories(above: &Path) -> ([PathBuf; 2], String) {
    let paths = ["first", "second"].map(|name| above.join(name));
    let setting = format!("log.dirs={},{}", paths[0].display(), paths[1].display());
    (paths, setting)
}

#[test]
fn a_throttled_move_shows_its_lag_and_can_be_cancelled_and_completed() {
    let above = directory();
    let (directories, setting) = two_directories(above.path());
    let mut broker = TestBroker::start(&[&setting]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    let producer = new_producer(&mut wire);
    let records = |sequence: i32| sequenced(producer, sequence, &["x".repeat(10_000)]);
    for sequence in 0..5 {
        produce(&mut wire, &topic, 0, &records(sequence));
    }
    set(&mut wire, THIS_BROKER, RATE, "1");
    let (source, _) = places(&mut wire, "t").remove(0);
    let target = other_directory(&mut wire, "t", &directories);
    for is_cancelled in [true, false] {
        for _ in 0..2 {
            assert_eq!(request_move(&mut wire, ("t", 0), &target), 0);
        }
        let shown = places(&mut wire, "t");
        assert_eq!(
            (shown.len(), &shown[0].0, &shown[1].0),
            (2, &source, &target)
        );
        assert!(shown[1].1 >= Some(4) && has_copy(&target), "{shown:?}");
        if is_cancelled {
            assert_eq!(request_move(&mut wire, ("t", 0), &source), 0);
            assert_eq!(places(&mut wire, "t"), [(source.clone(), None)]);
            assert!(!has_copy(&target));
        }
    }
    assert_eq!(produce(&mut wire, &topic, 0, &records(5)), 5);
    set(&mut wire, THIS_BROKER, RATE, "1000000000");
    wait_until_in(&mut wire, "t", &target);
    assert!(!source.join("t-0").exists());
    assert_eq!(produce(&mut wire, &topic, 0, &records(1)), 1, "a retry");
    assert_eq!(produce(&mut wire, &topic, 0, &records(6)), 6);
    broker.restart(&[&setting]);
    let mut wire = broker.connect();
    assert_eq!(places(&mut wire, "t"), [(target.clone(), None)]);
    assert_eq!(values(&mut wire, &topic, 0).len(), 7);
    broker.stop();
    let verified = log("verify", &["--deep"], &target.join("t-0"));
    assert_eq!(verified.code, Some(0), "{}", verified.stdout);
}

#[test]
fn bad_requests_are_rejected_and_a_deletion_or_a_restart_removes_the_copy() {
    let above = directory();
    let (directories, setting) = two_directories(above.path());
    let mut broker = TestBroker::start(&[&setting]);
    let mut wire = broker.connect();
    set(&mut wire, THIS_BROKER, RATE, "1");
    for name in ["deleted", "kept"] {
        let topic = create(&mut wire, name, 1, &[]);
        for _ in 0..3 {
            produce(&mut wire, &topic, 0, &batch(&["x".repeat(10_000)]));
        }
        let target = other_directory(&mut wire, name, &directories);
        let unknown = code(ErrorCode::UnknownTopicOrPartition);
        assert_eq!(request_move(&mut wire, (name, 1), &target), unknown);
        assert_eq!(request_move(&mut wire, ("other", 0), &target), unknown);
        assert_eq!(request_move(&mut wire, (name, 0), above.path()), 57);
        assert_eq!(request_move(&mut wire, (name, 0), &target), 0);
        if name == "deleted" {
            assert_eq!(delete(&mut wire, 6, &topic), 0);
        } else {
            broker.restart(&[&setting]);
            wire = broker.connect();
            assert_eq!(values(&mut wire, &topic, 0).len(), 3);
        }
        eventually("the copy is removed", || (!has_copy(&target)).then_some(()));
    }
}

#[test]
fn a_kill_during_a_move_or_after_it_loses_no_record() {
    let above = directory();
    let (directories, setting) = two_directories(above.path());
    let mut broker = BrokerProcess::start(above.path(), &[&setting]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    let target = other_directory(&mut wire, "t", &directories);
    let mut expected = vec!["x".repeat(10_000); 3];
    for value in &expected {
        produce(&mut wire, &topic, 0, &batch(&[value]));
    }
    for (rate, completes) in [("1", false), ("1000000000", true)] {
        set(&mut wire, THIS_BROKER, RATE, rate);
        assert_eq!(request_move(&mut wire, ("t", 0), &target), 0);
        if completes {
            wait_until_in(&mut wire, "t", &target);
        }
        produce(&mut wire, &topic, 0, &batch(&[rate]));
        expected.push(rate.to_owned());
        broker.kill();
        broker = BrokerProcess::start(above.path(), &[&setting]);
        wire = broker.connect();
        assert!(values(&mut wire, &topic, 0) == expected, "{rate}");
        assert_eq!(target.join("t-0").exists(), completes);
    }
}

#[test]
fn committed_offsets_survive_the_move_of_their_coordinator() {
    const OFFSETS: &str = "__consumer_offsets";
    let above = directory();
    let (directories, setting) = two_directories(above.path());
    let broker = TestBroker::start(&[&setting, "offsets.topic.num.partitions=1"]);
    let mut wire = broker.connect();
    create(&mut wire, "t", 1, &[]);
    let find = kafka_protocol::messages::FindCoordinatorRequest::default().with_key(text("g"));
    eventually("the offset is committed", || {
        wire.call(3, &find);
        (commit(&mut wire, "g", 42) == 0).then_some(())
    });
    let target = other_directory(&mut wire, OFFSETS, &directories);
    assert_eq!(request_move(&mut wire, (OFFSETS, 0), &target), 0);
    wait_until_in(&mut wire, OFFSETS, &target);
    eventually("the group is loaded", || {
        committed(&mut wire, "g").filter(|&it| it == 42)
    });
}

#[test]
fn leaders_and_followers_move_and_stay_in_sync() {
    let ids = [1, 2, 3];
    let mut cluster = TestCluster::new(&ids.map(|id| (id, Roles::Combined)), &[]);
    let above = directory();
    let directories = ids.map(|id| {
        let (directories, setting) = two_directories(&above.path().join(id.to_string()));
        cluster.configure(id, &setting);
        directories
    });
    cluster.format_and_start(&ids);
    let topic = cluster.create_topic("t", &[&ids], &[("min.insync.replicas", "3")]);
    cluster.wait_for_isr(&topic, 0, &ids);
    let mut written = Vec::new();
    for (id, directories) in ids.into_iter().zip(&directories) {
        written.push(id.to_string());
        cluster.produce(&topic, 0, &batch(&[id.to_string()]));
        let mut wire = cluster.connect(id);
        let target = other_directory(&mut wire, "t", directories);
        assert_eq!(request_move(&mut wire, ("t", 0), &target), 0);
        wait_until_in(&mut wire, "t", &target);
        assert_eq!(values(&mut cluster.leader(&topic, 0), &topic, 0), written);
    }
    assert_eq!(cluster.produce(&topic, 0, &batch(&["last"])), 3);
    let before = places(&mut cluster.connect(1), "t");
    cluster.kill(1);
    cluster.start_nodes(&[1]);
    cluster.wait_for_isr(&topic, 0, &ids);
    assert_eq!(places(&mut cluster.connect(1), "t"), before);
    assert_eq!(values(&mut cluster.leader(&topic, 0), &topic, 0).len(), 4);
}
