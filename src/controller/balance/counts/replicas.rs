//! Chooses the brokers of each partition.

use std::collections::BTreeMap;
use std::ops::Range;

use ringlog_protocol::types::{NodeId, TopicPartition};

use super::leaders;

#[derive(Clone, Debug)]
pub struct Broker {
    pub id: NodeId,
    /// A broker without a rack counts as a rack of its own.
    pub rack: Option<String>,
    /// Whether replicas may move to it.
    pub is_destination: bool,
    /// Its replicas of partitions outside the plan. They only break ties.
    pub other_count: usize,
}

#[derive(Clone, Debug)]
pub struct Partition {
    pub key: TopicPartition,
    pub replicas: Vec<NodeId>,
}

#[derive(Clone, Copy, Debug)]
pub enum Goal {
    /// Spreads all replicas over the destinations, with at least this many per partition.
    Balance { factor_min: usize },
    /// Moves only this broker's replicas.
    Drain(NodeId),
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{partition} needs {needed} brokers for its replicas, but only {available} can take them")]
pub struct TooFewBrokers {
    partition: TopicPartition,
    needed: usize,
    available: usize,
}

/// Returns the new replicas of each partition, with the preferred leader first. The partitions of a
/// topic must be adjacent.
pub fn plan(
    brokers: &[Broker],
    partitions: &[Partition],
    goal: Goal,
) -> Result<Vec<Vec<NodeId>>, TooFewBrokers> {
    let mut planner = Planner::new(brokers, partitions, goal);
    planner.fill(partitions, goal)?;
    let topics = planner.topics.clone();
    match goal {
        Goal::Balance { .. } => {
            planner.spread_over_racks();
            planner.balance();
            leaders::balance(&mut planner.replicas, &topics, planner.nodes.len());
        }
        Goal::Drain(id) => {
            // An early choice may have taken the only good broker of a later partition.
            planner.sweep(Sweep {
                source_above: 0,
                destination_below: usize::MAX,
                is_for_new: true,
                is_for_topic: false,
            });
            let led = |index: usize| partitions[index].replicas.first() == Some(&id);
            let can_lead: Vec<bool> = planner.nodes.iter().map(|it| it.is_destination).collect();
            leaders::replace(&mut planner.replicas, led, &can_lead);
        }
    }
    let ids = |replicas: &Vec<usize>| replicas.iter().map(|&it| planner.nodes[it].id).collect();
    Ok(planner.replicas.iter().map(ids).collect())
}

/// A broker. The planner refers to it by its index in `Planner::nodes`.
struct Node {
    id: NodeId,
    /// The index of the first node in the same rack.
    rack: usize,
    is_destination: bool,
    other_count: usize,
    count: usize,
}

struct Planner {
    nodes: Vec<Node>,
    original: Vec<Vec<usize>>,
    replicas: Vec<Vec<usize>>,
    /// The partitions of each topic.
    topics: Vec<Range<usize>>,
    /// Each node's replicas of the topic that is being visited.
    topic_counts: Vec<usize>,
}

/// Which moves one sweep over the partitions makes.
#[derive(Clone, Copy)]
struct Sweep {
    /// The source has more replicas than this.
    source_above: usize,
    /// The destination has fewer replicas than this.
    destination_below: usize,
    /// Only replicas that have to be copied anyway.
    is_for_new: bool,
    /// Only moves that also even out the topic.
    is_for_topic: bool,
}

impl Planner {
    fn new(brokers: &[Broker], partitions: &[Partition], goal: Goal) -> Planner {
        let nodes = brokers.iter().enumerate().map(|(index, broker)| {
            let shares_rack = |other: &Broker| other.rack.is_some() && other.rack == broker.rack;
            Node {
                id: broker.id,
                rack: brokers.iter().position(shares_rack).unwrap_or(index),
                is_destination: broker.is_destination
                    && !matches!(goal, Goal::Drain(id) if id == broker.id),
                other_count: broker.other_count,
                count: 0,
            }
        });
        let mut nodes: Vec<Node> = nodes.collect();
        let mut indexes: BTreeMap<NodeId, usize> =
            brokers.iter().map(|it| it.id).zip(0..).collect();
        let mut place = |&id: &NodeId| {
            // A replica can be on a broker that is no longer registered.
            let index = *indexes.entry(id).or_insert(nodes.len());
            if index == nodes.len() {
                nodes.push(Node {
                    id,
                    rack: index,
                    is_destination: false,
                    other_count: 0,
                    count: 0,
                });
            }
            nodes[index].count += 1;
            index
        };
        let original: Vec<Vec<usize>> = partitions
            .iter()
            .map(|partition| partition.replicas.iter().map(&mut place).collect())
            .collect();
        let mut end = 0;
        let topics = partitions.chunk_by(|a, b| a.key.topic == b.key.topic);
        let topics = topics.map(|topic| {
            end += topic.len();
            end - topic.len()..end
        });
        Planner {
            topic_counts: vec![0; nodes.len()],
            nodes,
            replicas: original.clone(),
            original,
            topics: topics.collect(),
        }
    }

    /// Calls `act` for each partition, with `topic_counts` set for its topic.
    fn visit(&mut self, mut act: impl FnMut(&mut Planner, usize)) {
        for topic in self.topics.clone() {
            self.topic_counts.fill(0);
            for &node in self.replicas[topic.clone()].iter().flatten() {
                self.topic_counts[node] += 1;
            }
            topic.for_each(|partition| act(self, partition));
        }
    }

