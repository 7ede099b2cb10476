//! Deletes the objects of segments that have expired, or whose upload was never confirmed.

use std::collections::BTreeSet;

use ringlog_io::store::{Lane, StoreError, StoreErrorKind};
use ringlog_protocol::types::Offset;

use super::claim::{Claim, read_manifest};
use super::index::{INDEX_SIZE_MAX, SegmentIndex};
use super::keys::{ManifestName, PartitionKeys, SegmentId, parse_gap};
use super::manifest::Manifest;
use super::rules::{Collector, Fate};
use super::store::{RemoteError, Store};

/// Where to look. Keys sort by offset, so neither choice has to list a whole partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scan {
    /// Before the manifest's first segment.
    Expired,
    /// From this base offset on.
    From(Offset),
}

/// Passes each quarantined manifest of a partition to `visit`.
pub async fn read_quarantine(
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
    /// Deletes the segments that `manifest` does not list: those of this term, and those of earlier
    /// terms if they have expired or the history is being purged. It fails while there are
    /// [`Claim::strays`], which may list them.
    ///
    /// **Invariant:** `manifest` is confirmed, no later one lists more, and this term uploads
    /// nothing meanwhile.
    pub async fn collect(
        &self,
        manifest: &Manifest,
        is_purging: bool,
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
        let collector = Collector {
            term: self.term,
            manifest,
            is_purging,
        };
        let (mut protected, mut previous, mut first_kept) = (None, None, None);
        // A segment may continue on the next page, after its index has been deleted.
        let mut is_deleted = false;
        loop {
            let mut page = self.store.list(&self.keys.segments(), start_after).await?;
            start_after = page.keys.last().cloned();
            let last = start_after.as_deref().and_then(SegmentId::parse);
            for key in std::mem::take(&mut page.keys) {
                let Some(id) = SegmentId::parse(&key).filter(|it| collector.is_orphan(*it)) else {
                    continue;
                };
                if protected.is_none() {
                    protected = Some((self.quarantined_segments().await?, self.check().await?));
                }
                let Some((_, listing)) = protected.as_ref().filter(|it| !it.0.contains(&id)) else {
                    continue;
                };
                if previous.replace(id) != Some(id) {
                    is_deleted = match collector.fate(id, listing.is_in_gap(id.base_offset)) {
                        Fate::ByIndex => self.ends_by(id, manifest.start_offset()).await?,
                        fate => fate == Fate::Deleted,
                    };
                }
                if is_deleted {
                    page.keys.push(key);
                } else if first_kept.is_none() && scan != Scan::Expired {
                    first_kept = Some(self.store.url_of(&key));
                }
            }
            if !page.keys.is_empty() && !self.strays(&self.check().await?).is_empty() {
                let url = self.store.url_of(&self.keys.manifests());
                let message = format!("a manifest arrived in {url} during the search for orphans");
                return Err(StoreError::new(StoreErrorKind::Unavailable, message).into());
            }
            self.store.delete(&page.keys).await?;
            if page.is_last || last.is_some_and(is_beyond) {
                break;
            }
        }
        if let Some(first) = first_kept {
            logging::warn!(%first,
                "keeping segments that no manifest lists; an earlier leader's upload was \
                 interrupted, or a copy of the store is unfinished");
        }
        Ok(())
    }

    /// Returns whether a segment's index shows that it has no record from `start` on.
    async fn ends_by(&self, id: SegmentId, start: Offset) -> Result<bool, RemoteError> {
        let key = self.keys.index(id);
        match self.store.get(Lane::Metadata, &key, INDEX_SIZE_MAX).await {
            Err(error) if error.is_bad_object() => Ok(false),
            read => read.map(|it| SegmentIndex::end_offset_in(&it).is_some_and(|end| end <= start)),
        }
    }

    pub async fn quarantined_segments(&self) -> Result<BTreeSet<SegmentId>, RemoteError> {
        let mut ids = BTreeSet::new();
        let add = |manifest: Manifest| ids.extend(manifest.segments().iter().map(|it| it.id));
        read_quarantine(&self.store, &self.keys, add).await?;
        Ok(ids)
    }

    /// Deletes the gaps, the manifests of earlier terms and those in quarantine, so that their
    /// segments can be collected.
    pub async fn forget_history(&self) -> Result<(), RemoteError> {
        let is_earlier = |key: &str| {
            parse_gap(key).is_some()
                || ManifestName::parse(key).is_some_and(|it| it.term < self.term)
        };
        for prefix in [self.keys.manifests(), self.keys.quarantine()] {
            self.store.delete_where(&prefix, is_earlier).await?;
        }
        Ok(())
    }
}
