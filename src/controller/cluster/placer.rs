//! Rack-aware placement of new partitions, with the goals of Kafka's `StripedReplicaPlacer`.
//!
//! In order of priority, a partition's replicas are spread over racks, avoid fenced brokers, and
//! even out the topic's replicas per broker. Cordoned brokers get none, and those that drain or are
//! in controlled shutdown only if the others are too few. The topic ID breaks ties, so the result
//! is deterministic and small topics spread too.

use std::collections::BTreeMap;
use std::ops::Range;

use ringlog_protocol::types::{NodeId, TopicId, Withdrawal};
use ringlog_state::metadata::BrokerState;

use crate::directories::DirectoryPlacer;
use crate::placement::{NO_USABLE_BROKER, Placement, replica_count};
use crate::{Controller, DirectorySpace};

/// Lower is better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    Ready,
    /// Its replicas would leave their ISRs at once.
    Degraded,
    /// Active, but all its directories are full or offline.
    NoSpace,
    Unreachable,
    Fenced,
    /// In controlled shutdown.
    Stopping,
}

struct Candidate {
    node_id: NodeId,
    /// The index of the first candidate in the same rack.
    rack: usize,
    fitness: Fitness,
    leader_count: usize,
    replica_count: usize,
}

/// The placement of one topic. Brokers are referred to by their index in `brokers`.
struct Placer {
    seed: u64,
    brokers: Vec<Candidate>,
    /// By leader and follower: the number of partitions that fail over from one to the other.
    successions: BTreeMap<(usize, usize), usize>,
}

impl Controller {
    pub(crate) fn spread_over_racks(
        &self,
        topic_id: TopicId,
        partitions: Range<usize>,
        replication_factor: i16,
    ) -> Result<Placement, String> {
        let mut brokers = self.placement_candidates(false);
        let usable = brokers.iter().filter(|b| b.fitness < Fitness::Fenced);
        if usable.count() < usize::try_from(replication_factor).unwrap_or(0) {
            brokers = self.placement_candidates(true);
        }
        if brokers.iter().all(|b| b.fitness >= Fitness::Fenced) {
            return Err(NO_USABLE_BROKER.to_owned());
        }
        let replica_count = replica_count(replication_factor, brokers.len())?;
        let id = u128::from_be_bytes(topic_id.0);
        let mut placer = Placer {
            seed: mix(mix((id >> 64) as u64) ^ id as u64),
            brokers,
            successions: BTreeMap::new(),
        };
        if let Some(topic) = self.image.topic(topic_id) {
            for partition in &topic.partitions {
                placer.count_existing(&partition.replicas);
            }
        }
        // Leaders come first, so that the followers can even out the totals.
        let leaders: Vec<usize> = partitions.clone().map(|_| placer.next_leader()).collect();
        let placed = partitions.zip(leaders);
        Ok(placed
            .map(|(partition, leader)| placer.place(partition, leader, replica_count))
            .collect())
    }

    /// Returns the brokers that can get replicas, in the order of their IDs.
    fn placement_candidates(&self, with_leaving: bool) -> Vec<Candidate> {
        let mut racks = BTreeMap::new();
        let mut candidates = Vec::new();
        for broker in self.image.brokers() {
            let session = self.soft.sessions.get(&broker.node_id);
            let spaces = session.and_then(|session| session.directories.as_ref());
            let is_draining = self.image.withdrawal(broker.node_id) == Some(Withdrawal::Drain);
            let degradation = self.image.degradation(broker.node_id);
            let is_degraded = degradation.is_some_and(|it| it.directories.is_empty());
            let fitness = match self.image.broker_state(broker.node_id) {
                _ if self.is_cordoned(broker.node_id) => continue,
                _ if is_draining && !with_leaving => continue,
                BrokerState::ShuttingDown if !with_leaving => continue,
                BrokerState::ShuttingDown => Fitness::Stopping,
                BrokerState::Fenced => Fitness::Fenced,
                BrokerState::Active if self.is_unreachable(broker.node_id) => Fitness::Unreachable,
                BrokerState::Active if spaces.is_some_and(Vec::is_empty) => Fitness::NoSpace,
                BrokerState::Active if is_degraded => Fitness::Degraded,
                BrokerState::Active => Fitness::Ready,
            };
            let rack = *racks.entry(&broker.rack).or_insert(candidates.len());
            candidates.push(Candidate {
                node_id: broker.node_id,
                rack,
                fitness,
                leader_count: 0,
                replica_count: 0,
            });
        }
        candidates
    }

