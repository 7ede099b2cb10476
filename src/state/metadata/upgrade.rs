//! Which releases may still have to read what this node writes.

use ringlog_config::{Overrides, previous_release};
use ringlog_protocol::types::Release;
use ringlog_protocol::{METADATA_VERSION, RINGLOG_VERSION};

use super::image::MetadataImage;
use super::record::FeatureRecord;

impl MetadataImage {
    /// Returns the newest release whose records, settings and messages may be used.
    pub fn finalized_release(&self) -> Release {
        let level = |name| self.features().get(name).copied();
        Release::with_levels(
            level(METADATA_VERSION).unwrap_or(Release::CURRENT.metadata_level()),
            level(RINGLOG_VERSION).unwrap_or(0),
        )
    }

    /// Fails with a message for the client until `release` is finalized. `what` begins a sentence.
    pub fn check_finalized(&self, release: Release, what: &str) -> Result<(), String> {
        if self.finalized_release() >= release {
            return Ok(());
        }
        Err(format!(
            "{what} needs a finalized upgrade. Upgrade every node, then run `ringlog cluster \
             finalize`."
        ))
    }

    /// Checks that every node can apply the settings of a topic, broker or group.
    pub fn check_storable(&self, current: &Overrides, wanted: &Overrides) -> Result<(), String> {
        for (name, value) in wanted {
            if current.get(name) != Some(value) {
                let (release, what) = previous_release::requirement(name, value);
                self.check_finalized(release, &what)?;
            }
        }
        Ok(())
    }
}

impl FeatureRecord {
    /// Returns the records that finalize `release`.
    pub fn finalizing(release: Release) -> impl Iterator<Item = FeatureRecord> {
        let levels = [
            (METADATA_VERSION, release.metadata_level()),
            (RINGLOG_VERSION, release.ringlog_level()),
        ];
        let levels = levels.into_iter().filter(|(_, level)| *level > 0);
        levels.map(|(name, level)| FeatureRecord {
            name: name.into(),
            level,
        })
    }

    /// Returns the oldest release that may read this record.
    pub(super) fn release(&self) -> Release {
        match &*self.name {
            METADATA_VERSION => Release::with_levels(self.level, 0),
            RINGLOG_VERSION => Release::with_levels(i16::MAX, self.level),
            _ => Release::V0_2,
        }
    }
}
