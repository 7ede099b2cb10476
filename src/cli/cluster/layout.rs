//! The brokers, replicas and reassignments of a cluster at one moment.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use ringlog_client::client::{Admin, BrokerView, ClientError, PartitionView, Reassignment};
use ringlog_controller::counts::{self, Goal};
use ringlog_controller::racks::Racks;
use ringlog_protocol::types::{NodeId, TopicPartition, Withdrawal};

pub(super) struct Layout {
    pub(super) brokers: Vec<BrokerView>,
    pub(super) partitions: BTreeMap<TopicPartition, PartitionView>,
    pub(super) reassignments: BTreeMap<TopicPartition, Reassignment>,
}

/// The topics that a command works on. An empty set means all.
#[derive(Default)]
pub(super) struct Scope(BTreeSet<String>);

impl Scope {
    pub(super) fn new(topics: &[String], layout: &Layout) -> Result<Scope> {
        for topic in topics {
            let first = TopicPartition::new(topic.as_str(), 0);
            let exists = layout.partitions.contains_key(&first);
            ensure!(exists, "topic `{topic}` does not exist");
        }
        Ok(Scope(topics.iter().cloned().collect()))
    }

    pub(super) fn includes(&self, topic: &str) -> bool {
        self.0.is_empty() || self.0.contains(topic)
    }
}

/// A change to the replicas of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Move {
    pub(super) key: TopicPartition,
    pub(super) from: Vec<NodeId>,
    pub(super) to: Vec<NodeId>,
    /// Whether the cluster is already carrying it out.
    pub(super) is_running: bool,
}

impl Move {
    /// Returns the brokers that must copy the partition.
    pub(super) fn adding(&self) -> impl Iterator<Item = NodeId> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }
}

impl Layout {
    pub(super) async fn read(admin: &Admin) -> Result<Layout> {
        Layout::read_topics(admin, None).await
    }

    /// Reads only the topics of these partitions.
    pub(super) async fn read_some(
        admin: &Admin,
        partitions: impl Iterator<Item = &TopicPartition>,
    ) -> Result<Layout> {
        let names: BTreeSet<&str> = partitions.map(|key| &*key.topic).collect();
        Layout::read_topics(admin, Some(&Vec::from_iter(names))).await
    }

    async fn read_topics(admin: &Admin, names: Option<&[&str]>) -> Result<Layout> {
        let brokers = admin.describe_brokers().await?;
        let mut reassignments = admin.list_reassignments().await?;
        let mut partitions = BTreeMap::new();
        for topic in admin.describe_topics(names).await? {
            for partition in topic.partitions {
                let key = TopicPartition::new(topic.name.clone(), partition.partition);
                partitions.insert(key, partition);
            }
        }
        reassignments.retain(|key, _| partitions.contains_key(key));
        Ok(Layout {
            brokers,
            partitions,
            reassignments,
        })
    }

    pub(super) fn broker(&self, id: NodeId) -> Option<&BrokerView> {
        self.brokers.iter().find(|broker| broker.node_id == id)
    }

