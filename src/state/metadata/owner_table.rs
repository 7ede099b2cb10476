//! Spreads the replicas of a node over its shards.
//!
//! Leaders follow the partition number, so an owner that also followed it would put all of a node's
//! leaders on a few shards. The table balances each role by itself instead.
//!
//! A shard commits separately in each log directory that it uses. So the directories divide the
//! shards among them, and a replica goes to a shard of its directory if the balance allows.
//!
//! **Invariant:** each shard has a copy, and the copies agree because all shards apply the same
//! images and moves in order.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ringlog_protocol::types::{
    DirectoryId, NodeId, PartitionIndex, ShardId, TopicId, TopicIdPartition,
};

use super::image::MetadataImage;
use super::placement::owner_shard;

/// A shard may exceed its share by this fraction, to take the replicas of its directory.
const IMBALANCE_DIVISOR: i32 = 8;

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
    /// The owner to return to, while the replica is folded onto `moved_to`.
    folded_from: Option<ShardId>,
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

    /// Returns the leaders or the followers, whichever `role` is among.
    fn count(&self, role: Role) -> i32 {
        if role == Role::PreferredLeader {
            self.leaders
        } else {
            self.followers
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
pub struct OwnerTable {
    node_id: NodeId,
    shard_count: u16,
    /// Indexed by partition.
    topics: BTreeMap<TopicId, Vec<Option<Placed>>>,
    loads: Vec<Load>,
    directory_count: usize,
    /// In the order of their first replicas.
    directories: Vec<DirectoryId>,
    /// The shards of a single node remove a topic at different times, so a placement there must
    /// not depend on other topics.
    is_single_node: bool,
}

impl OwnerTable {
    pub fn new(node_id: NodeId, shard_count: usize) -> OwnerTable {
        OwnerTable {
            node_id,
            shard_count: u16::try_from(shard_count).expect("shards fit a ShardId"),
            topics: BTreeMap::new(),
            loads: vec![Load::default(); shard_count],
            directory_count: 1,
            directories: Vec::new(),
            is_single_node: false,
        }
    }

    /// Describes the node, before the first [`OwnerTable::update`].
    pub fn configure(&mut self, directory_count: usize, is_single_node: bool) {
        (self.directory_count, self.is_single_node) = (directory_count.max(1), is_single_node);
    }

    fn placed(&self, of: TopicIdPartition) -> Option<&Placed> {
        self.topics
            .get(&of.topic_id)?
            .get(of.partition as usize)?
            .as_ref()
    }

    pub fn owner(&self, of: TopicIdPartition) -> ShardId {
        match self.placed(of) {
            Some(placed) => placed.moved_to.unwrap_or(placed.owner),
            None => owner_shard(of.topic_id, of.partition, self.shard_count),
        }
    }

    /// Returns the owner of a partition that has moved between shards.
    pub fn moved_to(&self, of: TopicIdPartition) -> Option<ShardId> {
        self.placed(of)?.moved_to
    }

    /// Returns the shard that owns a partition while it is not folded.
    pub fn home(&self, of: TopicIdPartition) -> ShardId {
        let folded_from = self.placed(of).and_then(|it| it.folded_from);
        folded_from.unwrap_or_else(|| self.owner(of))
    }

    /// Records that an open replica has moved to another shard. A fold keeps its home. Repeating
    /// the call changes nothing.
    pub fn record_move(&mut self, of: TopicIdPartition, to: ShardId, is_fold: bool) {
        let home = self.home(of);
        let (index, owner) = (of.partition as usize, self.owner(of));
        let topic = self.topics.entry(of.topic_id).or_default();
        topic.resize(topic.len().max(index + 1), None);
        let placed = topic[index].get_or_insert(Placed {
            owner,
            moved_to: None,
            folded_from: None,
            role: None,
        });
        placed.moved_to = Some(to);
        placed.folded_from = is_fold.then_some(home);
    }

    pub fn remove_topic(&mut self, topic_id: TopicId) {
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
    pub fn update(&mut self, image: &MetadataImage, changed: &[TopicIdPartition]) {
        if self.is_single_node && self.directory_count == 1 {
            return;
        }
        for topic in changed.chunk_by(|one, next| one.topic_id == next.topic_id) {
            let assigned = topic.iter().filter_map(|of| {
                let state = image.partition(*of)?;
                let role = Role::of(self.node_id, &state.replicas);
                Some((
                    of.partition,
                    role.map(|it| (it, state.directory_of(self.node_id))),
                ))
            });
            self.update_topic(topic[0].topic_id, &Vec::from_iter(assigned));
        }
    }

    fn update_topic(
        &mut self,
        topic_id: TopicId,
        changed: &[(PartitionIndex, Option<(Role, DirectoryId)>)],
    ) {
        let mut topic = self.topics.remove(&topic_id).unwrap_or_default();
        let (mut unplaced, mut total) = (Vec::new(), Load::default());
        for &(partition, assigned) in changed {
            let (index, role) = (partition as usize, assigned.map(|(role, _)| role));
            if let Some(Some(placed)) = topic.get_mut(index) {
                let load = &mut self.loads[placed.owner.index()];
                load.add(std::mem::replace(&mut placed.role, role), -1);
                load.add(role, 1);
            } else if let Some((role, directory)) = assigned {
                topic.resize(topic.len().max(index + 1), None);
                unplaced.push((role, index, self.directory_index(directory)));
                total.add(Some(role), 1);
            }
        }
        // Plain followers come last, and fill the gaps that the successors leave.
        unplaced.sort_unstable();
        let mut added = vec![Load::default(); self.loads.len()];
        // In a cluster, shard 0 comes last among equals, because it also runs the controller.
        let first_index = unplaced.first().map_or(0, |it| it.1 as PartitionIndex);
        let last = if self.is_single_node {
            owner_shard(topic_id, first_index, self.shard_count).0
        } else {
            0
        };
        for (role, index, directory) in unplaced {
            let loads = if self.is_single_node {
                &added
            } else {
                &self.loads
            };
            let share = (total.count(role) as u32).div_ceil(self.shard_count.into()) as i32;
            let lowest = loads.iter().map(|it| it.count(role)).min().unwrap_or(0);
            let rank = |shard: &ShardId| {
                let (load, added) = (&loads[shard.index()], &added[shard.index()]);
                let overlap = self.overlap(*shard, directory);
                let has_room = added.count(role) < share + share / IMBALANCE_DIVISOR
                    && load.count(role) <= lowest + lowest / IMBALANCE_DIVISOR + share;
                let is_preferred = overlap > 0 && has_room;
                (
                    !is_preferred,
                    load.rank(added, role),
                    Reverse((overlap, shard.0.wrapping_sub(last))),
                )
            };
            let owner = (0..self.shard_count).map(ShardId).min_by_key(rank);
            let (owner, role) = (owner.expect("a node has a shard"), Some(role));
            self.loads[owner.index()].add(role, 1);
            added[owner.index()].add(role, 1);
            topic[index] = Some(Placed {
                owner,
                moved_to: None,
                folded_from: None,
                role,
            });
        }
        self.topics.insert(topic_id, topic);
    }

    fn directory_index(&mut self, id: DirectoryId) -> usize {
        let known = self.directories.iter().position(|it| *it == id);
        let index = known.unwrap_or_else(|| {
            self.directories.push(id);
            self.directories.len() - 1
        });
        // A replaced disk has a new ID.
        index % self.directory_count
    }

    /// Returns how much of a shard belongs to a directory, if both divide the same line evenly.
    fn overlap(&self, shard: ShardId, directory: usize) -> usize {
        let (shard_length, directory_length) = (self.directory_count, self.loads.len());
        let start = (shard.index() * shard_length).max(directory * directory_length);
        let end = ((shard.index() + 1) * shard_length).min((directory + 1) * directory_length);
        if self.directory_count == 1 {
            0
        } else {
            end.saturating_sub(start)
        }
    }
}

#[cfg(test)]
mod tests;
