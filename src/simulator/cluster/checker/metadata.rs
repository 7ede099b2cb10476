//! Checks every metadata image that any shard applies, and tracks each partition's latest state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringlog_protocol::types::{
    DirectoryId, LeaderEpoch, MoveReason, NodeId, ShardId, TopicId, TopicIdPartition,
};
use ringlog_state::metadata::{MetadataImage, PartitionImage, TopicImage};

use super::Verdict;
use super::loss::LossRules;
use crate::cluster::event::Event;
use crate::cluster::plan::{Plan, TopicPlan};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::cluster) struct PartitionState {
    pub(in crate::cluster) leader: NodeId,
    pub(in crate::cluster) leader_epoch: LeaderEpoch,
    partition_epoch: i32,
    pub(in crate::cluster) replicas: Vec<NodeId>,
    pub(in crate::cluster) isr: Vec<NodeId>,
    pub(in crate::cluster) elr: Vec<NodeId>,
    last_known_elr: Vec<NodeId>,
    pub(in crate::cluster) directories: Vec<DirectoryId>,
    pub(in crate::cluster) adding: Vec<NodeId>,
    removing: Vec<NodeId>,
    pub(in crate::cluster) has_unclean_history: bool,
    unclean_epoch: Option<LeaderEpoch>,
    pub(in crate::cluster) move_reason: Option<MoveReason>,
}

impl PartitionState {
    fn new(image: &MetadataImage, of: TopicIdPartition, partition: &PartitionImage) -> Self {
        let extra = image.partition_extra(of);
        PartitionState {
            leader: partition.leader,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            replicas: partition.replicas.clone(),
            isr: partition.isr.clone(),
            elr: extra.elr.clone(),
            last_known_elr: extra.last_known_elr.clone(),
            directories: partition.directories.clone(),
            adding: extra.adding.clone(),
            removing: extra.removing.clone(),
            has_unclean_history: extra.has_unclean_history,
            unclean_epoch: extra.unclean_epoch,
            move_reason: extra.move_reason,
        }
    }

    /// A single node raises only the leader epoch when it restarts.
    fn version(&self) -> (i32, LeaderEpoch) {
        (self.partition_epoch, self.leader_epoch)
    }

    fn min_isr(&self, topic: &TopicPlan) -> usize {
        topic.min_isr.min(self.replicas.len() - self.adding.len())
    }

    pub(in crate::cluster) fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    pub(in crate::cluster) fn is_in_sync(&self) -> bool {
        self.leader >= 0 && self.isr.len() == self.replicas.len() && !self.is_reassigning()
    }

    fn validate(&self, image: &MetadataImage, topic: &TopicPlan) -> Result<(), &'static str> {
        let members: BTreeSet<_> = self.isr.iter().chain(&self.elr).collect();
        if members.len() != self.isr.len() + self.elr.len() {
            Err("a replica occurs twice in the ISR and the ELR")
        } else if members.iter().any(|id| !self.replicas.contains(id)) {
            Err("an ISR or ELR member is not a replica")
        } else if self.leader >= 0 && !self.isr.contains(&self.leader) {
            Err("the leader is not in the ISR")
        } else if self.isr.iter().any(|&id| !image.is_unfenced(id)) {
            Err("an ISR member is fenced")
        } else if self.isr.len() >= self.min_isr(topic) && !self.elr.is_empty() {
            Err("the ELR is not empty although the ISR has its minimum size")
        } else {
            Ok(())
        }
    }
}

pub(in crate::cluster) struct PartitionHistory {
    /// `topic-partition`.
    pub(in crate::cluster) name: String,
    pub(in crate::cluster) topic: TopicPlan,
    pub(in crate::cluster) latest: PartitionState,
    pub(in crate::cluster) loss: LossRules,
    versions: BTreeMap<(i32, LeaderEpoch), PartitionState>,
}

impl PartitionHistory {
    fn record(&mut self, state: PartitionState, count: &dyn Fn(Event)) -> Verdict {
        let version = state.version();
        let before = self.versions.range(..=version).next_back();
        let after = self.versions.range(version..).next();
        for (_, other) in before.into_iter().chain(after) {
            let order = other.version().cmp(&version);
            let fault = if order.is_eq() && *other != state {
                "two nodes disagree about one partition epoch"
            } else if other.leader_epoch == state.leader_epoch && other.leader != state.leader {
                "one leader epoch has two leaders"
            } else if order.is_ne()
                && other.leader_epoch.cmp(&state.leader_epoch) == order.reverse()
            {
                "the leader epoch decreased"
            } else {
                continue;
            };
            return Err(format!("{fault}: {other:?} and {state:?}"));
        }
        self.loss
            .assigned(&state.replicas, state.min_isr(&self.topic));
        if version > self.latest.version() {
            logging::debug!("{}: {state:?}", self.name);
            count_changes(&self.latest, &state, count);
            self.latest = state.clone();
        }
        self.versions.insert(version, state);
        Ok(())
    }

