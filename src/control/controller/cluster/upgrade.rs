//! Finalizes an upgrade once every node runs this release.

use std::collections::BTreeMap;

use ringlog_base::types::{KafkaErrorCode, NodeId, Release};
use ringlog_machines::metadata::{AnyRecord, FeatureRecord, MetadataRecord};

use super::draft::Draft;
use super::request::Rejection;
use crate::controller::Controller;

impl Controller {
    /// Sets the feature levels of a new cluster. Call it after [`Controller::activate`].
    #[doc(hidden)]
    pub fn set_first_release(&mut self, release: Release) {
        self.soft.first_release = Some(release);
    }

    /// Records the release of each node that the quorum's leader knows.
    #[doc(hidden)]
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
        self.check_node_releases(release).map_err(|reason| {
            let message = format!("The upgrade cannot be finalized: {reason}");
            Rejection(KafkaErrorCode::INVALID_UPDATE_VERSION, message)
        })?;
        if validate_only {
            return Ok(());
        }
        draft.notices.push(format!(
            "finalized the upgrade to release {release}; older releases can no longer read the \
             metadata"
        ));
        FeatureRecord::finalizing(release)
            .try_for_each(|record| draft.apply(AnyRecord::Base(MetadataRecord::Feature(record))))
    }

    /// Fails with the reason and the remedy unless every node runs `wanted`. A node that is down
    /// counts against that, because it may return with either release.
    pub(in crate::controller) fn check_node_releases(&self, wanted: Release) -> Result<(), String> {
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
