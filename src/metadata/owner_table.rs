//! Spreads the replicas of a cluster's node over its shards.
//!
//! Leaders follow the partition number, so an owner that also followed it would put all of a node's
//! leaders on a few shards. The table balances each role by itself instead.
//!
//! **Invariant:** each shard has a copy, and the copies agree because all shards apply the same
//! images and moves in order.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::image::MetadataImage;
use super::placement::owner_shard;
use crate::types::{NodeId, PartitionIndex, ShardId, TopicId, TopicIdPartition};

/// A replica's position in its assignment. Unlike leadership, it is known at startup.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Role {
    PreferredLeader,
    /// A follower that leads while this broker is down.
    SuccessorOf(NodeId),
    Follower,
}

impl Role {
    fn of(node_id: NodeId, replicas: &[NodeId]) -> Option<Role> {
        Some(match replicas.iter().position(|id| *id == node_id)? {
            0 => Role::PreferredLeader,
            1 => Role::SuccessorOf(replicas[0]),
            _ => Role::Follower,
        })
    }
}

#[derive(Clone, Copy)]
struct Placed {
    /// The first owner, whose load counts the replica.
    owner: ShardId,
    moved_to: Option<ShardId>,
    /// `None` once the replica has been reassigned to another broker.
    role: Option<Role>,
}

/// The replicas of one shard.
#[derive(Clone, Default)]
struct Load {
    leaders: i32,
    followers: i32,
    successors: BTreeMap<NodeId, i32>,
}

impl Load {
    fn add(&mut self, role: Option<Role>, count: i32) {
        match role {
            None => {}
            Some(Role::PreferredLeader) => self.leaders += count,
            Some(Role::Follower) => self.followers += count,
            Some(Role::SuccessorOf(id)) => {
                self.followers += count;
                *self.successors.entry(id).or_default() += count;
            }
        }
    }

    /// Orders the shards for a new replica, given the load that its topic has just added.
    fn rank(&self, topic: &Load, role: Role) -> [i32; 4] {
        let successors = match role {
            Role::PreferredLeader => return [0, topic.leaders, self.leaders, self.followers],
            Role::SuccessorOf(id) => self.successors.get(&id).copied().unwrap_or(0),
            Role::Follower => 0,
        };
        [successors, topic.followers, self.followers, self.leaders]
    }
}

/// The owners of a node's replicas. Any other partition has the owner that [`owner_shard`] gives.
pub(crate) struct OwnerTable {
    node_id: NodeId,
    shard_count: u16,
    /// Indexed by partition.
    topics: BTreeMap<TopicId, Vec<Option<Placed>>>,
    loads: Vec<Load>,
}

impl OwnerTable {
    pub(crate) fn new(node_id: NodeId, shard_count: usize) -> OwnerTable {
        OwnerTable {
            node_id,
            shard_count: u16::try_from(shard_count).expect("shards fit a ShardId"),
            topics: BTreeMap::new(),
            loads: vec![Load::default(); shard_count],
        }
    }

    fn placed(&self, of: TopicIdPartition) -> Option<&Placed> {
        self.topics
            .get(&of.topic_id)?
            .get(of.partition as usize)?
            .as_ref()
    }

    pub(crate) fn owner(&self, of: TopicIdPartition) -> ShardId {
        match self.placed(of) {
            Some(placed) => placed.moved_to.unwrap_or(placed.owner),
            None => owner_shard(of.topic_id, of.partition, self.shard_count),
        }
    }

    /// Returns the owner of a partition that has moved between shards.
    pub(crate) fn moved_to(&self, of: TopicIdPartition) -> Option<ShardId> {
        self.placed(of)?.moved_to
    }

    /// Records that an open replica has moved to another shard.
    pub(crate) fn record_move(&mut self, of: TopicIdPartition, to: ShardId) {
        let (index, owner) = (of.partition as usize, self.owner(of));
        let topic = self.topics.entry(of.topic_id).or_default();
        topic.resize(topic.len().max(index + 1), None);
        let placed = topic[index].get_or_insert(Placed {
            owner,
            moved_to: None,
            role: None,
        });
        placed.moved_to = Some(to);
    }

    pub(crate) fn remove_topic(&mut self, topic_id: TopicId) {
        for placed in self
            .topics
            .remove(&topic_id)
            .into_iter()
            .flatten()
            .flatten()
        {
            self.loads[placed.owner.index()].add(placed.role, -1);
        }
    }

    /// Places the new replicas among `changed`, which is grouped by topic.
    pub(crate) fn update(&mut self, image: &MetadataImage, changed: &[TopicIdPartition]) {
        for topic in changed.chunk_by(|one, next| one.topic_id == next.topic_id) {
            let replicas = topic
                .iter()
                .filter_map(|of| Some((of.partition, image.partition(*of)?.replicas.as_slice())));
            self.update_topic(topic[0].topic_id, &Vec::from_iter(replicas));
        }
    }

    fn update_topic(&mut self, topic_id: TopicId, changed: &[(PartitionIndex, &[NodeId])]) {
        let topic = self.topics.entry(topic_id).or_default();
        let mut unplaced = Vec::new();
        for &(partition, replicas) in changed {
            let (index, role) = (partition as usize, Role::of(self.node_id, replicas));
            if let Some(Some(placed)) = topic.get_mut(index) {
                let load = &mut self.loads[placed.owner.index()];
                load.add(std::mem::replace(&mut placed.role, role), -1);
                load.add(role, 1);
            } else if let Some(role) = role {
                topic.resize(topic.len().max(index + 1), None);
                unplaced.push((role, index));
            }
        }
        // Plain followers come last, and fill the gaps that the successors leave.
        unplaced.sort_unstable();
        let mut added = vec![Load::default(); self.loads.len()];
        for (role, index) in unplaced {
            // Shard 0 comes last among equals, because it also runs the quorum and the controller.
            let rank = |it: &ShardId| {
                (
                    self.loads[it.index()].rank(&added[it.index()], role),
                    Reverse(*it),
                )
            };
            let owner = (0..self.shard_count).map(ShardId).min_by_key(rank);
            let (owner, role) = (owner.expect("a node has a shard"), Some(role));
            self.loads[owner.index()].add(role, 1);
            added[owner.index()].add(role, 1);
            topic[index] = Some(Placed {
                owner,
                moved_to: None,
                role,
            });
        }
    }
}

#[cfg(test)]
mod tests;
