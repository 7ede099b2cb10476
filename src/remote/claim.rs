//! The right to change a partition's objects, which passes from one leader to the next.
//!
//! A new leader puts a claim, then reads the newest manifest. A leader puts a manifest, then
//! looks for a later claim; without one, the manifest is *confirmed*. Each side writes before it
//! reads, so either the old leader notices its successor, or the successor builds on that manifest.
//! Only a confirmed manifest justifies deleting anything, in the store or on a local disk.

use std::cell::Cell;
use std::sync::Arc;

use super::keys::{ManifestName, PartitionKeys, SegmentId, Term};
use super::manifest::{MANIFEST_SIZE_MAX, Manifest};
use super::store::{RemoteError, Store};
use crate::io::store::{Lane, StoreError, StoreErrorKind};
use crate::types::{LeaderEpoch, Offset};

/// The previous manifest stays, so that an operator can fall back on it if the newest is corrupt.
const KEPT_MANIFEST_COUNT: usize = 2;

/// Larger manifests are encoded and decoded on a worker thread.
const INLINE_SEGMENTS_MAX: usize = 4096;
const INLINE_SIZE_MAX: usize = 256 << 10;

/// One leader's hold on a partition.
pub(crate) struct Claim {
    pub(super) store: Store,
    pub(super) keys: PartitionKeys,
    pub(super) term: Term,
    /// The newest manifest of the predecessors.
    inherited: Option<ManifestName>,
    /// A number is never used again, because a request that failed may still arrive.
    next_sequence: Cell<u64>,
    next_segment: Cell<u32>,
}

/// Returns a partition's claims and manifests, oldest first.
pub(super) async fn list_names(
    store: &Store,
    keys: &PartitionKeys,
) -> Result<Vec<ManifestName>, RemoteError> {
    let listed = store.list_all(&keys.manifests()).await?;
    let mut names: Vec<_> = (listed.iter())
        .filter_map(|key| ManifestName::parse(key))
        .collect();
    names.sort_unstable();
    Ok(names)
}

fn newest_manifest(names: &[ManifestName]) -> Option<ManifestName> {
    names.iter().rfind(|it| it.sequence.is_some()).copied()
}

pub(super) async fn read_manifest(store: &Store, key: &str) -> Result<Manifest, RemoteError> {
    let bytes = store.get(Lane::Metadata, key, MANIFEST_SIZE_MAX).await?;
    let is_small = bytes.len() <= INLINE_SIZE_MAX;
    let decode = move || Manifest::decode(&bytes);
    let decoded = if is_small {
        decode()
    } else {
        store.reactor().beside(decode).await
    };
    decoded.map_err(|error| store.corrupt(key, error))
}

/// Reads the manifest `name`. Without one the partition must be new, because a leader writes a
/// manifest before its first segment.
async fn read_named(
    store: &Store,
    keys: &PartitionKeys,
    name: Option<ManifestName>,
) -> Result<Option<(Term, Manifest)>, RemoteError> {
    if let Some(name) = name {
        let manifest = read_manifest(store, &keys.manifest(name)).await?;
        return Ok(Some((name.term, manifest)));
    }
    if store.list(&keys.segments(), None).await?.keys.is_empty() {
        return Ok(None);
    }
    let message = format!(
        "{} has segments but no manifest; restore its manifests/ objects, or delete its segments/ \
         objects to give up their records",
        store.url_of(&keys.prefix)
    );
    Err(StoreError::new(StoreErrorKind::Corrupt, message).into())
}

/// Reads a partition's newest manifest and its writer's term, without a claim. It is at least as
/// new as every manifest that was confirmed before the call.
pub(crate) async fn read_newest(
    store: &Store,
    keys: &PartitionKeys,
) -> Result<Option<(Term, Manifest)>, RemoteError> {
    let names = list_names(store, keys).await?;
    read_named(store, keys, newest_manifest(&names)).await
}

