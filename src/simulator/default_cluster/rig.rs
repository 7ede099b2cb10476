//! Starts the nodes, and sends them requests.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::Request;
use ringlog_broker::server::{BrokerPlan, run_shard};
use ringlog_broker::shard::{RandomMoves, Shard};
use ringlog_config::BrokerConfig;
use ringlog_io::sim::{MachineId, PortFault, ProcessId, SimOptions, Simulation};
use ringlog_io::{Reactor, StopSignal};
use ringlog_protocol::batch::{BatchBuilder, BatchOptions};
use ringlog_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic,
};
use ringlog_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use ringlog_protocol::messages::metadata_request::MetadataRequestTopic;
use ringlog_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ringlog_protocol::messages::*;
use ringlog_protocol::types::{NodeId, Release};

use crate::wire::{Wire, text, topic_name};

pub(super) const PRODUCE_VERSION: i16 = 9;
pub(super) const SECOND: Duration = Duration::from_secs(1);
/// For scripts whose paused or unreachable follower must stay in its ISRs.
pub(super) const NO_DEGRADATION: &str = "cluster.degradation.enable=false";
const METRICS_PORT: u16 = 9404;

/// Nodes with IDs from 1, or a single node. Each has two shards unless `shards` is set.
pub(super) struct Rig {
    pub(super) sim: Simulation,
    /// Suspended at first.
    pub(super) moves: RandomMoves,
    pub(super) nodes: Vec<Node>,
    /// The first nodes are combined ones, and any others only brokers.
    voter_count: usize,
    adjust: Box<dyn Fn(BrokerPlan, NodeId) -> BrokerPlan>,
}

pub(super) struct Node {
    pub(super) machine: MachineId,
    pub(super) process: ProcessId,
    pub(super) stop: StopSignal,
    is_ready: Arc<AtomicBool>,
}

impl Node {
    fn start(rig: &Rig, machine: MachineId, config: BrokerConfig) -> Node {
        let (is_ready, stop) = (Arc::new(AtomicBool::new(false)), StopSignal::new());
        let reported = Arc::clone(&is_ready);
        let report = Arc::new(move |result: Result<_, _>| {
            reported.store(result.is_ok(), Ordering::Relaxed);
        });
        let (id, shard_count) = (config.node_id, config.shards.unwrap_or(2));
        let plan = BrokerPlan::new(config, shard_count, stop.clone(), report)
            .with_random_moves(Some(rig.moves.clone()));
        let plan = (rig.adjust)(plan, id);
        let process = rig.sim.start(machine, shard_count, |reactor| {
            let plan = plan.clone();
            async move { run_shard(reactor, plan).await.unwrap() }
        });
        Node {
            machine,
            process,
            stop,
            is_ready,
        }
    }
}

fn config(machines: &[MachineId], voter_count: usize, id: NodeId, more: &[&str]) -> BrokerConfig {
    let ip = machines[id as usize - 1].address();
    let mut listeners = format!("listeners=PLAINTEXT://{ip}:9092");
    let mut settings = vec![
        format!("node.id={id}"),
        format!("metrics.listener={ip}:{METRICS_PORT}"),
        "log.dirs=/data".to_owned(),
        "log.retention.ms=-1".to_owned(),
        "shard.journal.bytes=262144".to_owned(),
    ];
    if machines.len() > 1 {
        let mut roles = "process.roles=broker".to_owned();
        if id as usize <= voter_count {
            listeners += &format!(",CONTROLLER://{ip}:9093");
            roles += ",controller";
        }
        let voters = (1..).zip(&machines[..voter_count]);
        let voters = Vec::from_iter(voters.map(|(id, it)| format!("{id}@{}:9093", it.address())));
        settings.extend([
            format!("controller.quorum.voters={}", voters.join(",")),
            roles,
            "controller.listener.names=CONTROLLER".to_owned(),
            "cluster.id=c".to_owned(),
            "min.insync.replicas=2".to_owned(),
        ]);
    }
    settings.push(listeners);
    settings.extend(more.iter().map(|it| it.to_string()));
    BrokerConfig::load(None, &settings).unwrap()
}

impl Rig {
    pub(super) fn start(seed: u64, node_count: usize, settings: &[&str]) -> Rig {
        let sim = Simulation::new(SimOptions::with_seed(seed));
        Rig::start_in(sim, node_count, settings, |plan, _| plan)
    }

    /// Like [`Rig::start`], but `adjust` changes the plan of each process.
    pub(super) fn start_in(
        sim: Simulation,
        node_count: usize,
        settings: &[&str],
        adjust: impl Fn(BrokerPlan, NodeId) -> BrokerPlan + 'static,
    ) -> Rig {
        Rig::start_with_voters(sim, node_count, node_count, settings, adjust)
    }