    /// Replaces the replicas that must leave their broker, and adds the missing ones.
    fn fill(&mut self, partitions: &[Partition], goal: Goal) -> Result<(), TooFewBrokers> {
        let mut result = Ok(());
        self.visit(|planner, partition| {
            let (original, nodes) = (&planner.original[partition], &planner.nodes);
            let (needed, leaving): (usize, Vec<usize>) = match goal {
                Goal::Balance { factor_min } => {
                    let leaving = original.iter().filter(|&&it| !nodes[it].is_destination);
                    (original.len().max(factor_min), leaving.copied().collect())
                }
                Goal::Drain(id) => {
                    let leaving = original.iter().filter(|&&it| nodes[it].id == id);
                    (original.len(), leaving.copied().collect())
                }
            };
            leaving.iter().for_each(|&it| planner.remove(partition, it));
            while result.is_ok() && planner.replicas[partition].len() < needed {
                match planner.destination(partition, None, |_| true) {
                    Some(node) => planner.add(partition, node),
                    None => {
                        result = Err(TooFewBrokers {
                            partition: partitions[partition].key.clone(),
                            needed,
                            available: planner.replicas[partition].len(),
                        });
                    }
                }
            }
        });
        result
    }

    /// Moves replicas out of racks that have at least two more of a partition than another rack.
    fn spread_over_racks(&mut self) {
        self.visit(|planner, partition| {
            loop {
                let sources = planner.replicas[partition].iter().copied();
                let crowding = |node| planner.in_rack(partition, node, None);
                let source = sources.max_by_key(|&it| (crowding(it), planner.nodes[it].count));
                let Some(source) = source.filter(|&source| crowding(source) > 1) else {
                    break;
                };
                let is_better = |node| crowding(node) + 2 <= crowding(source);
                let Some(node) = planner.destination(partition, Some(source), is_better) else {
                    break;
                };
                planner.remove(partition, source);
                planner.add(partition, node);
            }
        });
    }

    /// Evens out the replica counts. The first sweeps only move replicas from brokers above the
    /// mean to brokers below it, so that no broker both gains and loses replicas. The last one has
    /// work only if racks prevent equal counts.
    fn balance(&mut self) {
        let destinations = self.nodes.iter().filter(|node| node.is_destination);
        let broker_count = destinations.clone().count().max(1);
        let total: usize = destinations.map(|node| node.count).sum();
        let (low, high) = (total / broker_count, total.div_ceil(broker_count));
        let bounds = [(high, low), (high, high), (low, low), (0, usize::MAX)];
        for (source_above, destination_below) in bounds {
            for (is_for_new, is_for_topic) in [(true, false), (false, true), (false, false)] {
                self.sweep(Sweep {
                    source_above,
                    destination_below,
                    is_for_new,
                    is_for_topic,
                });
            }
        }
    }

    /// Repeats a sweep until it moves nothing. Every move lowers the sum of the squared counts, so
    /// this ends.
    fn sweep(&mut self, sweep: Sweep) {
        let mut has_moved = true;
        while std::mem::take(&mut has_moved) {
            self.visit(|planner, partition| has_moved |= planner.shift(partition, sweep));
        }
    }

    /// Moves one replica of a partition to a broker with fewer, if the sweep allows it.
    fn shift(&mut self, partition: usize, sweep: Sweep) -> bool {
        let sources = self.replicas[partition].iter().copied().filter(|source| {
            self.nodes[*source].count > sweep.source_above
                && !(sweep.is_for_new && self.original[partition].contains(source))
        });
        let moves = sources.filter_map(|source| {
            let crowding = |node| self.in_rack(partition, node, Some(source));
            let is_better = |node: usize| {
                let count = self.nodes[node].count;
                count < sweep.destination_below
                    && count + 2 <= self.nodes[source].count
                    && (!sweep.is_for_topic
                        || self.topic_counts[node] + 2 <= self.topic_counts[source])
                    && crowding(node) <= crowding(source)
            };
            Some((
                source,
                self.destination(partition, Some(source), is_better)?,
            ))
        });
        // A tie goes to the last replica, which spares the leader.
        let load = |source: usize| (self.topic_counts[source], self.nodes[source].count);
        let Some((source, node)) = moves.max_by_key(|&(source, _)| load(source)) else {
            return false;
        };
        self.remove(partition, source);
        self.add(partition, node);
        true
    }

    /// Returns the best broker for another replica of a partition, or for the one on `source`.
    fn destination(
        &self,
        partition: usize,
        source: Option<usize>,
        is_allowed: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let candidates = self.nodes.iter().enumerate().filter(|(index, node)| {
            node.is_destination && !self.replicas[partition].contains(index) && is_allowed(*index)
        });
        let best = candidates.min_by_key(|&(index, node)| {
            let crowding = self.in_rack(partition, index, source);
            (
                crowding,
                node.count,
                self.topic_counts[index],
                node.other_count,
            )
        });
        best.map(|(index, _)| index)
    }

    /// Counts a partition's replicas in the rack of `node`, except the one on `ignored`.
    fn in_rack(&self, partition: usize, node: usize, ignored: Option<usize>) -> usize {
        let rack = self.nodes[node].rack;
        let replicas = self.replicas[partition].iter();
        let in_rack = replicas.filter(|&&it| Some(it) != ignored && self.nodes[it].rack == rack);
        in_rack.count()
    }

    fn add(&mut self, partition: usize, node: usize) {
        self.replicas[partition].push(node);
        self.nodes[node].count += 1;
        self.topic_counts[node] += 1;
    }

    fn remove(&mut self, partition: usize, node: usize) {
        self.replicas[partition].retain(|&it| it != node);
        self.nodes[node].count -= 1;
        self.topic_counts[node] -= 1;
    }
}
