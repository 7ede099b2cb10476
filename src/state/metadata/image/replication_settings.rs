//! The replication factor and min ISR in effect. Leaders, followers and the controller derive them
//! from the same metadata.

use std::sync::Arc;

use ringlog_config::Settings;
use ringlog_protocol::types::{NodeId, Release, TopicId, TopicIdPartition};

use super::{MetadataImage, TopicImage};
use crate::metadata::ConfigResource;

pub const DEFAULT_FACTOR_KEY: &str = "default.replication.factor";
pub const MIN_ISR_KEY: &str = "min.insync.replicas";

/// Returns the min ISR of a partition for which no setting gives one. It is never so high that one
/// broker's restart stops writes.
pub fn default_min_isr(replication_factor: usize) -> usize {
    if replication_factor >= 3 { 2 } else { 1 }
}

impl MetadataImage {
    /// Returns the replication factor in `key`. Unless that is set, the number of brokers caps it,
    /// including `awaited_count` that have yet to register.
    pub fn factor_in(&self, settings: &Settings, key: &str, awaited_count: usize) -> usize {
        let factor = settings.number(key) as usize;
        if settings.is_set(key) {
            return factor;
        }
        factor
            .min(self.usable_broker_count() + awaited_count)
            .max(1)
    }

    /// Returns whether [`default_min_isr`] applies. Releases before 0.9.0 assume 1, and all nodes
    /// must agree.
    pub fn has_default_min_isr(&self) -> bool {
        self.finalized_release() >= Release::V0_9
    }

    /// Returns the min ISR of a partition with this replication factor, unless a setting gives one.
    pub fn min_isr_unless_set(&self, replication_factor: usize) -> usize {
        if self.has_default_min_isr() {
            default_min_isr(replication_factor)
        } else {
            1
        }
    }

    /// Returns the number of replicas, without those that a reassignment is adding.
    pub fn replication_factor(&self, of: TopicIdPartition) -> usize {
        let replica_count = self.partition(of).map_or(0, |it| it.replicas.len());
        replica_count - self.partition_extra(of).adding.len()
    }

    /// Returns the highest [replication factor](Self::replication_factor) of a topic's partitions.
    pub fn highest_replication_factor(&self, topic: &TopicImage) -> usize {
        let topic_id = topic.topic_id;
        let factors = (0..topic.partitions.len() as i32).map(|partition| {
            self.replication_factor(TopicIdPartition {
                topic_id,
                partition,
            })
        });
        factors.max().unwrap_or(0)
    }

    /// Returns the min ISR that a broker applies when it leads a partition of this topic, which has
    /// `replication_factor` replicas. It is at least 1, and at most that factor.
    pub fn min_isr_on(&self, id: NodeId, topic_id: TopicId, replication_factor: usize) -> usize {
        let stored = |resource: ConfigResource| -> Option<u32> {
            let text = self.config(&resource)?.get(MIN_ISR_KEY)?;
            text.trim().parse().ok()
        };
        let configured = self
            .topic(topic_id)
            .and_then(|topic| stored(ConfigResource::topic(Arc::clone(&topic.name))))
            .or_else(|| stored(ConfigResource::broker(id)))
            .or_else(|| stored(ConfigResource::cluster()))
            .or_else(|| self.broker_status(id)?.min_insync_replicas);
        let min_isr = configured.map_or_else(
            || self.min_isr_unless_set(replication_factor),
            |it| it as usize,
        );
        min_isr.min(replication_factor).max(1)
    }

    /// Returns the smallest min ISR that any of the registered `brokers` applies.
    pub fn lowest_min_isr(&self, brokers: &[NodeId], topic_id: TopicId, factor: usize) -> usize {
        self.min_isrs(brokers, topic_id, factor).min().unwrap_or(1)
    }

    /// Returns the largest min ISR that any of the registered `brokers` applies.
    pub fn highest_min_isr(&self, brokers: &[NodeId], topic_id: TopicId, factor: usize) -> usize {
        self.min_isrs(brokers, topic_id, factor).max().unwrap_or(1)
    }

    fn min_isrs(
        &self,
        brokers: &[NodeId],
        topic_id: TopicId,
        factor: usize,
    ) -> impl Iterator<Item = usize> {
        let registered = brokers.iter().filter(|id| self.broker(**id).is_some());
        registered.map(move |&id| self.min_isr_on(id, topic_id, factor))
    }

    /// Returns whether any replica, as the leader, would reject writes with `acks=all`.
    pub fn is_under_min_isr(&self, of: TopicIdPartition) -> bool {
        let factor = self.replication_factor(of);
        self.partition(of).is_some_and(|state| {
            state.isr.len() < self.highest_min_isr(&state.replicas, of.topic_id, factor)
        })
    }
}