    /// Like [`Rig::start_in`], but only the first `voter_count` nodes are controllers.
    pub(super) fn start_with_voters(
        sim: Simulation,
        node_count: usize,
        voter_count: usize,
        settings: &[&str],
        adjust: impl Fn(BrokerPlan, NodeId) -> BrokerPlan + 'static,
    ) -> Rig {
        let release = Release::CURRENT;
        Rig::format_and_start(sim, node_count, voter_count, release, settings, adjust)
    }

    /// Like [`Rig::start`], but with the feature levels of an earlier release.
    pub(super) fn start_at(release: Release, node_count: usize, settings: &[&str]) -> Rig {
        let sim = Simulation::new(SimOptions::with_seed(0));
        Rig::format_and_start(sim, node_count, node_count, release, settings, |it, _| it)
    }

    fn format_and_start(
        sim: Simulation,
        node_count: usize,
        voter_count: usize,
        release: Release,
        settings: &[&str],
        adjust: impl Fn(BrokerPlan, NodeId) -> BrokerPlan + 'static,
    ) -> Rig {
        let machines = Vec::from_iter((0..node_count).map(|_| sim.add_machine()));
        let mut rig = Rig {
            sim,
            moves: RandomMoves::default(),
            nodes: Vec::new(),
            voter_count,
            adjust: Box::new(adjust),
        };
        rig.moves.set_suspended(true);
        for (id, &machine) in (1..).zip(&machines) {
            let formatted = config(&machines, voter_count, id, settings);
            rig.sim.run(machine, |reactor| async move {
                let outcome = Shard::format_as(&reactor, &formatted, None, &[], release);
                outcome.await.unwrap();
            });
            let node = Node::start(&rig, machine, config(&machines, voter_count, id, settings));
            rig.nodes.push(node);
        }
        rig.wait_until_serving();
        rig
    }

    /// Starts the nodes that are not running.
    pub(super) fn restart(&mut self, settings: &[&str]) {
        let machines = Vec::from_iter(self.nodes.iter().map(|it| it.machine));
        for (id, &machine) in (1..).zip(&machines) {
            if !self.sim.is_running(self.node(id).process) {
                let node = Node::start(
                    self,
                    machine,
                    config(&machines, self.voter_count, id, settings),
                );
                self.nodes[id as usize - 1] = node;
            }
        }
        self.wait_until_serving();
    }

    /// Starts a single node that is a cluster of its own, and is not among the `nodes`.
    pub(super) fn start_other_cluster(&self, settings: &[&str]) -> Node {
        let machine = self.sim.add_machine();
        let formatted = config(&[machine], 1, 1, settings);
        self.sim.run(machine, |reactor| async move {
            Shard::format(&reactor, &formatted).await.unwrap();
        });
        let node = Node::start(self, machine, config(&[machine], 1, 1, settings));
        self.sim
            .run_until(|_| node.is_ready.load(Ordering::Relaxed));
        node
    }

    fn wait_until_serving(&self) {
        for node in &self.nodes {
            self.sim
                .run_until(|_| node.is_ready.load(Ordering::Relaxed));
        }
        self.sim.run_for(2 * SECOND);
    }

