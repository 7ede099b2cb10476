//! A cluster of `ringlog` processes.
//!
//! Each cluster has its own address in 127.0.0.0/8, so no other test and no outgoing connection can
//! take the port of a node that is down. A failed test prints the end of every node's log.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::create_topics_request::CreatableReplicaAssignment;
use kafka_protocol::messages::{BrokerId, CreateTopicsRequest, MetadataRequest, MetadataResponse};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

use crate::broker::directory;
use crate::program::ringlog;
use crate::topics::{
    ACKS_ALL, LATEST, LIST_OFFSETS_VERSION, Topic, list_offset_in, new_topic, produce_in,
};
use crate::wire::Wire;

pub(crate) const CLUSTER_ID: &str = "dGVzdC1jbHVzdGVyLWlkLQ";

/// Covers a controlled shutdown and several elections on a loaded machine.
const PATIENCE: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The ports of a node are these plus its slot.
const CLIENT_PORT: u16 = 19_000;
const CONTROLLER_PORT: u16 = 19_100;
const METRICS_PORT: u16 = 19_200;

/// Bound by the test that has reserved a host.
const RESERVATION_PORT: u16 = 19_300;

/// Keeps a node small.
pub(crate) const SMALL: [&str; 6] = [
    "shards=1",
    "log.disk.bytes.per.second=125000000",
    "memory.total.bytes=67108864",
    "log.segment.bytes=1048576",
    "log.disk.reserve.bytes=8388608",
    "offsets.topic.num.partitions=3",
];

