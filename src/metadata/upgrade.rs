//! Whether nodes of the previous release may still have to read what this node writes.

use super::image::MetadataImage;
use super::record::FeatureRecord;
use crate::config::{Overrides, previous_release};
use crate::protocol::{METADATA_VERSION, PREVIOUS_METADATA_LEVEL};

impl MetadataImage {
    /// Whether records, settings and messages that the previous release rejects may be used.
    pub(crate) fn is_upgrade_finalized(&self) -> bool {
        let level = self.features().get(METADATA_VERSION);
        level.is_none_or(|level| *level > PREVIOUS_METADATA_LEVEL)
    }

    /// Fails with a message for the client until then. `what` begins a sentence.
    pub(crate) fn check_finalized(&self, what: &str) -> Result<(), String> {
        if self.is_upgrade_finalized() {
            return Ok(());
        }
        Err(format!(
            "{what} needs a finalized upgrade. Upgrade every node, then run `ringlog cluster \
             finalize`."
        ))
    }

    /// Checks that every node can apply the settings of a topic, broker or group.
    pub(crate) fn check_storable(
        &self,
        current: &Overrides,
        wanted: &Overrides,
    ) -> Result<(), String> {
        if self.is_upgrade_finalized() {
            return Ok(());
        }
        let changed = wanted
            .iter()
            .filter(|(name, value)| current.get(*name) != Some(*value));
        let mut obstacles =
            changed.filter_map(|(name, value)| previous_release::obstacle(name, value));
        obstacles.try_for_each(|what| self.check_finalized(&what))
    }
}

impl FeatureRecord {
    pub(crate) fn metadata_version(level: i16) -> FeatureRecord {
        FeatureRecord {
            name: METADATA_VERSION.into(),
            level,
        }
    }

    pub(super) fn finalizes_upgrade(&self) -> bool {
        &*self.name == METADATA_VERSION && self.level > PREVIOUS_METADATA_LEVEL
    }
}
