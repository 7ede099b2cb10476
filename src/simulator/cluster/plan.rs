//! What a seed selects before it starts: nodes, settings, topics and faults.

use std::cell::Cell;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use ringlog_config::BrokerConfig;
use ringlog_io::sim::{FaultPlan, MachineId, Random, Simulation};
use ringlog_protocol::types::NodeId;
use ringlog_state::metadata::{
    GROUP_METADATA_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC,
};

use super::event::Event;
use crate::tiering::{LocalRetention, draw_broker_settings, is_tiered_seed};
use crate::transactions::{Policy, TransactionPlan};

pub(super) const LOG_DIRECTORY: &str = "/data/ringlog";
pub(super) const SECOND_DIRECTORY: &str = "/second/ringlog";
const CLUSTER_ID: &str = "c2ltdWxhdGVkLWNsdXN0ZQ";
const BROKER_PORT: u16 = 9092;
const CONTROLLER_PORT: u16 = 9093;

pub(super) const GROUP_SESSION_MS: u64 = 2_000;

/// The lowest `retention.ms` of a topic.
const RETENTION_MS_MIN: u64 = 300;

/// The shortest interval of the tiering task.
const TIERING_INTERVAL_MS_MIN: u64 = 30;

const GROUP_SETTINGS: [(&str, u64); 6] = [
    ("initial.rebalance.delay.ms", 50),
    ("min.session.timeout.ms", GROUP_SESSION_MS),
    ("consumer.min.session.timeout.ms", GROUP_SESSION_MS),
    ("consumer.session.timeout.ms", GROUP_SESSION_MS),
    ("consumer.min.heartbeat.interval.ms", 500),
    ("consumer.heartbeat.interval.ms", 500),
];

/// Each seed enables about half of these.
const FAULTS: [Event; 26] = [
    Event::Kill,
    Event::KillAll,
    Event::Stop,
    Event::RollingRestart,
    Event::InterruptedStart,
    Event::Pause,
    Event::LongPause,
    Event::Partition,
    Event::OneWayPartition,
    Event::BridgingPartition,
    Event::ConnectionReset,
    Event::SlowDisk,
    Event::PowerLoss,
    Event::PowerLossAll,
    Event::DiskReplaced,
    Event::ReplicaRemoved,
    Event::ReplicaCorrupted,
    Event::ClockStep,
    Event::SnapshotRestored,
    Event::HungDisk,
    Event::Isolation,
    Event::OneWayIsolation,
    Event::Outage,
    Event::FailedDisk,
    Event::DiskErrors,
    Event::MajorityReturns,
];

/// Each seed enables about a third of these.
const PORT_FAULTS: [Event; 3] = [
    Event::BlockedPort,
    Event::NoNewConnections,
    Event::SlowLinks,
];

/// Each seed with a balancer enables about half of these.
const MOVE_FAULTS: [Event; 6] = [
    Event::MoveDiskFilled,
    Event::MoveDiskFailed,
    Event::MovePortBlocked,
    Event::MoveInterrupted,
    Event::MoveRestored,
    Event::DiskFailedAtStartup,
];

/// The faults that destroy no flushed data, end by themselves, and suit a single node too.
pub(super) const TRANSIENT_FAULTS: [Event; 10] = [
    Event::Kill,
    Event::KillAll,
    Event::Stop,
    Event::InterruptedStart,
    Event::Pause,
    Event::LongPause,
    Event::ConnectionReset,
    Event::SlowDisk,
    Event::PowerLoss,
    Event::PowerLossAll,
];

#[derive(Clone, Copy, Debug)]
pub(super) struct NodePlan {
    pub(super) id: NodeId,
    pub(super) machine: MachineId,
    pub(super) is_broker: bool,
    pub(super) is_controller: bool,
}

/// How records leave a topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Cleanup {
    Never,
    DeleteRecords,
    Retention,
    Compaction,
    /// The topic is deleted and created again.
    DeleteTopic,
}

#[derive(Clone, Debug)]
pub(super) struct TopicPlan {
    pub(super) name: &'static str,
    pub(super) cleanup: Cleanup,
    pub(super) partition_count: i32,
    pub(super) replication_factor: usize,
    pub(super) min_isr: usize,
    pub(super) is_power_safe: bool,
    pub(super) allows_unclean_election: bool,
    /// Set if the topic is tiered.
    pub(super) local_retention: Option<LocalRetention>,
}

