//! Deletes the objects of segments that have expired, or whose upload was never confirmed.

use std::collections::BTreeSet;
use std::ops::Range;

use super::claim::{Claim, read_manifest};
use super::keys::{ManifestName, PartitionKeys, SegmentId};
use super::manifest::Manifest;
use super::store::{RemoteError, Store};
use crate::io::store::{StoreError, StoreErrorKind};
use crate::types::Offset;

/// Where to look. Keys sort by offset, so neither choice has to list a whole partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Scan {
    /// Before the manifest's first segment.
    Expired,
    /// From this base offset on.
    From(Offset),
}

/// Passes each quarantined manifest of a partition to `visit`.
pub(crate) async fn read_quarantine(
    store: &Store,
    keys: &PartitionKeys,
    mut visit: impl FnMut(Manifest),
) -> Result<(), RemoteError> {
    for key in store.list_all(&keys.quarantine()).await? {
        if ManifestName::parse(&key).is_some() {
            visit(read_manifest(store, &key).await?);
        }
    }
    Ok(())
}

impl Claim {
    /// Deletes the segments of this and earlier terms that `manifest` does not list, if they
    /// begin below its start, in one of its segments, or in the `local` log. It fails while there
    /// are [`Claim::strays`], which may list them.
    ///
    /// **Invariant:** `manifest` is confirmed, no later one lists more, and this term uploads
    /// nothing meanwhile.
    pub(crate) async fn collect(
        &self,
        manifest: &Manifest,
        local: &Range<Offset>,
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
        let is_redundant = |offset| {
            offset < manifest.start_offset()
                || manifest.segment_of(offset).is_some()
                || local.contains(&offset)
        };
        let is_orphan = |id: SegmentId| {
            id.term <= self.term && !manifest.contains(id) && is_redundant(id.base_offset)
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
            if !page.keys.is_empty() && !self.strays(&self.check().await?).is_empty() {
                let url = self.store.url_of(&self.keys.manifests());
                let message = format!("a manifest arrived in {url} during the search for orphans");
                return Err(StoreError::new(StoreErrorKind::Unavailable, message).into());
            }
            self.store.delete(&page.keys).await?;
            if page.is_last || last.is_some_and(is_beyond) {
                return Ok(());
            }
        }
    }

    pub(crate) async fn quarantined_segments(&self) -> Result<BTreeSet<SegmentId>, RemoteError> {
        let mut ids = BTreeSet::new();
        let add = |manifest: Manifest| ids.extend(manifest.segments().iter().map(|it| it.id));
        read_quarantine(&self.store, &self.keys, add).await?;
        Ok(ids)
    }

    /// Deletes the manifests of earlier terms and those in quarantine, so that their segments can
    /// be collected.
    pub(crate) async fn forget_history(&self) -> Result<(), RemoteError> {
        let is_earlier = |key: &str| ManifestName::parse(key).is_some_and(|it| it.term < self.term);
        for prefix in [self.keys.manifests(), self.keys.quarantine()] {
            self.store.delete_where(&prefix, is_earlier).await?;
        }
        Ok(())
    }
}