    /// Returns whether a directory's name is the partition's with a suffix, such as `.ID-future`.
    pub(in crate::cluster) fn is_set_aside_as(&self, directory: &str) -> bool {
        directory
            .strip_prefix(&self.name)
            .is_some_and(|it| it.starts_with('.'))
    }

    /// Whether a leader was ever elected from outside the ISR and the ELR.
    pub(in crate::cluster) fn was_ever_unclean(&self) -> bool {
        self.versions
            .values()
            .any(|it| it.has_unclean_history || it.unclean_epoch.is_some())
    }
}

/// Only a placement that an operator has `requested` may put more replicas into one rack.
fn check_racks(
    rack_count: NodeId,
    old: &PartitionState,
    new: &PartitionState,
    requested: &[BTreeSet<NodeId>],
) -> Verdict {
    let without = |state: &PartitionState, excluded: &[NodeId]| {
        BTreeSet::from_iter(
            state
                .replicas
                .iter()
                .copied()
                .filter(|it| !excluded.contains(it)),
        )
    };
    let surplus = |ids: &BTreeSet<NodeId>| {
        let racks = ids
            .iter()
            .map(|id| id.checked_rem(rack_count).unwrap_or(*id));
        ids.len() - BTreeSet::from_iter(racks).len()
    };
    let (before, now) = (without(old, &old.adding), without(new, &new.adding));
    let is_worse = surplus(&now) > surplus(&before) && !requested.contains(&now);
    let will_be_worse =
        new.move_reason.is_some() && surplus(&without(new, &new.removing)) > surplus(&now);
    if new.version() > old.version() && (is_worse || will_be_worse) {
        return Err(format!(
            "more replicas share a rack: {old:?} became {new:?}"
        ));
    }
    Ok(())
}

fn count_changes(old: &PartitionState, new: &PartitionState, count: &dyn Fn(Event)) {
    if new.leader >= 0 && new.leader != old.leader {
        count(Event::LeaderChanged);
        if old.elr.contains(&new.leader) {
            count(Event::ElectedFromElr);
        } else if old.leader < 0 && old.elr.is_empty() && !old.last_known_elr.is_empty() {
            count(Event::ElectedByLogEnd);
        } else if old.leader < 0 && new.has_unclean_history {
            count(Event::UncleanElection);
        }
    }
    if new.isr.len() < old.isr.len() {
        count(Event::IsrShrank);
    } else if new.isr.len() > old.isr.len() {
        count(Event::IsrExpanded);
    }
    if old.removing.iter().any(|id| !new.replicas.contains(id)) {
        count(Event::ReplicaMoved);
    }
    let is_complete = !old.removing.iter().any(|id| new.replicas.contains(id));
    match (old.move_reason, new.move_reason) {
        (None, Some(MoveReason::Drain)) => count(Event::MovedForDrain),
        (None, Some(MoveReason::DeadBroker)) => count(Event::MovedForDeadBroker),
        (None, Some(MoveReason::Disk)) => count(Event::MovedForDisk),
        (None, Some(MoveReason::Load)) => count(Event::MovedForLoad),
        (Some(_), None) if is_complete => count(Event::MoveCompleted),
        (Some(_), None) => count(Event::MoveAbandoned),
        _ => {}
    }
}

#[derive(Default)]
pub(in crate::cluster) struct MetadataChecker {
    /// Includes the partitions of deleted topics.
    pub(in crate::cluster) partitions: BTreeMap<TopicIdPartition, PartitionHistory>,
    /// Topics whose deletion a client has requested.
    pub(in crate::cluster) deleted: BTreeSet<TopicId>,
    /// The targets of the administrator's reassignments, by the partition's name.
    pub(in crate::cluster) requested: BTreeMap<String, Vec<BTreeSet<NodeId>>>,
    /// Topics whose deletion a shard has applied.
    removed: BTreeSet<TopicId>,
    /// The current image of each shard of each running node.
    views: BTreeMap<(NodeId, ShardId), Arc<MetadataImage>>,
}

