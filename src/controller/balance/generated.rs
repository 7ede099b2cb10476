//! A large cluster that exists only in memory, for timing the balancer.

use std::time::Duration;

use ringlog_config::{BalanceSettings, BrokerConfig};
use ringlog_protocol::types::{
    DirectoryId, Monotonic, NodeId, TopicId, TopicIdPartition, Withdrawal,
};
use ringlog_state::metadata::{
    MetadataDelta, MetadataImage, MetadataRecord, PartitionRecord, TopicRecord,
};

use super::balancer::Balancer;
use super::conditions::{BrokerCondition, Conditions};
use super::report::{DiskLoad, LeaderTraffic, LoadReport, ReplicaLoad};

const PARTITIONS_PER_TOPIC: i32 = 667;

/// A tenth of the brokers are empty, and broker 0 is draining. Sizes and traffic are unrelated.
pub struct GeneratedCluster {
    balancer: Balancer,
    image: MetadataImage,
    now: Monotonic,
    /// For each broker, its partitions and whether it leads them.
    replicas: Vec<Vec<(TopicIdPartition, bool)>>,
}

impl GeneratedCluster {
    /// Returns a cluster whose second round is due, which is the first that knows the traffic.
    pub fn new(config: &BrokerConfig, broker_count: NodeId, topic_count: u16) -> Self {
        let mut cluster = GeneratedCluster {
            balancer: Balancer::default(),
            image: MetadataImage::default(),
            now: Monotonic::default(),
            replicas: vec![Vec::new(); broker_count as usize],
        };
        for number in 1..=topic_count {
            cluster.add_topic(number, broker_count * 9 / 10);
        }
        let brokers = (0..broker_count).map(|id| BrokerCondition {
            id,
            is_active: true,
            withdrawal: (id == 0).then_some(Withdrawal::Drain),
            open: vec![directory(id)],
            ..BrokerCondition::default()
        });
        let conditions = Conditions {
            settings: BalanceSettings::of(&config.settings),
            is_finalized: true,
            brokers: brokers.collect(),
        };
        cluster
            .balancer
            .observe(cluster.now, conditions, Duration::ZERO);
        cluster.report();
        while cluster.step() {}
        cluster.report();
        cluster
    }

    /// Begins the round or advances it. Returns false once it is complete.
    pub fn step(&mut self) -> bool {
        self.balancer.plan_if_due(self.now, &self.image, 0);
        self.balancer.step(self.now)
    }

    pub fn replica_count(&self) -> usize {
        self.replicas.iter().map(Vec::len).sum()
    }

    pub fn move_count(&self) -> usize {
        self.balancer.describe(self.now, &self.image).move_count
    }

    fn apply(&mut self, record: MetadataRecord) {
        let mut delta = MetadataDelta::default();
        self.image
            .apply(&record, &mut delta)
            .expect("the record is valid");
    }

    fn add_topic(&mut self, number: u16, broker_count: NodeId) {
        let (name, topic_id) = (
            format!("t{number}").into(),
            TopicId((u128::from(number) << 64).to_be_bytes()),
        );
        self.apply(MetadataRecord::Topic(TopicRecord { name, topic_id }));
        for partition in 0..PARTITIONS_PER_TOPIC {
            let position = i32::from(number) * PARTITIONS_PER_TOPIC + partition;
            let stride = 1 + position / broker_count % (broker_count / 3);
            let replicas = Vec::from_iter((0..3).map(|it| (position + it * stride) % broker_count));
            for &id in &replicas {
                let of = TopicIdPartition {
                    topic_id,
                    partition,
                };
                self.replicas[id as usize].push((of, id == replicas[0]));
            }
            self.apply(MetadataRecord::Partition(PartitionRecord {
                topic_id,
                partition,
                isr: replicas.clone(),
                leader: replicas[0],
                leader_epoch: 0,
                partition_epoch: 0,
                directories: replicas.iter().copied().map(directory).collect(),
                replicas,
            }));
        }
    }

    /// Lets an interval pass, and delivers every broker's report.
    fn report(&mut self) {
        self.now = self.now + self.balancer.settings().interval;
        let time_ms = self.now.0 / 1_000_000;
        for (id, replicas) in (0..).zip(&self.replicas) {
            let loads = Vec::from_iter(replicas.iter().map(|&(of, is_leader)| {
                let [size, rate] = [37, 31].map(|it| (of.partition as u64 % it).pow(2));
                let traffic = is_leader.then_some(LeaderTraffic(0, rate * time_ms, 0));
                (of, ReplicaLoad(size << 20, traffic))
            }));
            let disk = DiskLoad {
                directories: vec![directory(id)],
                used_bytes: loads.iter().map(|(_, load)| load.0).sum(),
                total_bytes: 1 << 50,
            };
            let (request, _) = self.balancer.exchange(self.now, id, None);
            let report = request.map(|it| LoadReport::new(it, self.now.0, vec![disk], loads));
            self.balancer.exchange(self.now, id, report);
        }
    }
}

fn directory(id: NodeId) -> DirectoryId {
    DirectoryId(((id as u128 + 1) << 64).to_be_bytes())
}
