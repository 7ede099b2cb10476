//! Deletes the objects of segments that have expired, or whose upload was never confirmed.

use std::collections::BTreeSet;

use super::claim::{Claim, read_manifest};
use super::keys::{ManifestName, SegmentId};
use super::manifest::Manifest;
use super::store::RemoteError;
use crate::types::Offset;

/// Where to look. Keys sort by offset, so neither choice has to list a whole partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Scan {
    /// Before the manifest's first segment.
    Expired,
    /// From this base offset on.
    From(Offset),
}

impl Claim {
    /// Deletes the segments of this and earlier terms that `manifest` does not list.
    ///
    /// **Invariant:** `manifest` is confirmed, no later one lists more, and this term uploads
    /// nothing meanwhile.
    pub(crate) async fn collect(
        &self,
        manifest: &Manifest,
        local_start: Offset,
        scan: Scan,
    ) -> Result<(), RemoteError> {
        let (mut start_after, end) = match scan {
            Scan::Expired => (
                None,
                manifest.segments().first().map(|it| it.id.base_offset),
            ),
            Scan::From(offset) => (Some(self.keys.before_segments(offset)), None),
        };
        let is_beyond = |id: SegmentId| end.is_some_and(|end| id.base_offset >= end);
        // An object in a gap of the manifest may be the only copy of its records.
        let is_in_gap = |offset| {
            let has_gaps = !manifest.segments().is_empty();
            has_gaps
                && (manifest.start_offset()..local_start).contains(&offset)
                && manifest.segment_of(offset).is_none()
        };
        let is_orphan = |id: SegmentId| {
            id.term <= self.term && !manifest.contains(id) && !is_in_gap(id.base_offset)
        };
        let mut quarantined = None;
        loop {
            let mut page = self.store.list(&self.keys.segments(), start_after).await?;
            start_after = page.keys.last().cloned();
            let last = start_after.as_deref().and_then(SegmentId::parse);
            page.keys
                .retain(|key| SegmentId::parse(key).is_some_and(is_orphan));
            if !page.keys.is_empty() && quarantined.is_none() {
                quarantined = Some(self.quarantined_segments().await?);
            }
            if let Some(kept) = &quarantined {
                page.keys
                    .retain(|key| SegmentId::parse(key).is_some_and(|id| !kept.contains(&id)));
            }
            self.store.delete(&page.keys).await?;
            if page.is_last || last.is_some_and(is_beyond) {
                return Ok(());
            }
        }
    }

    async fn quarantined_segments(&self) -> Result<BTreeSet<SegmentId>, RemoteError> {
        let mut ids = BTreeSet::new();
        for key in self.store.list_all(&self.keys.quarantine()).await? {
            if ManifestName::parse(&key).is_some() {
                let manifest = read_manifest(&self.store, &key).await?;
                ids.extend(manifest.segments().iter().map(|it| it.id));
            }
        }
        Ok(ids)
    }

    /// Deletes the quarantined manifests, so that their segments can be collected.
    pub(crate) async fn release_quarantine(&self) -> Result<(), RemoteError> {
        let is_earlier =
            |key: &str| ManifestName::parse(key).is_some_and(|it| it.term <= self.term);
        let prefix = self.keys.quarantine();
        self.store.delete_where(&prefix, is_earlier).await
    }
}