impl MetadataChecker {
    pub(in crate::cluster) fn observe(
        &mut self,
        plan: &Plan,
        viewer: (NodeId, ShardId),
        image: Arc<MetadataImage>,
        count: &dyn Fn(Event),
    ) -> Verdict {
        let previous = self.views.insert(viewer, Arc::clone(&image));
        if let Some(previous) = previous {
            self.check_progress(&previous, &image)
                .map_err(|text| format!("on node {}, {text}", viewer.0))?;
            let is_new = previous.degradation(viewer.0).is_none() && viewer.1 == ShardId(0);
            if is_new && image.degradation(viewer.0).is_some() {
                count(Event::BrokerDegraded);
            }
        }
        self.removed.extend(image.deleted_topics());
        for topic in image.topics() {
            let planned = plan.topic(&topic.name);
            let planned = planned.ok_or_else(|| format!("nobody created topic {}", topic.name))?;
            for (of, partition) in partitions_of(topic) {
                let state = PartitionState::new(&image, of, partition);
                let history = self.partitions.entry(of);
                let history = history.or_insert_with(|| PartitionHistory {
                    name: format!("{}-{}", topic.name, of.partition),
                    topic: planned.clone(),
                    latest: state.clone(),
                    loss: LossRules::new(planned),
                    versions: BTreeMap::new(),
                });
                let verdict = match state.validate(&image, planned) {
                    Ok(()) if history.versions.get(&state.version()) == Some(&state) => Ok(()),
                    Ok(()) => {
                        let requested = self.requested.entry(history.name.clone()).or_default();
                        check_racks(plan.rack_count, &history.latest, &state, requested)
                            .and_then(|()| history.record(state, count))
                    }
                    Err(fault) => Err(format!("{fault}: {state:?}")),
                };
                verdict.map_err(|text| format!("{}: {text}", history.name))?;
            }
        }
        Ok(())
    }

    /// A running shard never returns to earlier metadata.
    fn check_progress(&self, old: &MetadataImage, new: &MetadataImage) -> Verdict {
        for topic in old.topics() {
            for (of, before) in partitions_of(topic) {
                let is_valid = match new.partition(of) {
                    Some(now) => now.partition_epoch >= before.partition_epoch,
                    None => self.deleted.contains(&of.topic_id),
                };
                if !is_valid {
                    let (name, now) = (&topic.name, new.partition(of));
                    return Err(format!("topic {name} went from {before:?} to {now:?}"));
                }
            }
        }
        Ok(())
    }

    /// Returns the current image of each running shard.
    pub(in crate::cluster) fn images(&self) -> impl Iterator<Item = &Arc<MetadataImage>> {
        self.views.values()
    }

    pub(in crate::cluster) fn is_removed(&self, topic_id: TopicId) -> bool {
        self.removed.contains(&topic_id)
    }

    pub(in crate::cluster) fn node_ended(&mut self, node: NodeId) {
        self.views.retain(|(id, _), _| *id != node);
    }

    /// The partitions of the topics that no client has tried to delete.
    pub(in crate::cluster) fn live(
        &self,
    ) -> impl Iterator<Item = (TopicIdPartition, &PartitionHistory)> {
        let all = self.partitions.iter().map(|(of, history)| (*of, history));
        all.filter(|(of, _)| !self.deleted.contains(&of.topic_id))
    }

    /// The latest leader epoch, if `node` leads in it and all of its shards know that.
    pub(in crate::cluster) fn epoch_led_by(
        &self,
        node: NodeId,
        of: TopicIdPartition,
    ) -> Option<LeaderEpoch> {
        let latest = &self.partitions.get(&of)?.latest;
        let mut views = self.views.iter().filter(|((id, _), _)| *id == node);
        let is_known = views.all(|(_, image)| {
            let partition = image.partition(of);
            partition.is_some_and(|partition| partition.leader_epoch == latest.leader_epoch)
        });
        (latest.leader == node && is_known).then_some(latest.leader_epoch)
    }

    /// Succeeds if every partition has a leader and a full ISR, and every shard knows it.
    pub(in crate::cluster) fn check_in_sync(&self) -> Verdict {
        for (of, history) in self.live() {
            let (name, latest) = (&history.name, &history.latest);
            if !latest.is_in_sync() {
                return Err(format!("{name} is not in sync: {latest:?}"));
            }
            for ((node, _), image) in &self.views {
                let seen = image.partition(of);
                if seen.is_none_or(|seen| seen.partition_epoch != latest.partition_epoch) {
                    return Err(format!("node {node} has {seen:?} for {name}: {latest:?}"));
                }
            }
        }
        Ok(())
    }

    /// Succeeds if no shard has a deleted topic.
    pub(in crate::cluster) fn check_deletions(&self) -> Verdict {
        for ((node, _), image) in &self.views {
            if let Some(topic) = self.deleted.iter().find_map(|id| image.topic(*id)) {
                return Err(format!("node {node} has the deleted topic {}", topic.name));
            }
        }
        Ok(())
    }

    /// Call when every replica is in sync and intact: earlier losses no longer count.
    pub(in crate::cluster) fn all_in_sync(&mut self) {
        for (of, history) in &mut self.partitions {
            if self.deleted.contains(&of.topic_id) {
                continue;
            }
            let min_isr = history.latest.min_isr(&history.topic);
            history.loss.in_sync(&history.latest.replicas, min_isr);
        }
    }
}

fn partitions_of(topic: &TopicImage) -> impl Iterator<Item = (TopicIdPartition, &PartitionImage)> {
    let topic_id = topic.topic_id;
    let ids = (0..).map(move |partition| TopicIdPartition {
        topic_id,
        partition,
    });
    ids.zip(&topic.partitions)
}