    /// Chooses directories by the free space in heartbeats, or else from the registration.
    pub(crate) fn cluster_directory_placer(&self) -> DirectoryPlacer {
        let brokers = self.image.brokers().map(|broker| {
            let id = broker.node_id;
            let session = self.soft.sessions.get(&id);
            let reported = session.and_then(|session| session.directories.clone());
            let registered = || DirectorySpace::unmeasured(&self.uncordoned_directories(id));
            let spaces = reported.filter(|spaces| !spaces.is_empty());
            (id, spaces.unwrap_or_else(registered))
        });
        DirectoryPlacer::for_brokers(brokers, &self.image)
    }
}

impl Placer {
    fn count_existing(&mut self, replicas: &[NodeId]) {
        let index_of = |id: &NodeId| self.brokers.binary_search_by_key(id, |b| b.node_id).ok();
        let indexes: Vec<Option<usize>> = replicas.iter().map(index_of).collect();
        for &index in indexes.iter().flatten() {
            self.brokers[index].replica_count += 1;
        }
        if let [Some(leader), ..] = indexes[..] {
            self.brokers[leader].leader_count += 1;
        }
        if let [Some(leader), Some(second), ..] = indexes[..] {
            *self.successions.entry((leader, second)).or_default() += 1;
        }
    }

    fn next_leader(&mut self) -> usize {
        let rank = |&index: &usize| {
            let broker = &self.brokers[index];
            (broker.fitness, broker.leader_count, self.draw(0, index))
        };
        let leader = (0..self.brokers.len()).min_by_key(rank).unwrap_or(0);
        self.brokers[leader].leader_count += 1;
        self.brokers[leader].replica_count += 1;
        leader
    }

    fn place(&mut self, partition: usize, leader: usize, replica_count: usize) -> Vec<NodeId> {
        let mut chosen = vec![leader];
        let mut unused: Vec<usize> = (0..self.brokers.len()).filter(|i| *i != leader).collect();
        let mut in_rack = vec![0_usize; self.brokers.len()];
        in_rack[self.brokers[leader].rack] = 1;
        while chosen.len() < replica_count {
            let rank = |&position: &usize| {
                let index = unused[position];
                let broker = &self.brokers[index];
                let load = (broker.replica_count, self.successions_of(leader, index));
                let draw = self.draw(partition + 1, index);
                (in_rack[broker.rack], broker.fitness, load, draw)
            };
            let best = (0..unused.len()).min_by_key(rank).unwrap_or(0);
            let follower = unused.swap_remove(best);
            in_rack[self.brokers[follower].rack] += 1;
            self.brokers[follower].replica_count += 1;
            chosen.push(follower);
        }
        // The second replica takes over when the leader fails, so each leader varies it.
        chosen[1..].sort_by_key(|&i| (self.brokers[i].fitness, self.successions_of(leader, i)));
        if let Some(&second) = chosen.get(1) {
            *self.successions.entry((leader, second)).or_default() += 1;
        }
        chosen.iter().map(|&i| self.brokers[i].node_id).collect()
    }

    fn successions_of(&self, leader: usize, follower: usize) -> usize {
        let count = self.successions.get(&(leader, follower));
        count.copied().unwrap_or(0)
    }

    /// Returns a pseudo-random number that depends only on the topic ID and the arguments.
    fn draw(&self, round: usize, broker: usize) -> u64 {
        mix(self.seed ^ mix(((round as u64) << 32) | broker as u64))
    }
}

/// One step of SplitMix64.
fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
