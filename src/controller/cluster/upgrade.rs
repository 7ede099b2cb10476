//! Finalizes an upgrade once every node runs this release.

use std::collections::BTreeMap;

use super::draft::Draft;
use super::request::Rejection;
use crate::controller::Controller;
use crate::metadata::{AnyRecord, FeatureRecord, MetadataRecord};
use crate::protocol::{METADATA_LEVEL, METADATA_VERSION};
use crate::types::{KafkaErrorCode, NodeId};

impl Controller {
    /// Sets the metadata version of a new cluster. Call it after [`Controller::activate`].
    pub(crate) fn set_first_level(&mut self, level: i16) {
        self.soft.first_level = Some(level);
    }

    /// Records the highest metadata version of each node that the quorum's leader knows.
    pub(crate) fn set_node_levels(&mut self, levels: BTreeMap<NodeId, Option<i16>>) {
        self.soft.node_levels = levels;
    }

    pub(super) fn finalize_upgrade(
        &self,
        draft: &mut Draft,
        validate_only: bool,
    ) -> Result<(), Rejection> {
        if self.image.is_upgrade_finalized() {
            return Ok(());
        }
        if self.cluster.is_some() {
            self.check_node_levels()?;
        }
        if validate_only {
            return Ok(());
        }
        draft.notices.push(format!(
            "finalized the upgrade at {METADATA_VERSION} {METADATA_LEVEL}; older releases can no \
             longer read the metadata"
        ));
        let record = FeatureRecord::metadata_version(METADATA_LEVEL);
        draft.apply(AnyRecord::Base(MetadataRecord::Feature(record)))
    }

    /// A node that is down counts against the upgrade, because it may return with either release.
    fn check_node_levels(&self) -> Result<(), Rejection> {
        let mut levels = self.soft.node_levels.clone();
        for broker in self.image.brokers() {
            let level = levels.entry(broker.node_id).or_default();
            *level = level.filter(|_| self.image.is_unfenced(broker.node_id));
        }
        let obstacles = levels.into_iter().filter_map(|(id, level)| match level {
            Some(METADATA_LEVEL..) => None,
            Some(_) => Some(format!("node {id} runs an older release")),
            None => Some(format!("node {id} is not running or not ready")),
        });
        let obstacles: Vec<String> = obstacles.collect();
        if obstacles.is_empty() {
            return Ok(());
        }
        let message = format!(
            "The upgrade cannot be finalized: {}. Start every node with this release, or remove it \
             with `ringlog cluster decommission`.",
            obstacles.join(", ")
        );
        Err(Rejection(KafkaErrorCode::INVALID_UPDATE_VERSION, message))
    }
}
