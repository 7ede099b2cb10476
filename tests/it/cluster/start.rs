//! Starting a cluster: roles, refused nodes, health, and growth from a single node.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, BrokerId};
use nix::sys::signal::Signal;

use crate::cluster::format::{THREE, assert_start_rejected, meta_properties};
use crate::cluster_harness::{CLUSTER_ID, Roles, TestCluster, wait_for};
use crate::commands::log_files::log;
use crate::process::BrokerProcess;
use crate::records::{batch, sequenced};
use crate::storage::formats::{contents, copy};
use crate::topics::{Topic, new_producer, read_from, topic_name, values};
use crate::wire::Wire;

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data");
const MIN_INSYNC: [(&str, &str); 1] = [("min.insync.replicas", "2")];

/// Returns the HTTP status, or `None` while nothing listens.
pub(crate) fn status(address: SocketAddr, path: &str) -> Option<u16> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(crate::DEADLINE)).unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).ok()?;
    let mut start = [0; 12];
    stream.read_exact(&mut start).ok()?;
    String::from_utf8_lossy(&start[9..]).parse().ok()
}

fn assert_readable_offline(directory: &Path) {
    for (command, options) in [("verify", &["--deep"][..]), ("dump", &[])] {
        let ran = log(command, options, directory);
        assert_eq!(ran.code, Some(0), "{command}: {}", ran.stdout);
    }
}

#[test]
fn three_nodes_replicate_through_a_kill_a_pause_and_a_replaced_disk() {
    let settings = [
        "broker.heartbeat.interval.ms=500",
        "broker.session.timeout.ms=4000",
    ];
    let mut cluster = TestCluster::start(3, &settings);
    let topic = cluster.create_topic("t", &[&[1, 2, 3]], &MIN_INSYNC);
    let record = |sequence: i32| sequenced((7, 0), sequence, &[sequence.to_string()]);
    cluster.produce(&topic, 0, &record(0));

    cluster.kill(1);
    assert_eq!(cluster.produce(&topic, 0, &record(1)), 1);
    cluster.wait_for_isr(&topic, 0, &[2, 3]);
    assert_readable_offline(&cluster.data(1));
    cluster.wipe(1);
    cluster.format_and_start(&[1]);
    cluster.wait_for_isr(&topic, 0, &[1, 2, 3]);

    cluster.pause(2);
    cluster.wait_for_isr(&topic, 0, &[1, 3]);
    cluster.resume(2);
    cluster.wait_for_isr(&topic, 0, &[1, 2, 3]);
    cluster.restart(3);
    assert_eq!(
        values(&mut cluster.leader(&topic, 0), &topic, 0),
        ["0", "1"]
    );
}

#[test]
fn brokers_and_controllers_can_be_separate_nodes() {
    let nodes = [
        (9, Roles::Controller),
        (1, Roles::Broker),
        (2, Roles::Broker),
    ];
    let mut cluster = TestCluster::new(&nodes, &[]);
    cluster.format_and_start(&[9, 1, 2]);
    cluster.wait_for_brokers(1, &[1, 2]);
    assert_eq!(status(cluster.metrics_address(9), "/readyz"), Some(200));
    assert!(TcpStream::connect(cluster.controller_address(1)).is_err());
    let topic = cluster.create_topic("t", &[&[1, 2]], &[]);
    cluster.produce(&topic, 0, &batch(&["a"]));
    cluster.restart(9);
    cluster.stop(1);
    assert_eq!(values(&mut cluster.leader(&topic, 0), &topic, 0), ["a"]);
    cluster.stop(2);
    cluster.stop(9);
    for id in [9, 1] {
        assert_readable_offline(&cluster.data(id));
    }
    let metadata = cluster.data(9).join("__cluster_metadata-0");
    assert!(
        log("dump", &[], &metadata)
            .stdout
            .contains("nodeId: 9 term: ")
    );
    let mut bytes = std::fs::read(metadata.join("quorum")).unwrap();
    bytes[40] ^= 1;
    std::fs::write(metadata.join("quorum"), bytes).unwrap();
    for path in [metadata, cluster.data(9)] {
        let ran = log("verify", &[], &path);
        assert!(
            ran.code == Some(1) && ran.stdout.contains("corrupt"),
            "{}",
            ran.stdout
        );
    }
}

#[test]
fn a_standalone_controller_founds_a_dynamic_quorum() {
    let mut cluster = TestCluster::new(&[(1, Roles::Combined), (2, Roles::Broker)], &[]);
    let address = cluster.controller_address(1);
    for id in [1, 2] {
        cluster.configure(id, "controller.quorum.voters=");
        cluster.configure(
            id,
            &format!("controller.quorum.bootstrap.servers={address}"),
        );
    }
    let formatted = cluster.try_format(1, &["--standalone", "--cluster-id", CLUSTER_ID]);
    assert!(formatted.status.success());
    cluster.start_nodes(&[1]);
    cluster.format_and_start(&[2]);
    let topic = cluster.create_topic("t", &[&[2, 1]], &[]);
    cluster.restart(1);
    cluster.wait_for_isr(&topic, 0, &[1, 2]);
}