    pub(super) fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id as usize - 1]
    }

    pub(super) fn address(&self, id: NodeId) -> SocketAddr {
        SocketAddr::new(self.node(id).machine.address(), 9092)
    }

    /// Sets or ends a fault of the other nodes' connections to these brokers.
    pub(super) fn set_port_fault(&self, ids: &[NodeId], fault: Option<PortFault>) {
        for from in &self.nodes {
            for &id in ids {
                self.sim
                    .set_port_fault(from.machine, self.address(id), fault);
            }
        }
    }

    pub(super) fn call<R: Request + 'static>(
        &self,
        id: NodeId,
        version: i16,
        request: R,
    ) -> R::Response {
        let address = self.address(id);
        self.sim.run(MachineId::FIRST, |reactor| async move {
            let mut wire = connect(&reactor, address).await;
            wire.call(version, &request).await.unwrap().unwrap()
        })
    }

    /// Sends a request, and does not wait for the response.
    pub(super) fn send<R: Request + Clone + 'static>(&self, id: NodeId, version: i16, request: R) {
        let address = self.address(id);
        self.sim.start(MachineId::FIRST, 1, |reactor| {
            let request = request.clone();
            async move {
                drop(
                    connect(&reactor, address)
                        .await
                        .call(version, &request)
                        .await,
                )
            }
        });
    }

    pub(super) fn create(&self, name: &str, partition_count: i32, replicas: &[NodeId]) {
        let response = self.call(replicas[0], 7, creation(name, partition_count, replicas));
        assert_eq!(response.topics[0].error_code, 0, "{response:?}");
    }

    /// Sets a key for all brokers.
    pub(super) fn configure(&self, key: &str, value: &str) {
        let config = AlterableConfig::default()
            .with_name(text(key))
            .with_value(Some(text(value)));
        let brokers = AlterConfigsResource::default()
            .with_resource_type(4)
            .with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![brokers]);
        let response = self.call(1, 1, request);
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    }

    /// Returns the leader of a topic's first partition, as the last node knows it.
    pub(super) fn leader(&self, name: &str) -> Option<NodeId> {
        let topic = MetadataRequestTopic::default().with_name(Some(topic_name(name)));
        let request = MetadataRequest::default()
            .with_topics(Some(vec![topic]))
            .with_allow_auto_topic_creation(false);
        let response = self.call(self.nodes.len() as NodeId, 12, request);
        Some(response.topics[0].partitions.first()?.leader_id.0)
    }

    pub(super) fn active_controller(&self) -> NodeId {
        let is_active = |node: &Node| {
            let address = SocketAddr::new(node.machine.address(), METRICS_PORT);
            let page = (self.sim).run(MachineId::FIRST, |reactor| scrape(reactor, address));
            page.contains("\nringlog_active_controller 1")
        };
        self.nodes
            .iter()
            .position(is_active)
            .expect("a controller is active") as NodeId
            + 1
    }

    /// Returns the offset of a record, if it is acknowledged within a second.
    pub(super) fn produce(&self, id: NodeId, name: &str, index: i32) -> Option<i64> {
        let request = production(name, index, 100).with_timeout_ms(1_000);
        let response = self.call(id, PRODUCE_VERSION, request);
        let result = &response.responses[0].partition_responses[0];
        (result.error_code == 0).then_some(result.base_offset)
    }

    /// Returns the sum of a metric over the running nodes.
    pub(super) fn metric(&self, name: &str) -> f64 {
        self.metrics([name])[0]
    }

    /// Like [`Rig::metric`], with one scrape for all names.
    pub(super) fn metrics<const N: usize>(&self, names: [&str; N]) -> [f64; N] {
        let running = self
            .nodes
            .iter()
            .filter(|it| self.sim.is_running(it.process));
        let pages = running.map(|node| {
            let address = SocketAddr::new(node.machine.address(), METRICS_PORT);
            self.sim
                .run(MachineId::FIRST, |reactor| scrape(reactor, address))
        });
        let text = String::from_iter(pages);
        names.map(|name| {
            let name = format!("ringlog_{name}");
            let lines = text
                .lines()
                .filter(|it| it.split(['{', ' ']).next() == Some(&name));
            let values = lines.map(|it| it.rsplit(' ').next().unwrap().parse::<f64>().unwrap());
            values.reduce(|a, b| a + b).expect("the metric exists")
        })
    }

    /// Requires `is_done` to hold within a simulated time.
    #[track_caller]
    pub(super) fn within(&self, limit: Duration, is_done: impl Fn() -> bool) {
        let deadline = self.sim.now() + limit;
        while !is_done() && self.sim.now() <= deadline {
            self.sim.run_for(limit / 30);
        }
        assert!(self.sim.now() <= deadline, "not within {limit:?}");
    }
}

async fn scrape(reactor: Reactor, address: SocketAddr) -> String {
    let stream = reactor.connect(address, SECOND).await.unwrap();
    let (mut reader, mut writer, _closer) = stream.split().unwrap();
    let request = "GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    writer.send(&[Bytes::from(request)]).await.unwrap();
    let mut page = BytesMut::new();
    while reader.read(&mut page, 1 << 16).await.unwrap() > 0 {}
    String::from_utf8(page.into()).unwrap()
}

pub(super) async fn connect(reactor: &Reactor, address: SocketAddr) -> Wire {
    let mut wire = Wire::connect(reactor, address).await.unwrap();
    wire.response_time_max = 600 * SECOND;
    wire.response_size_max = 64 << 20;
    wire
}

pub(super) fn creation(
    name: &str,
    partition_count: i32,
    replicas: &[NodeId],
) -> CreateTopicsRequest {
    let assignments = (0..partition_count).map(|index| {
        CreatableReplicaAssignment::default()
            .with_partition_index(index)
            .with_broker_ids(replicas.iter().copied().map(BrokerId).collect())
    });
    let topic = CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(assignments.collect());
    CreateTopicsRequest::default().with_topics(vec![topic])
}

/// Returns a request for one record of `size` bytes, with the clients' default timeout.
pub(super) fn production(name: &str, index: i32, size: usize) -> ProduceRequest {
    let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
    builder.append(0, None, Some(&vec![7; size]), &[]);
    let data = PartitionProduceData::default()
        .with_index(index)
        .with_records(Some(builder.close()));
    let topic = TopicProduceData::default()
        .with_name(topic_name(name))
        .with_partition_data(vec![data]);
    ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(30_000)
        .with_topic_data(vec![topic])
}