    /// Returns the brokers that accept no replicas, because they are draining or cordoned.
    pub(super) async fn cordoned(&self, admin: &Admin) -> Result<Vec<NodeId>> {
        let loads = admin.describe_balance().await?.unwrap_or_default().brokers;
        let draining = loads
            .iter()
            .filter(|it| it.withdrawal.as_deref() == Some(Withdrawal::Drain.name()));
        let mut cordoned: Vec<NodeId> = draining.map(|it| it.node_id).collect();
        for broker in self.brokers.iter().filter(|broker| !broker.is_fenced) {
            match admin.is_cordoned(broker.node_id).await {
                Ok(true) => cordoned.push(broker.node_id),
                // The broker may have been fenced since it was listed.
                Ok(false) | Err(ClientError::UnknownBroker(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(cordoned)
    }

    pub(super) fn racks(&self) -> Racks {
        Racks::new(
            self.brokers
                .iter()
                .map(|it| (it.node_id, it.rack.as_deref())),
        )
    }

    /// Fails if a move breaks the rack rule only because a broker is fenced, unless that broker is
    /// `cordoned`, which includes draining.
    pub(super) fn check_racks(&self, moves: &[Move], cordoned: &[NodeId]) -> Result<()> {
        let racks = self.racks();
        let fenced = self
            .brokers
            .iter()
            .filter(|it| it.is_fenced)
            .map(|it| it.node_id);
        let fenced = Vec::from_iter(fenced.filter(|id| !cordoned.contains(id)));
        for one in moves
            .iter()
            .filter(|it| !it.is_running && racks.is_worse(&it.from, &it.to))
        {
            for id in fenced
                .iter()
                .filter(|id| !one.from.contains(id) && !one.to.contains(id))
            {
                let is_improved = |added: NodeId| {
                    let other = one.to.iter().map(|it| if *it == added { *id } else { *it });
                    racks.shared_pairs(&Vec::from_iter(other)) < racks.shared_pairs(&one.to)
                };
                ensure!(
                    !one.adding().any(is_improved),
                    "replicas of {} would share a rack, because broker {id} is fenced; start it, \
                     or run `ringlog cluster drain {id} --no-wait` if it will not return",
                    one.key
                );
            }
        }
        Ok(())
    }

    pub(super) fn is_live(&self, id: NodeId) -> bool {
        self.broker(id).is_some_and(|broker| !broker.is_fenced)
    }

    pub(super) fn replica_count(&self, id: NodeId) -> usize {
        let partitions = self.partitions.values();
        partitions.filter(|it| it.replicas.contains(&id)).count()
    }

    /// Returns a partition's replicas without those that a reassignment is adding.
    pub(super) fn original(&self, key: &TopicPartition) -> Vec<NodeId> {
        let running = self.reassignments.get(key);
        running.map_or_else(
            || self.partitions[key].replicas.clone(),
            Reassignment::original,
        )
    }

    /// Returns a partition's replicas once its reassignment, if any, has completed.
    pub(super) fn target(&self, key: &TopicPartition) -> Vec<NodeId> {
        let running = self.reassignments.get(key);
        running.map_or_else(
            || self.partitions[key].replicas.clone(),
            Reassignment::target,
        )
    }

    /// Returns the partitions whose preferred leader is in sync but does not lead.
    pub(super) fn electable(&self, scope: &Scope) -> Vec<TopicPartition> {
        let electable = self.partitions.iter().filter(|(key, partition)| {
            let can_take_over =
                |id: &NodeId| Some(*id) != partition.leader && partition.isr.contains(id);
            scope.includes(&key.topic) && partition.replicas.first().is_some_and(can_take_over)
        });
        electable.map(|(key, _)| key.clone()).collect()
    }

    /// Plans the moves to a goal. Running reassignments count as done and are listed first, so a
    /// command that was interrupted continues its work.
    pub(super) fn plan(&self, scope: &Scope, goal: Goal, cordoned: &[NodeId]) -> Result<Vec<Move>> {
        let mut partitions = Vec::new();
        let mut other_counts: BTreeMap<NodeId, usize> = BTreeMap::new();
        for key in self.partitions.keys() {
            let (key, replicas) = (key.clone(), self.target(key));
            if scope.includes(&key.topic) {
                partitions.push(counts::Partition { key, replicas });
                continue;
            }
            for id in replicas {
                *other_counts.entry(id).or_default() += 1;
            }
        }
        let brokers = self.brokers.iter().map(|broker| counts::Broker {
            id: broker.node_id,
            rack: broker.rack.clone(),
            is_destination: !broker.is_fenced && !cordoned.contains(&broker.node_id),
            other_count: other_counts.get(&broker.node_id).copied().unwrap_or(0),
        });
        let planned = counts::plan(&brokers.collect::<Vec<_>>(), &partitions, goal)?;
        let moves = partitions
            .into_iter()
            .zip(planned)
            .filter_map(|(partition, to)| {
                let (key, is_unchanged) = (partition.key, partition.replicas == to);
                let from = self.original(&key);
                let is_ours = match goal {
                    Goal::Balance { .. } => true,
                    Goal::Drain(id) => from.contains(&id),
                };
                let is_running = is_unchanged && is_ours && self.reassignments.contains_key(&key);
                (is_running || !is_unchanged).then_some(Move {
                    key,
                    from,
                    to,
                    is_running,
                })
            });
        let mut moves: Vec<Move> = moves.collect();
        moves.sort_by_key(|it| !it.is_running);
        Ok(moves)
    }
}

/// Formats broker IDs as `1,2,3`, or `-` if there are none.
pub(super) fn id_list(ids: &[NodeId]) -> String {
    let ids: Vec<String> = ids.iter().map(NodeId::to_string).collect();
    if ids.is_empty() {
        "-".to_owned()
    } else {
        ids.join(",")
    }
}
