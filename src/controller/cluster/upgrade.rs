//! Finalizes an upgrade once every node runs this release.

use std::collections::BTreeMap;

use ringlog_protocol::types::{KafkaErrorCode, NodeId, Release};
use ringlog_state::metadata::{
    BrokerStatus, ClusterRecord, FeatureRecord, MetadataImage, MetadataRecord, RegisterBroker,
};

use super::draft::{Draft, all_partitions, partition_name};
use super::request::Rejection;
use crate::Controller;

impl Controller {
    /// Sets the feature levels of a new cluster. Call it after [`Controller::activate`].
    pub fn set_first_release(&mut self, release: Release) {
        self.soft.first_release = Some(release);
    }

    /// Records the release of each node that the quorum's leader knows.
    pub fn set_node_releases(&mut self, releases: BTreeMap<NodeId, Option<Release>>) {
        self.soft.node_releases = releases;
    }

    pub(super) fn finalize_upgrade(
        &self,
        draft: &mut Draft,
        release: Release,
        validate_only: bool,
    ) -> Result<(), Rejection> {
        if self.image.finalized_release() >= release {
            return Ok(());
        }
        self.check_node_releases(release).map_err(rejection)?;
        let mut trial = Draft::new(&self.image, draft.now, draft.index);
        let next = if validate_only { &mut trial } else { draft };
        for record in FeatureRecord::finalizing(release) {
            next.apply(MetadataRecord::Feature(record))?;
        }
        for broker in self.image.brokers() {
            self.record_unset_min_isr(next, broker.node_id)?;
        }
        self.check_min_isrs(&next.image).map_err(rejection)?;
        next.notices.push(format!(
            "finalized the upgrade to release {release}; older releases can no longer read the \
             metadata"
        ));
        Ok(())
    }

    /// Corrects a registration in which an older controller has stored a min ISR that is not set.
    pub(super) fn record_unset_min_isr(
        &self,
        draft: &mut Draft,
        id: NodeId,
    ) -> Result<(), Rejection> {
        let session = self.soft.sessions.get(&id);
        let image = &draft.image;
        if session.is_some_and(|it| it.is_min_isr_unset)
            && let Some((broker, status)) = image.broker(id).zip(image.broker_status(id))
            && status.min_insync_replicas.is_some()
            && image.has_default_min_isr()
        {
            let status = BrokerStatus {
                min_insync_replicas: None,
                ..status.clone()
            };
            let record = ClusterRecord::Register(RegisterBroker::clone(broker), status);
            draft.apply(MetadataRecord::Cluster(record))?;
        }
        Ok(())
    }

    /// Fails with the reason and the remedy if a partition would stop taking writes with `next`.
    fn check_min_isrs(&self, next: &MetadataImage) -> Result<(), String> {
        let falls_below = |of: &_| next.is_under_min_isr(*of) && !self.image.is_under_min_isr(*of);
        let mut partitions = all_partitions(next).map(|it| it.0).filter(falls_below);
        let Some(first) = partitions.next() else {
            return Ok(());
        };
        Err(format!(
            "{} partition(s), such as {}, have one in-sync replica and would reject writes, \
             because min.insync.replicas becomes 2. Wait until `ringlog cluster status` lists no \
             under-replicated partition, or set that key.",
            partitions.count() + 1,
            partition_name(next, first)
        ))
    }

    /// Fails with the reason and the remedy unless every node runs `wanted`. A node that is down
    /// counts against that, because it may return with either release.
    pub(crate) fn check_node_releases(&self, wanted: Release) -> Result<(), String> {
        if self.cluster.is_none() || self.image.finalized_release() >= wanted {
            return Ok(());
        }
        let mut releases = self.soft.node_releases.clone();
        for broker in self.image.brokers() {
            let release = releases.entry(broker.node_id).or_default();
            *release = release.filter(|_| self.image.is_unfenced(broker.node_id));
        }
        let obstacles = releases
            .into_iter()
            .filter_map(|(id, release)| match release {
                Some(release) if release >= wanted => None,
                Some(_) => Some(format!("node {id} runs an older release")),
                None => Some(format!("node {id} is not running or not ready")),
            });
        let obstacles: Vec<String> = obstacles.collect();
        if obstacles.is_empty() {
            return Ok(());
        }
        Err(format!(
            "{}. Start every node with this release, or remove it with `ringlog cluster \
             decommission`.",
            obstacles.join(", ")
        ))
    }
}

fn rejection(reason: String) -> Rejection {
    let message = format!("The upgrade cannot be finalized: {reason}");
    Rejection(KafkaErrorCode::INVALID_UPDATE_VERSION, message)
}