impl Claim {
    /// Fences all earlier leaders of the partition.
    pub(crate) async fn acquire(
        store: &Store,
        keys: &PartitionKeys,
        generation: u64,
        leader_epoch: LeaderEpoch,
    ) -> Result<Claim, RemoteError> {
        let mut claim = Claim {
            store: store.clone(),
            keys: keys.clone(),
            term: Term {
                generation,
                leader_epoch,
                claim: 0,
            },
            inherited: None,
            next_sequence: Cell::new(0),
            next_segment: Cell::new(0),
        };
        if let Some(latest) = list_names(store, keys).await?.last().map(|it| it.term) {
            if (latest.generation, latest.leader_epoch) == (generation, leader_epoch) {
                claim.term.claim = latest.claim.saturating_add(1);
            }
            if latest >= claim.term {
                return Err(claim.superseded(latest));
            }
        }
        let key = keys.manifest(claim.name(None));
        store.put(Lane::Metadata, key, Vec::new()).await?;
        claim.inherited = newest_manifest(&claim.check().await?);
        Ok(claim)
    }

    pub(super) fn name(&self, sequence: Option<u64>) -> ManifestName {
        let term = self.term;
        ManifestName { term, sequence }
    }

    fn superseded(&self, by: Term) -> RemoteError {
        let url = self.store.url_of(&self.keys.prefix);
        if by.generation > self.term.generation {
            return RemoteError::TakenOver { url };
        }
        RemoteError::Superseded { url, by }
    }

    /// Fails if another writer has taken the partition. Returns its claims and manifests.
    pub(crate) async fn check(&self) -> Result<Vec<ManifestName>, RemoteError> {
        let names = list_names(&self.store, &self.keys).await?;
        match names.last() {
            Some(latest) if latest.term > self.term => Err(self.superseded(latest.term)),
            // The deletion of a topic removes its own claim last.
            _ if !names.contains(&self.name(None)) => Err(self.superseded(self.term)),
            _ => Ok(names),
        }
    }

    /// Reads the manifest that the predecessors left, and its writer's term.
    pub(crate) async fn read_inherited(&self) -> Result<Option<(Term, Manifest)>, RemoteError> {
        read_named(&self.store, &self.keys, self.inherited).await
    }

    /// Returns a name for an upload that no other has.
    pub(crate) fn segment_id(&self, base_offset: Offset) -> SegmentId {
        SegmentId {
            base_offset,
            term: self.term,
            number: self.next_segment.replace(self.next_segment.get() + 1),
        }
    }

    /// Writes and confirms a manifest. After an error, a successor may or may not build on it, so
    /// nothing that it lists may be deleted until a later one is confirmed.
    pub(crate) async fn commit(&self, manifest: &Arc<Manifest>) -> Result<(), RemoteError> {
        let name = self.next_name();
        self.put(self.keys.manifest(name), manifest).await?;
        let names = self.check().await?;
        if !names.contains(&name) {
            let key = self.keys.manifest(name);
            let fault =
                "a listing omits it after its upload; the store must be strongly consistent";
            return Err(self.store.corrupt(&key, fault));
        }
        let (manifests, claims): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|it| it.sequence.is_some());
        let old_count = manifests.len().saturating_sub(KEPT_MANIFEST_COUNT);
        let old_claims = claims.iter().filter(|it| it.term < self.term);
        let outdated = manifests[..old_count].iter().chain(old_claims);
        let keys: Vec<_> = outdated.map(|&it| self.keys.manifest(it)).collect();
        if let Err(error) = self.store.delete(&keys).await {
            tracing::debug!(%error, "failed to delete old manifests; the next commit will retry");
        }
        Ok(())
    }

    /// Saves a manifest whose segments must not be collected. Returns its URL.
    pub(crate) async fn quarantine(&self, manifest: &Arc<Manifest>) -> Result<String, RemoteError> {
        let key = format!("{}{}", self.keys.quarantine(), self.next_name());
        self.put(key.clone(), manifest).await?;
        Ok(self.store.url_of(&key))
    }

    fn next_name(&self) -> ManifestName {
        self.name(Some(
            self.next_sequence.replace(self.next_sequence.get() + 1),
        ))
    }

    async fn put(&self, key: String, manifest: &Arc<Manifest>) -> Result<(), RemoteError> {
        let bytes = if manifest.segments().len() <= INLINE_SEGMENTS_MAX {
            manifest.encode()
        } else {
            let shared = Arc::clone(manifest);
            self.store.reactor().beside(move || shared.encode()).await
        };
        self.store
            .put(Lane::Metadata, key, vec![bytes.into()])
            .await
    }
}