/// Waits until `look` returns a value.
pub(crate) fn wait_for<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(seen) = look() {
            return seen;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Returns a loopback address outside 127.0.0.0/16.
pub(crate) fn random_loopback_host() -> Ipv4Addr {
    Ipv4Addr::new(
        127,
        fastrand::u8(1..),
        fastrand::u8(..),
        fastrand::u8(1..255),
    )
}

/// Waits until no test of any process uses `host`, and reserves it until the result is dropped.
/// Samples need that, because their metadata has fixed addresses in 127.0.0.0/16.
pub(crate) fn reserve_host(host: Ipv4Addr) -> TcpListener {
    wait_for("the sample's address", || {
        TcpListener::bind((host, RESERVATION_PORT)).ok()
    })
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Roles {
    Combined,
    Broker,
    Controller,
}

/// A partition in a Metadata response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PartitionView {
    pub(crate) leader: i32,
    pub(crate) replicas: Vec<i32>,
    /// Sorted.
    pub(crate) isr: Vec<i32>,
}

struct Node {
    roles: Roles,
    slot: u16,
    process: Option<Child>,
    is_paused: bool,
    /// The size of the log file before the latest start.
    log_start: usize,
}

/// The nodes are killed and their files removed when it is dropped.
pub(crate) struct TestCluster {
    root: TempDir,
    host: Ipv4Addr,
    nodes: BTreeMap<i32, Node>,
    /// The lines that every node's file has.
    common: String,
}

impl TestCluster {
    /// Starts combined nodes with the IDs 1 to `count`, and waits until they are ready.
    pub(crate) fn start(count: i32, settings: &[&str]) -> TestCluster {
        let nodes: Vec<_> = (1..=count).map(|id| (id, Roles::Combined)).collect();
        let mut cluster = TestCluster::new(&nodes, settings);
        cluster.format_and_start(&Vec::from_iter(1..=count));
        cluster
    }

    /// Writes the nodes' properties files. Every controller is a voter. Nothing is formatted.
    pub(crate) fn new(nodes: &[(i32, Roles)], settings: &[&str]) -> TestCluster {
        let host = wait_for("an unused loopback address", || {
            let host = random_loopback_host();
            TcpListener::bind((host, CLIENT_PORT)).ok().map(|_| host)
        });
        TestCluster::on_host(host, nodes, settings)
    }

    /// Works like [`TestCluster::new`], on a host that the caller has reserved.
    pub(crate) fn on_host(
        host: Ipv4Addr,
        nodes: &[(i32, Roles)],
        settings: &[&str],
    ) -> TestCluster {
        let voters = (CONTROLLER_PORT..).zip(nodes);
        let voters = voters.filter(|(_, (_, roles))| *roles != Roles::Broker);
        let voters = voters.map(|(port, (id, _))| format!("{id}@{host}:{port}"));
        let voters = voters.collect::<Vec<_>>().join(",");
        // Tests share the CPUs, and a starved node would lose its leaders.
        let settings = [&SMALL[..], &["cluster.degradation.enable=false"], settings]
            .concat()
            .join("\n");
        let mut cluster = TestCluster {
            root: directory(),
            host,
            nodes: BTreeMap::new(),
            common: format!("controller.quorum.voters={voters}\n{settings}\n"),
        };
        for &(id, roles) in nodes {
            cluster.add_node(id, roles);
        }
        cluster
    }

    /// Writes the properties file of a node. It does not change the voters.
    pub(crate) fn add_node(&mut self, id: i32, roles: Roles) {
        let node = Node {
            roles,
            slot: self.nodes.len() as u16,
            process: None,
            is_paused: false,
            log_start: 0,
        };
        assert!(self.nodes.insert(id, node).is_none(), "node {id} exists");
        let client = format!("PLAINTEXT://{}", self.address(id));
        let controller = format!("CONTROLLER://{}", self.controller_address(id));
        let (roles, listeners) = match roles {
            Roles::Combined => ("broker,controller", format!("{client},{controller}")),
            Roles::Broker => ("broker", client),
            Roles::Controller => ("controller", controller),
        };
        let text = format!(
            "node.id={id}\nprocess.roles={roles}\nlisteners={listeners}\n\
             controller.listener.names=CONTROLLER\nmetrics.listener={}\nlog.dirs={}\n{}",
            self.metrics_address(id),
            self.data(id).display(),
            self.common
        );
        fs::write(self.file(id, "properties"), text).unwrap();
    }

    /// Appends a `key=value` line to a node's file. It applies from the next start.
    pub(crate) fn configure(&self, id: i32, line: &str) {
        let path = self.file(id, "properties");
        let mut file = OpenOptions::new().append(true).open(path).unwrap();
        writeln!(file, "{line}").unwrap();
    }

    fn file(&self, id: i32, extension: &str) -> PathBuf {
        self.root.path().join(format!("node-{id}.{extension}"))
    }

    /// Returns a node's log directory.
    pub(crate) fn data(&self, id: i32) -> PathBuf {
        self.file(id, "data")
    }

    pub(crate) fn address(&self, id: i32) -> SocketAddr {
        (self.host, CLIENT_PORT + self.nodes[&id].slot).into()
    }

    pub(crate) fn controller_address(&self, id: i32) -> SocketAddr {
        (self.host, CONTROLLER_PORT + self.nodes[&id].slot).into()
    }

    pub(crate) fn metrics_address(&self, id: i32) -> SocketAddr {
        (self.host, METRICS_PORT + self.nodes[&id].slot).into()
    }

    pub(crate) fn connect(&self, id: i32) -> Wire {
        Wire::connect(self.address(id))
    }

    pub(crate) fn command(&self, id: i32, subcommand: &str) -> Command {
        let mut command = ringlog();
        command.args(subcommand.split(' ')).arg("-c");
        command.arg(self.file(id, "properties"));
        command.stdin(Stdio::null());
        command
    }

    /// Runs `ringlog format` with a node's file and further arguments.
    pub(crate) fn try_format(&self, id: i32, arguments: &[&str]) -> Output {
        self.command(id, "format").args(arguments).output().unwrap()
    }

    pub(crate) fn format(&self, id: i32, cluster_id: &str) {
        let output = self.try_format(id, &["--cluster-id", cluster_id]);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{stderr}");
    }

    pub(crate) fn format_and_start(&mut self, ids: &[i32]) {
        ids.iter().for_each(|&id| self.format(id, CLUSTER_ID));
        self.start_nodes(ids);
    }

    /// Starts nodes together, because none is ready before a quorum exists, and waits for them.
    pub(crate) fn start_nodes(&mut self, ids: &[i32]) {
        ids.iter().for_each(|&id| self.spawn(id));
        ids.iter().for_each(|&id| self.wait_until_ready(id));
    }

    /// Starts a node's process without waiting for it.
    pub(crate) fn spawn(&mut self, id: i32) {
        self.spawn_as(id, "start");
    }

    /// Works like [`TestCluster::spawn`], with another subcommand that runs a node.
    pub(crate) fn spawn_as(&mut self, id: i32, subcommand: &str) {
        assert!(self.nodes[&id].process.is_none(), "node {id} is running");
        let path = self.file(id, "log");
        let log = OpenOptions::new().create(true).append(true).open(path);
        let log = log.unwrap();
        let log_start = log.metadata().unwrap().len() as usize;
        let mut command = self.command(id, subcommand);
        command.stdout(log.try_clone().unwrap()).stderr(log);
        let node = self.node(id);
        (node.process, node.log_start) = (Some(command.spawn().unwrap()), log_start);
    }

    fn node(&mut self, id: i32) -> &mut Node {
        self.nodes.get_mut(&id).expect("the node exists")
    }

    /// Returns what a node has printed since its latest start.
    pub(crate) fn log(&self, id: i32) -> String {
        let bytes = fs::read(self.file(id, "log")).unwrap_or_default();
        String::from_utf8_lossy(&bytes[self.nodes[&id].log_start..]).into_owned()
    }

    /// Waits until a running node has printed `text`.
    pub(crate) fn wait_for_log(&mut self, id: i32, text: &str) {
        wait_for(&format!("`{text}` from node {id}"), || {
            let status = self.node(id).process.as_mut()?.try_wait().unwrap();
            let is_printed = self.log(id).contains(text);
            assert!(is_printed || status.is_none(), "node {id}: {status:?}");
            is_printed.then_some(())
        });
    }

    pub(crate) fn wait_until_ready(&mut self, id: i32) {
        self.wait_for_log(id, " listens on ");
    }

    pub(crate) fn wait_for_exit(&mut self, id: i32) -> ExitStatus {
        let node = self.node(id);
        let process = node.process.as_mut().expect("the node is running");
        let status = wait_for(&format!("node {id} to end"), || process.try_wait().unwrap());
        (node.process, node.is_paused) = (None, false);
        status
    }

    pub(crate) fn pid(&self, id: i32) -> Pid {
        let process = self.nodes[&id].process.as_ref();
        Pid::from_raw(process.expect("the node is running").id().cast_signed())
    }

    pub(crate) fn signal(&self, id: i32, signal: Signal) {
        kill(self.pid(id), signal).unwrap();
    }

    pub(crate) fn kill(&mut self, id: i32) {
        self.signal(id, Signal::SIGKILL);
        self.wait_for_exit(id);
    }

    /// Stops a node with SIGTERM, and requires a clean exit.
    pub(crate) fn stop(&mut self, id: i32) {
        self.signal(id, Signal::SIGTERM);
        assert!(self.wait_for_exit(id).success(), "node {id} failed");
    }

    pub(crate) fn restart(&mut self, id: i32) {
        self.stop(id);
        self.start_nodes(&[id]);
    }

    /// Pauses a node with SIGSTOP. Its shards keep running until one thread has taken the signal,
    /// so this waits for the main thread. Waiting for all threads would also wait for the disk.
    pub(crate) fn pause(&mut self, id: i32) {
        self.signal(id, Signal::SIGSTOP);
        let path = format!("/proc/{}/status", self.pid(id));
        crate::eventually("the node is paused", || {
            let status = fs::read_to_string(&path).unwrap();
            status.contains("\nState:\tT").then_some(())
        });
        self.node(id).is_paused = true;
    }

    pub(crate) fn resume(&mut self, id: i32) {
        self.signal(id, Signal::SIGCONT);
        self.node(id).is_paused = false;
    }

    /// Removes the log directory of a stopped node.
    pub(crate) fn wipe(&self, id: i32) {
        assert!(self.nodes[&id].process.is_none(), "node {id} is running");
        fs::remove_dir_all(self.data(id)).unwrap();
    }

    /// Returns the brokers that are ready and not paused.
    fn serving(&self) -> Vec<i32> {
        let is_serving = |(id, node): &(&i32, &Node)| {
            node.roles != Roles::Controller
                && node.process.is_some()
                && !node.is_paused
                && self.log(**id).contains(" listens on ")
        };
        let serving = self.nodes.iter().filter(is_serving);
        serving.map(|(id, _)| *id).collect()
    }

    /// Returns one broker's Metadata response for all topics.
    pub(crate) fn metadata(&self, id: i32) -> MetadataResponse {
        let request = MetadataRequest::default().with_topics(None);
        self.connect(id).call(12, &request)
    }

    /// Waits until a broker lists exactly these brokers, given in ascending order.
    pub(crate) fn wait_for_brokers(&self, id: i32, expected: &[i32]) {
        wait_for(&format!("node {id} to list {expected:?}"), || {
            let brokers = self.metadata(id).brokers;
            let mut ids: Vec<i32> = brokers.iter().map(|it| it.node_id.0).collect();
            ids.sort_unstable();
            (ids == expected).then_some(())
        });
    }

    /// Creates a topic with the given replicas for each partition, and waits for its leaders.
    pub(crate) fn create_topic(
        &self,
        name: &str,
        replicas: &[&[i32]],
        configs: &[(&str, &str)],
    ) -> Topic {
        let assignments = (0..).zip(replicas).map(|(index, ids)| {
            CreatableReplicaAssignment::default()
                .with_partition_index(index)
                .with_broker_ids(ids.iter().copied().map(BrokerId).collect())
        });
        let topic = new_topic(name, -1, configs)
            .with_replication_factor(-1)
            .with_assignments(assignments.collect());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]);
        let created = &self.connect(self.serving()[0]).call(7, &request).topics[0];
        assert_eq!(created.error_code, 0, "{:?}", created.error_message);
        let topic = Topic {
            name: name.to_owned(),
            id: created.topic_id,
        };
        for index in 0..replicas.len() {
            self.wait_for_leader(&topic, index as i32);
        }
        topic
    }

    /// Returns a partition's state if all serving brokers agree on it.
    pub(crate) fn partition(&self, topic: &Topic, index: i32) -> Option<PartitionView> {
        let view = |id| {
            let topics = self.metadata(id).topics;
            let found = topics.iter().find(|it| it.topic_id == topic.id)?;
            let found = (found.partitions.iter()).find(|it| it.partition_index == index)?;
            let mut isr: Vec<i32> = found.isr_nodes.iter().map(|it| it.0).collect();
            isr.sort_unstable();
            Some(PartitionView {
                leader: found.leader_id.0,
                replicas: found.replica_nodes.iter().map(|it| it.0).collect(),
                isr,
            })
        };
        let mut views = self.serving().into_iter().map(view);
        let first = views.next()?;
        views.all(|other| other == first).then_some(first)?
    }

    /// Waits until the ISR is `expected`, given in ascending order.
    pub(crate) fn wait_for_isr(&self, topic: &Topic, index: i32, expected: &[i32]) {
        let what = format!("ISR {expected:?} of {}-{index}", topic.name);
        wait_for(&what, || {
            self.partition(topic, index).filter(|it| it.isr == expected)
        });
    }

    /// Waits until a serving broker leads the partition and responds for it. Returns that broker.
    pub(crate) fn wait_for_leader(&self, topic: &Topic, index: i32) -> i32 {
        wait_for(&format!("a leader of {}-{index}", topic.name), || {
            let leader = self.partition(topic, index)?.leader;
            let mut wire = self
                .serving()
                .contains(&leader)
                .then(|| self.connect(leader))?;
            let listed = list_offset_in(&mut wire, LIST_OFFSETS_VERSION, topic, index, LATEST);
            (listed.error_code == 0).then_some(leader)
        })
    }

    /// Connects to the partition's leader.
    pub(crate) fn leader(&self, topic: &Topic, index: i32) -> Wire {
        self.connect(self.wait_for_leader(topic, index))
    }

    /// Produces with acks=all, and retries after errors. Returns the base offset. Only an
    /// idempotent batch is safe from duplicates.
    pub(crate) fn produce(&self, topic: &Topic, index: i32, records: &Bytes) -> i64 {
        wait_for(&format!("a write to {}-{index}", topic.name), || {
            let mut wire = self.leader(topic, index);
            let response = produce_in(&mut wire, 13, ACKS_ALL, topic, index, records);
            (response.error_code == 0).then_some(response.base_offset)
        })
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        for mut process in self.nodes.values_mut().filter_map(|it| it.process.take()) {
            // It may have ended.
            let _ = process.kill();
            let _ = process.wait();
        }
        for &id in self.nodes.keys().filter(|_| std::thread::panicking()) {
            let log = self.log(id);
            let lines: Vec<&str> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(40)..].join("\n");
            eprintln!("---- node {id} ----\n{tail}");
        }
    }
}