impl TopicPlan {
    pub(super) fn configs(&self, random: &mut Random) -> Vec<(&'static str, String)> {
        let unclean = self.allows_unclean_election.to_string();
        let mut configs = vec![
            ("flush.before.ack", self.is_power_safe.to_string()),
            ("min.insync.replicas", self.min_isr.to_string()),
            ("unclean.leader.election.enable", unclean),
        ];
        configs.extend(
            self.local_retention
                .iter()
                .flat_map(|it| it.topic_configs()),
        );
        match self.cleanup {
            Cleanup::Retention if random.coin() => {
                let ms = random.between(RETENTION_MS_MIN, 3_000);
                configs.push(("retention.ms", ms.to_string()));
            }
            Cleanup::Retention => {
                configs.push(("retention.bytes", random.between(1, 20_000).to_string()));
            }
            Cleanup::Compaction => {
                let ratio = format!("0.{}", random.below(5));
                configs.push(("cleanup.policy", "compact".to_owned()));
                configs.push(("min.cleanable.dirty.ratio", ratio));
            }
            _ => {}
        }
        configs
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum GroupProtocol {
    Classic,
    Consumer,
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) cluster_id: Cell<&'static str>,
    /// Node IDs start at 1 and follow this order.
    pub(super) nodes: Vec<NodePlan>,
    /// Node 1 first runs alone, and is then converted.
    pub(super) starts_as_single_node: bool,
    /// Those of every node, each on its own device.
    pub(super) directories: &'static [&'static str],
    /// The protocol of the group with members, if there is one.
    pub(super) group_protocol: Option<GroupProtocol>,
    /// The first is never deleted. The last is `__consumer_offsets`.
    topics: Vec<TopicPlan>,
    pub(super) transactions: Option<TransactionPlan>,
    /// The topics that only the transactional clients use, including internal ones.
    transactional_topics: Vec<TopicPlan>,
    pub(super) has_tiering: bool,
    pub(super) has_balancer: bool,
    /// The nodes are assigned round-robin to this many racks. With 0 they have none.
    pub(super) rack_count: NodeId,
    /// Whether the administrator may reassign partitions, also to a broker that is down.
    pub(super) may_reassign: bool,
    /// No setting gives the topics with three replicas and min ISR 2 those values.
    pub(super) has_unset_defaults: bool,
    pub(super) faults: Vec<Event>,
    pub(super) background_faults: FaultPlan,
    pub(super) session_timeout: Duration,
    segment_size: u64,
    /// This node, if it exists, replicates only with Fetch, like one of an older release.
    fetching_node: NodeId,
    /// The node whose streams are not adaptive, like those of 0.5.0, if there is such a node.
    fixed_stream_node: NodeId,
    pub(super) settings: Vec<String>,
}

impl Plan {
    /// Also adds the nodes' machines to the simulation.
    pub(super) fn draw(sim: &Simulation, has_transactions: bool, has_balancer: bool) -> Plan {
        let random = &mut sim.random("cluster plan");
        let starts_as_single_node = random.below(6) == 0 && !has_balancer;
        let roles = match random.below(10) {
            _ if starts_as_single_node => "***",
            0..=4 | 8 if has_balancer => "***b",
            0..=4 => "***",
            5 => "*****",
            6 | 7 => "***bb",
            8 => "cc*bb",
            _ => "cbbbb",
        };
        // `*` is a combined node, `b` a broker and `c` a controller.
        let nodes = (1..).zip(roles.chars()).map(|(id, role)| NodePlan {
            id,
            machine: match id {
                1 => MachineId::FIRST,
                _ => sim.add_machine(),
            },
            is_broker: role != 'c',
            is_controller: role != 'b',
        });
        let faults = draw_faults(sim, random);
        // A short session would fence a slow node before it is degraded.
        let session_factor = 1 + 2 * u32::from(faults.contains(&Event::SlowNode));
        let mut plan = Plan {
            cluster_id: Cell::new(CLUSTER_ID),
            nodes: nodes.collect(),
            starts_as_single_node,
            directories: &[LOG_DIRECTORY, SECOND_DIRECTORY]
                [..1 + usize::from(random.below(3) == 0)],
            group_protocol: [GroupProtocol::Classic, GroupProtocol::Consumer]
                .get(random.below(4) as usize)
                .copied(),
            topics: draw_topics(random),
            transactions: None,
            transactional_topics: Vec::new(),
            has_tiering: is_tiered_seed(sim.seed()),
            has_balancer,
            rack_count: 0,
            may_reassign: true,
            has_unset_defaults: false,
            faults,
            background_faults: draw_background_faults(random),
            session_timeout: Duration::from_millis(random.between(600, 1_500)) * session_factor,
            segment_size: random.between(8 << 10, 24 << 10),
            fetching_node: 0,
            fixed_stream_node: 0,
            settings: Vec::new(),
        };
        for node in &plan.nodes {
            sim.mount(node.machine, Path::new("/second"));
        }
        plan.complete(sim, random, has_transactions);
        // With fewer combined voters, the factor depends on which brokers have registered.
        if roles.starts_with("***") && !starts_as_single_node && sim.random("defaults").coin() {
            plan.has_unset_defaults = true;
            let is_set = |it: &String| it.starts_with("min.insync.replicas=");
            plan.settings.retain(|it| !is_set(it));
        }
        plan
    }