#[test]
fn a_wrong_cluster_id_and_a_duplicate_node_id_are_rejected() {
    let mut cluster = TestCluster::new(&THREE, &[]);
    cluster.format_and_start(&[1, 2, 3]);
    cluster.stop(3);
    cluster.wipe(3);
    cluster.format(3, "another-cluster");
    assert_start_rejected(&mut cluster, 3, &["another-cluster", CLUSTER_ID]);
    cluster.add_node(4, Roles::Broker);
    cluster.format(4, "another-cluster");
    assert_start_rejected(&mut cluster, 4, &["another-cluster", CLUSTER_ID]);

    cluster.wipe(4);
    cluster.format_and_start(&[4]);
    cluster.add_node(5, Roles::Broker);
    cluster.configure(5, "node.id=4");
    cluster.format(5, CLUSTER_ID);
    cluster.spawn(5);
    assert_eq!(cluster.wait_for_exit(5).code(), Some(1));
    let log = cluster.log(5);
    assert!(
        log.lines().next_back().unwrap().contains("node.id"),
        "{log}"
    );
    cluster.wait_for_brokers(1, &[1, 2, 4]);
    let brokers = cluster.metadata(1).brokers;
    let port = i32::from(cluster.address(4).port());
    assert!(
        brokers
            .iter()
            .any(|it| (it.node_id.0, it.port) == (4, port))
    );
}

#[test]
fn a_node_without_a_quorum_says_so_and_is_healthy_but_not_ready() {
    let mut cluster = TestCluster::new(&THREE, &[]);
    cluster.format(1, CLUSTER_ID);
    let identity = meta_properties(&cluster.data(1));
    cluster.spawn(1);
    let missing = cluster.controller_address(2).to_string();
    cluster.wait_for_log(1, &missing);
    let pages = cluster.metrics_address(1);
    assert_eq!(wait_for("/healthz", || status(pages, "/healthz")), 200);
    assert_eq!(status(pages, "/readyz"), Some(503));
    let rejection = TcpStream::connect(cluster.address(1)).unwrap_err();
    assert_eq!(rejection.kind(), std::io::ErrorKind::ConnectionRefused);
    assert!(std::net::TcpListener::bind(cluster.address(1)).is_err());
    cluster.signal(1, Signal::SIGTERM);
    assert!(cluster.wait_for_exit(1).code().is_some());
    assert_eq!(meta_properties(&cluster.data(1)), identity);

    cluster.spawn(1);
    cluster.format_and_start(&[2, 3]);
    cluster.wait_until_ready(1);
    assert_eq!(status(pages, "/readyz"), Some(200));
}

#[test]
fn a_second_single_node_is_not_converted() {
    let mut cluster = TestCluster::new(&THREE, &[]);
    cluster.format_and_start(&[1, 2, 3]);
    cluster.kill(1);
    cluster.wipe(1);
    copy(&Path::new(DATA).join("format-1-clean"), &cluster.data(1));
    assert_start_rejected(&mut cluster, 1, &[CLUSTER_ID]);
}

/// A partition and the offsets and values of its records.
type Partition = (Topic, i32, Vec<(i64, String)>);

fn read(wire: &mut Wire, topic: &Topic, index: i32) -> Vec<(i64, String)> {
    let records = read_from(wire, topic, index, 0).into_iter();
    records.map(|it| (it.offset, it.value)).collect()
}

/// Reads a sample's partitions from a single node.
fn partitions_of(sample: &Path) -> Vec<Partition> {
    let directory = crate::storage::formats::copy_of(sample);
    let broker = BrokerProcess::start(directory.path(), &["log.cleaner.enable=false"]);
    let mut wire = broker.connect();
    let request = kafka_protocol::messages::MetadataRequest::default().with_topics(None);
    let mut partitions = Vec::new();
    for found in wire.call(12, &request).topics {
        let topic = Topic {
            name: found.name.unwrap().to_string(),
            id: found.topic_id,
        };
        for index in 0..found.partitions.len() as i32 {
            partitions.push((topic.clone(), index, read(&mut wire, &topic, index)));
        }
    }
    assert!(!partitions.is_empty() && partitions.iter().all(|it| !it.2.is_empty()));
    partitions
}

fn reassign(wire: &mut Wire, topic: &Topic, index: i32, replicas: [i32; 3]) {
    let partition = ReassignablePartition::default()
        .with_partition_index(index)
        .with_replicas(Some(replicas.map(BrokerId).to_vec()));
    let topic = ReassignableTopic::default()
        .with_name(topic_name(&topic.name))
        .with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
    let response = wire.call(0, &request);
    assert_eq!(response.error_code, 0, "{response:?}");
    assert_eq!(
        response.responses[0].partitions[0].error_code, 0,
        "{response:?}"
    );
}

