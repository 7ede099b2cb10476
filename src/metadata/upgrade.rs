//! Whether nodes of the previous release may still have to read what this node writes.

use super::image::MetadataImage;

/// The metadata version of release 0.2.0, which is that of Kafka 4.1.
const PREVIOUS_LEVEL: i16 = 27;

impl MetadataImage {
    /// Whether records, settings and messages that the previous release rejects may be used.
    pub(crate) fn is_upgrade_finalized(&self) -> bool {
        let level = self.features().get("metadata.version");
        level.is_none_or(|level| *level > PREVIOUS_LEVEL)
    }
}