    /// Plans a single node or a cluster that must lose nothing, on new machines. The last of
    /// `topics` is `__consumer_offsets`.
    pub(super) fn power_safe(
        sim: &Simulation,
        random: &mut Random,
        node_count: NodeId,
        topics: &[(&'static str, Cleanup)],
        has_tiering: bool,
    ) -> Plan {
        let nodes = (1..=node_count).map(|id| NodePlan {
            id,
            machine: sim.add_machine(),
            is_broker: true,
            is_controller: true,
        });
        let topics = topics.iter().map(|&(name, cleanup)| TopicPlan {
            name,
            cleanup,
            partition_count: 1,
            replication_factor: node_count as usize,
            min_isr: node_count.min(2) as usize,
            is_power_safe: true,
            allows_unclean_election: false,
            local_retention: None,
        });
        let mut plan = Plan {
            cluster_id: Cell::new(CLUSTER_ID),
            nodes: nodes.collect(),
            starts_as_single_node: node_count == 1,
            directories: &[LOG_DIRECTORY],
            group_protocol: None,
            topics: topics.collect(),
            transactions: None,
            transactional_topics: Vec::new(),
            has_tiering,
            has_balancer: false,
            rack_count: 0,
            may_reassign: true,
            has_unset_defaults: false,
            faults: Vec::new(),
            background_faults: draw_background_faults(random),
            session_timeout: Duration::from_millis(random.between(1_000, 1_500)),
            segment_size: random.between(8 << 10, 24 << 10),
            fetching_node: 0,
            fixed_stream_node: 0,
            settings: Vec::new(),
        };
        plan.complete(sim, random, false);
        plan.settings
            .push(format!("default.replication.factor={node_count}"));
        plan.settings
            .push("transaction.state.log.num.partitions=1".to_owned());
        plan.faults = TRANSIENT_FAULTS.to_vec();
        if node_count == 1 {
            plan.settings.extend(OPEN_AUTHORIZER.map(str::to_owned));
        } else {
            plan.faults.extend([
                Event::Partition,
                Event::OneWayPartition,
                Event::BridgingPartition,
            ]);
        }
        plan
    }

    /// Leaves a script what it needs in any seed: combined nodes 1 to 3, further brokers up to
    /// `node_count`, and one power-safe partition with three replicas that stays where it is.
    #[cfg(test)]
    pub(super) fn simplify(&mut self, node_count: usize) {
        assert!(self.nodes.len() >= node_count && !self.has_tiering);
        self.nodes.truncate(node_count);
        for node in &mut self.nodes {
            (node.is_broker, node.is_controller) = (true, node.id <= 3);
        }
        self.topics.drain(1..self.topics.len() - 1);
        self.topics[0] = TopicPlan {
            partition_count: 1,
            replication_factor: 3,
            min_isr: 2,
            is_power_safe: true,
            allows_unclean_election: false,
            ..self.topics[0]
        };
        self.starts_as_single_node = false;
        self.group_protocol = None;
        self.may_reassign = false;
        self.fetching_node = 0;
    }

    /// Adds transactions and tiering, and draws the settings.
    fn complete(&mut self, sim: &Simulation, random: &mut Random, has_transactions: bool) {
        let tiering = &mut sim.random("tiering");
        if has_transactions {
            let mut transactions = TransactionPlan::draw(random, sim.seed(), true);
            if self.has_tiering {
                transactions.add_tiering(tiering);
            }
            self.add_transactions(transactions);
        }
        self.settings = self.draw_settings(random);
        let settings = self.transactions.iter().flat_map(|it| it.broker_settings());
        self.settings.extend(settings);
        let journal = crate::scenario::draw_journal_settings(&mut sim.random("journal"));
        self.settings.extend(journal);
        let push = &mut sim.random("push");
        let window_size = 1 << push.between(10, 18);
        self.settings
            .push(format!("replica.push.window.max.bytes={window_size}"));
        self.fetching_node = push.between(1, 12) as NodeId;
        self.fixed_stream_node = push.between(1, 12) as NodeId;
        if self.has_balancer {
            let moves = &mut sim.random("moves");
            self.faults
                .extend(MOVE_FAULTS.into_iter().filter(|_| moves.coin()));
            if moves.coin() {
                self.directories = &[LOG_DIRECTORY, SECOND_DIRECTORY];
            }
            self.rack_count = [0, 2, 3][sim.random("racks").below(3) as usize];
            self.settings
                .extend(draw_balancer_settings(&mut sim.random("balancer")));
        }
        let mode = if self.has_balancer { "auto" } else { "off" };
        self.settings.push(format!("cluster.balance.mode={mode}"));
        if self.has_tiering {
            self.add_tiering(tiering);
        }
    }

    /// Enables tiering on the topics that are not compacted, and makes its rare cases more common.
    fn add_tiering(&mut self, random: &mut Random) {
        let has_unclean_elections = random.below(5) == 0;
        for topic in &mut self.topics {
            let size_max = match topic.cleanup {
                Cleanup::Compaction => continue,
                Cleanup::Retention => 1,
                _ => 8_000,
            };
            topic.local_retention = Some(LocalRetention::draw(random, RETENTION_MS_MIN, size_max));
            topic.allows_unclean_election |= has_unclean_elections;
        }
        self.faults.extend([Event::Outage, Event::ReplicaRemoved]);
        (self.settings).extend(draw_broker_settings(random, TIERING_INTERVAL_MS_MIN));
    }

    /// Leaves the other clients only their first topic.
    fn add_transactions(&mut self, transactions: TransactionPlan) {
        let offsets = TopicPlan {
            partition_count: transactions.internal_partition_count,
            is_power_safe: transactions.is_internal_power_safe,
            ..self.offsets_topic().clone()
        };
        let topics = transactions.all_topics().map(|topic| TopicPlan {
            name: topic.name,
            cleanup: match topic.policy {
                Policy::Keep => Cleanup::Never,
                Policy::Retention => Cleanup::Retention,
                Policy::Compaction => Cleanup::Compaction,
            },
            partition_count: topic.partition_count,
            is_power_safe: topic.is_power_safe,
            local_retention: topic.local_retention,
            ..offsets.clone()
        });
        self.transactional_topics = topics.collect();
        for name in [TRANSACTION_STATE_TOPIC, SHARE_GROUP_STATE_TOPIC] {
            let topic = TopicPlan {
                name,
                ..offsets.clone()
            };
            self.transactional_topics.push(topic);
        }
        self.group_protocol = None;
        self.topics.truncate(1);
        self.topics[0].partition_count = 1;
        self.topics.push(offsets);
        self.transactions = Some(transactions);
    }

    fn draw_settings(&self, random: &mut Random) -> Vec<String> {
        let offsets = self.offsets_topic();
        let session_ms = self.session_timeout.as_millis() as u64;
        let verify_ms = if self.faults.contains(&Event::ReplicaCorrupted) {
            1_000
        } else {
            600_000
        };
        let mut draw = |low, high| random.between(low, high);
        let numbers = [
            ("controller.quorum.election.timeout.ms", draw(200, 500)),
            ("broker.session.timeout.ms", session_ms),
            ("broker.heartbeat.interval.ms", session_ms / draw(4, 6)),
            ("replica.lag.time.max.ms", draw(500, 2_000)),
            ("replica.fetch.wait.max.ms", draw(100, 400)),
            ("replica.fetch.backoff.ms", draw(20, 100)),
            ("replica.socket.timeout.ms", draw(1_000, 3_000)),
            ("replica.fetch.max.bytes", 1 << draw(10, 18)),
            (
                "replica.high.watermark.checkpoint.interval.ms",
                draw(300, 5_000),
            ),
            (
                "metadata.log.max.record.bytes.between.snapshots",
                1 << draw(10, 16),
            ),
            ("leader.imbalance.check.interval.seconds", draw(1, 5)),
            (
                "offsets.topic.num.partitions",
                offsets.partition_count as u64,
            ),
            ("offsets.commit.timeout.ms", 1_000),
            ("cluster.degradation.probation.ms", 100),
            ("min.insync.replicas", offsets.min_isr as u64),
            (
                "share.coordinator.state.topic.min.isr",
                offsets.min_isr as u64,
            ),
            ("shard.tail.cache.bytes", 1 << draw(10, 20)),
            ("log.retention.check.interval.ms", draw(200, 1_000)),
            ("log.segment.delete.delay.ms", draw(0, 500)),
            ("log.cleaner.backoff.ms", draw(200, 1_000)),
            ("log.cleaner.dedupe.buffer.size", 1 << 20),
            ("log.verify.interval.ms", verify_ms),
            ("log.index.interval.bytes", 64 << draw(0, 5)),
            ("log.index.size.max.bytes", draw(100, 600)),
            ("message.max.bytes", 8 << 10),
        ];
        let switches = [
            ("log.flush.before.ack", offsets.is_power_safe),
            ("auto.leader.rebalance.enable", random.coin()),
            ("controlled.shutdown.enable", random.below(5) > 0),
            ("auto.create.topics.enable", false),
        ];
        let path = ["auto", "sendfile", "splice", "direct"][random.below(4) as usize];
        let mut settings = vec![format!("fetch.path={path}")];
        settings.extend(numbers.map(|(key, value)| format!("{key}={value}")));
        settings.extend(switches.map(|(key, value)| format!("{key}={value}")));
        settings
    }

    /// The configuration of a node, as a member of the cluster or on its own.
    pub(super) fn config(&self, id: NodeId, is_clustered: bool) -> BrokerConfig {
        let node = self.node(id);
        let ip = node.machine.address();
        let mut settings = self.settings.clone();
        let (mut roles, mut listeners) = (Vec::new(), Vec::new());
        if node.is_broker {
            roles.push("broker");
            listeners.push(format!("PLAINTEXT://{ip}:{BROKER_PORT}"));
        }
        if is_clustered && node.is_controller {
            roles.push("controller");
            listeners.push(format!("CONTROLLER://{ip}:{CONTROLLER_PORT}"));
        }
        if is_clustered {
            let voters = self.controllers().into_iter().map(|id| {
                let ip = self.node(id).machine.address();
                format!("{id}@{ip}:{CONTROLLER_PORT}")
            });
            let voters = voters.collect::<Vec<_>>().join(",");
            settings.push(format!("process.roles={}", roles.join(",")));
            settings.push(format!("controller.quorum.voters={voters}"));
            settings.push("controller.listener.names=CONTROLLER".to_owned());
        }
        settings.extend(GROUP_SETTINGS.map(|(key, value)| format!("group.{key}={value}")));
        settings.push(format!("log.dirs={}", self.directories.join(",")));
        settings.push(format!("cluster.id={}", self.cluster_id.get()));
        settings.extend(
            id.checked_rem(self.rack_count)
                .map(|it| format!("broker.rack={it}")),
        );
        settings.push(format!("node.id={id}"));
        settings.push(format!("replica.push.enable={}", id != self.fetching_node));
        let is_adaptive = id != self.fixed_stream_node;
        settings.push(format!("replica.push.adaptive.enable={is_adaptive}"));
        settings.push(format!("listeners={}", listeners.join(",")));
        let mut config = BrokerConfig::load(None, &settings).expect("valid settings");
        config.log_segment_size_limit = self.segment_size;
        config
    }

    pub(super) fn node(&self, id: NodeId) -> &NodePlan {
        &self.nodes[id as usize - 1]
    }

    pub(super) fn address(&self, id: NodeId) -> SocketAddr {
        SocketAddr::new(self.node(id).machine.address(), BROKER_PORT)
    }

    pub(super) fn ids(&self) -> Vec<NodeId> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    pub(super) fn brokers(&self) -> Vec<NodeId> {
        let brokers = self.nodes.iter().filter(|node| node.is_broker);
        brokers.map(|node| node.id).collect()
    }

    pub(super) fn controllers(&self) -> Vec<NodeId> {
        let controllers = self.nodes.iter().filter(|node| node.is_controller);
        controllers.map(|node| node.id).collect()
    }

    /// The topics that clients create and write.
    pub(super) fn topics(&self) -> &[TopicPlan] {
        &self.topics[..self.topics.len() - 1]
    }

    pub(super) fn offsets_topic(&self) -> &TopicPlan {
        &self.topics[self.topics.len() - 1]
    }

    pub(super) fn topic(&self, name: &str) -> Option<&TopicPlan> {
        let mut topics = self.topics.iter().chain(&self.transactional_topics);
        topics.find(|topic| topic.name == name)
    }
}

const OPEN_AUTHORIZER: [&str; 2] = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found=true",
];

fn draw_balancer_settings(random: &mut Random) -> [String; 6] {
    let numbers = [
        ("interval.ms", random.between(100, 500)),
        ("window.ms", random.between(100, 1_000)),
        ("dead.broker.timeout.ms", random.between(100, 2_000)),
        ("tolerance.bytes", 1 << random.between(6, 12)),
        ("max.moves.per.broker", random.between(1, 4)),
        ("max.bytes.per.second", 1 << random.between(16, 20)),
    ];
    numbers.map(|(key, value)| format!("cluster.balance.{key}={value}"))
}

fn draw_faults(sim: &Simulation, random: &mut Random) -> Vec<Event> {
    let mut faults = FAULTS.to_vec();
    faults.retain(|_| random.coin());
    let ports = &mut sim.random("port faults");
    faults.extend(PORT_FAULTS.into_iter().filter(|_| ports.below(3) == 0));
    if sim.random("slow nodes").below(4) == 0 {
        faults.extend([Event::SlowNode; 4]);
    }
    if faults.is_empty() {
        faults.push(Event::Kill);
    }
    faults
}

fn draw_topics(random: &mut Random) -> Vec<TopicPlan> {
    let has_unclean_elections = random.below(8) == 0;
    let mut topics = Vec::new();
    for (name, cleanup) in [
        ("plain", Cleanup::Never),
        ("trimmed", Cleanup::DeleteRecords),
        ("expiring", Cleanup::Retention),
        ("compacted", Cleanup::Compaction),
        ("recreated", Cleanup::DeleteTopic),
    ] {
        if cleanup != Cleanup::Never && random.coin() {
            continue;
        }
        let (replication_factor, min_isr) = match random.below(10) {
            0 => (2, 1),
            1 => (2, 2),
            2 => (3, 1),
            3 => (3, 3),
            _ => (3, 2),
        };
        topics.push(TopicPlan {
            name,
            cleanup,
            partition_count: match cleanup {
                Cleanup::Never => random.between(1, 3) as i32,
                _ => 1,
            },
            replication_factor,
            min_isr,
            is_power_safe: random.below(3) > 0,
            allows_unclean_election: has_unclean_elections,
            local_retention: None,
        });
    }
    topics.push(TopicPlan {
        name: GROUP_METADATA_TOPIC,
        cleanup: Cleanup::Compaction,
        partition_count: random.between(1, 2) as i32,
        replication_factor: 3,
        min_isr: 2,
        is_power_safe: random.below(4) > 0,
        allows_unclean_election: false,
        local_retention: None,
    });
    topics
}

fn draw_background_faults(random: &mut Random) -> FaultPlan {
    let mut draw = |probability: f64| match random.below(4) {
        0 => probability,
        _ => 0.0,
    };
    FaultPlan {
        slow_disk: draw(0.02),
        connection_reset: draw(0.003),
        connection_refused: draw(0.05),
        packet_delay: draw(0.001),
        half_open: draw(0.5),
        ..FaultPlan::none()
    }
}