fn grow(sample: &str) {
    let sample = Path::new(DATA).join(sample);
    let partitions = partitions_of(&sample);
    let mut cluster = TestCluster::new(&THREE, &["log.cleaner.enable=false"]);
    copy(&sample, &cluster.data(1));
    cluster.start_nodes(&[1]);
    assert!(meta_properties(&cluster.data(1)).contains("ringlog.format.data=3\n"));
    let cluster_id = cluster.metadata(1).cluster_id.unwrap().to_string();
    assert!(meta_properties(&sample).contains(&cluster_id));
    [2, 3]
        .iter()
        .for_each(|&id| cluster.format(id, &cluster_id));
    cluster.start_nodes(&[2, 3]);
    for (topic, index, _) in &partitions {
        reassign(&mut cluster.connect(2), topic, *index, [1, 2, 3]);
    }
    for (topic, index, _) in &partitions {
        cluster.wait_for_isr(topic, *index, &[1, 2, 3]);
    }
    wait_for("three voters", || {
        let described = cluster.connect(1).call(0, &describe_quorum());
        let voters = &described.topics.first()?.partitions[0].current_voters;
        (voters.len() == 3).then_some(())
    });
    cluster.kill(1);
    for (topic, index, records) in &partitions {
        assert_eq!(
            read(&mut cluster.leader(topic, *index), topic, *index),
            *records
        );
    }
    assert_readable_offline(&cluster.data(1));
}

fn describe_quorum() -> kafka_protocol::messages::DescribeQuorumRequest {
    use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
    let topic = TopicData::default()
        .with_topic_name(topic_name("__cluster_metadata"))
        .with_partitions(vec![PartitionData::default()]);
    kafka_protocol::messages::DescribeQuorumRequest::default().with_topics(vec![topic])
}

#[test]
fn a_format_1_node_grows_to_three_replicas() {
    grow("format-1-clean");
    grow("format-1-killed");
}

#[test]
fn a_format_2_node_grows_to_three_replicas() {
    grow("format-2-killed");
}

#[test]
fn a_killed_node_whose_records_are_in_its_journals_grows_to_three_replicas() {
    grow("format-4");
}

/// Ends with node 3 killed and one record behind, node 1 stopped cleanly, and node 2 killed.
fn fill_format_3(to: &Path) {
    let mut cluster = TestCluster::start(3, &[]);
    let configs = [MIN_INSYNC[0], ("retention.ms", "-1")];
    let topic = cluster.create_topic("replicated", &[&[1, 2, 3], &[3, 2, 1]], &configs);
    new_producer(&mut cluster.connect(1));
    for (sequence, value) in (0..).zip(["first", "second"]) {
        if sequence == 1 {
            cluster.kill(3);
        }
        for index in 0..2 {
            cluster.produce(&topic, index, &sequenced((7, 0), sequence, &[value]));
        }
    }
    cluster.stop(1);
    cluster.kill(2);
    for id in 1..=3 {
        // The reserve has no content, but it would take disk space.
        let _ = std::fs::remove_file(cluster.data(id).join(".ringlog-reserve"));
        copy(&cluster.data(id), &to.join(format!("node-{id}")));
    }
}

fn check_format_3(sample: &Path) {
    let mut cluster = TestCluster::new(&THREE, &[]);
    for id in 1..=3 {
        copy(&sample.join(format!("node-{id}")), &cluster.data(id));
        let before = contents(&cluster.data(id));
        assert_readable_offline(&cluster.data(id));
        assert!(contents(&cluster.data(id)) == before);
    }
    cluster.start_nodes(&[1, 2, 3]);
    let topic = crate::storage::formats::topic(&mut cluster.connect(1), "replicated", 2);
    for index in 0..2 {
        cluster.wait_for_isr(&topic, index, &[1, 2, 3]);
        let stored = values(&mut cluster.leader(&topic, index), &topic, index);
        assert_eq!(stored, ["first", "second"]);
    }
    assert!(new_producer(&mut cluster.connect(2)).0 > 0);
}

#[test]
fn the_format_3_sample_opens() {
    check_format_3(&Path::new(DATA).join("format-3"));
}

/// `RINGLOG_SAMPLE` names a directory that keeps the new sample.
#[test]
fn format_3_of_this_release_opens() {
    let temporary = crate::broker::directory();
    let to = std::env::var_os("RINGLOG_SAMPLE").map(PathBuf::from);
    let to = to.unwrap_or_else(|| temporary.path().to_owned());
    fill_format_3(&to);
    check_format_3(&to);
}
