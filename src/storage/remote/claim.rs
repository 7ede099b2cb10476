//! The right to change a partition's objects, which passes from one leader to the next.
//!
//! A new leader puts a claim, then reads the newest manifest. A leader puts a manifest, then
//! looks for a later claim; without one, the manifest is *confirmed*. Each side writes before it
//! reads, so either the old leader notices its successor, or the successor builds on that manifest.
//! Only a confirmed manifest justifies deleting anything, in the store or on a local disk.

use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;

use ringlog_io::store::{Lane, StoreError, StoreErrorKind};
use ringlog_protocol::types::Offset;

use super::keys::{ManifestName, PartitionKeys, SegmentId, Term, parse_gap};
use super::manifest::{MANIFEST_SIZE_MAX, Manifest};
use super::store::{RemoteError, Store};

/// The previous manifest stays, so that an operator can fall back on it if the newest is corrupt.
const KEPT_MANIFEST_COUNT: usize = 2;

/// Larger manifests are encoded and decoded on a worker thread.
const INLINE_SEGMENTS_MAX: usize = 4096;
const INLINE_SIZE_MAX: usize = 256 << 10;

/// A claim's number rises by a random step up to this. Two copies of a node reach the same leader
/// epochs, and their objects must not overwrite each other if their stores are merged.
const CLAIM_STEP_MAX: u64 = 1000;

/// One leader's hold on a partition.
pub struct Claim {
    pub(super) store: Store,
    pub(super) keys: PartitionKeys,
    pub(super) term: Term,
    /// The newest manifest of the predecessors.
    inherited: Option<ManifestName>,
    /// The latest manifest that this claim has confirmed.
    confirmed: Cell<Option<ManifestName>>,
    /// A number is never used again, because a request that failed may still arrive.
    next_sequence: Cell<u64>,
    next_segment: Cell<u32>,
}

/// The contents of a partition's `manifests/`.
pub struct Listing {
    /// Claims and manifests, oldest first.
    names: Vec<ManifestName>,
    /// See [`PartitionKeys::dispute`].
    pub is_disputed: bool,
    /// The keys that hold back the deletion of the topic, until the next commit.
    pub holds: Vec<String>,
    gaps: Vec<Range<Offset>>,
}

impl Listing {
    pub async fn read(store: &Store, keys: &PartitionKeys) -> Result<Listing, RemoteError> {
        let listed = store.list_all(&keys.manifests()).await?;
        let mut names = Vec::from_iter(listed.iter().filter_map(|key| ManifestName::parse(key)));
        names.sort_unstable();
        let holds = [keys.dispute(), keys.unverified()].into_iter();
        Ok(Listing {
            names,
            holds: holds.filter(|key| listed.contains(key)).collect(),
            is_disputed: listed.contains(&keys.dispute()),
            gaps: listed.iter().filter_map(|key| parse_gap(key)).collect(),
        })
    }

    /// See [`PartitionKeys::gap`].
    pub fn is_in_gap(&self, offset: Offset) -> bool {
        self.gaps.iter().any(|gap| gap.contains(&offset))
    }

    pub fn latest_term(&self) -> Option<Term> {
        self.names.last().map(|it| it.term)
    }

    pub fn newest(&self) -> Option<ManifestName> {
        self.manifests().next_back()
    }

    fn manifests(&self) -> impl DoubleEndedIterator<Item = ManifestName> {
        self.names
            .iter()
            .filter(|it| it.sequence.is_some())
            .copied()
    }

    /// Returns whether the latest term has a manifest but no claim. Its leader then claimed another
    /// store, such as a directory that was unmounted during a commit.
    pub fn lacks_claim(&self) -> bool {
        let claim = self.names.iter().rfind(|it| it.sequence.is_none());
        claim.map(|it| it.term) != self.latest_term()
    }

    /// Returns whether there is a claim that the commit of the newest manifest should have deleted.
    pub(super) fn has_earlier_claim(&self) -> bool {
        let first = self.names.iter().find(|it| it.sequence.is_none());
        first
            .zip(self.newest())
            .is_some_and(|(claim, newest)| claim.term < newest.term)
    }

    /// Reads the newest manifest, and its writer's term.
    pub async fn read_newest(
        &self,
        store: &Store,
        keys: &PartitionKeys,
    ) -> Result<Option<(Term, Manifest)>, RemoteError> {
        read_named(store, keys, self.newest()).await
    }
}

pub async fn read_manifest(store: &Store, key: &str) -> Result<Manifest, RemoteError> {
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
pub async fn read_newest(
    store: &Store,
    keys: &PartitionKeys,
) -> Result<Option<(Term, Manifest)>, RemoteError> {
    let listing = Listing::read(store, keys).await?;
    listing.read_newest(store, keys).await
}

/// Returns the error for a writer of `generation` that finds the later term `by`.
pub fn superseded(store: &Store, keys: &PartitionKeys, generation: u64, by: Term) -> RemoteError {
    let url = store.url_of(&keys.prefix);
    if by.generation > generation {
        return RemoteError::TakenOver { url };
    }
    RemoteError::Superseded { url, by }
}

impl Claim {
    /// Fences all earlier leaders of the partition, with a term that follows `after` in the same
    /// leader epoch. `listing` must be recent, and is read again after the claim.
    pub async fn acquire(
        store: &Store,
        keys: &PartitionKeys,
        after: Term,
        listing: &mut Listing,
    ) -> Result<Claim, RemoteError> {
        let mut claim = Claim {
            store: store.clone(),
            keys: keys.clone(),
            term: after,
            inherited: None,
            confirmed: Cell::new(None),
            next_sequence: Cell::new(0),
            next_segment: Cell::new(0),
        };
        let latest = listing.latest_term().map_or(after, |it| it.max(after));
        let step = 1 + store.reactor().random() % CLAIM_STEP_MAX;
        claim.term.claim = latest.claim.saturating_add(step as u32);
        if latest >= claim.term {
            return Err(superseded(store, keys, after.generation, latest));
        }
        let key = keys.manifest(claim.name(None));
        store.put(Lane::Metadata, key, Vec::new()).await?;
        *listing = claim.check().await?;
        claim.inherited = listing.newest();
        Ok(claim)
    }

    pub fn term(&self) -> Term {
        self.term
    }

    pub(super) fn name(&self, sequence: Option<u64>) -> ManifestName {
        let term = self.term;
        ManifestName { term, sequence }
    }

    /// Fails if another writer has taken the partition, or the store has lost this claim's objects.
    pub async fn check(&self) -> Result<Listing, RemoteError> {
        let (store, keys, confirmed) = (&self.store, &self.keys, self.confirmed.get());
        let listing = Listing::read(store, keys).await?;
        if let Some(later) = listing.latest_term().filter(|it| *it > self.term) {
            return Err(superseded(store, keys, self.term.generation, later));
        }
        // Also after the deletion of a topic, which removes its own claim last.
        if !listing.names.contains(&self.name(None)) || listing.newest() < confirmed {
            return Err(RemoteError::Conflict(format!(
                "{} has lost objects that this leader wrote; check that the store is mounted and \
                 complete",
                store.url_of(&keys.manifests())
            )));
        }
        Ok(listing)
    }

    /// Returns the manifests of other terms, except the one that this claim builds on.
    pub fn strays(&self, listing: &Listing) -> Vec<ManifestName> {
        listing.manifests().filter(|it| !self.knows(*it)).collect()
    }

    fn knows(&self, name: ManifestName) -> bool {
        name.term == self.term || Some(name) == self.inherited
    }

    /// Returns a name for an upload that no other has.
    pub fn segment_id(&self, base_offset: Offset) -> SegmentId {
        SegmentId {
            base_offset,
            term: self.term,
            number: self.next_segment.replace(self.next_segment.get() + 1),
        }
    }

    /// Writes and confirms a manifest. After an error, a successor may or may not build on it, so
    /// nothing that it lists may be deleted until a later one is confirmed.
    pub async fn commit(&self, manifest: &Arc<Manifest>) -> Result<(), RemoteError> {
        if self.confirmed.get().is_some() {
            // A manifest would make a store that has been replaced look complete.
            self.check().await?;
        }
        let name = self.next_name();
        self.put(self.keys.manifest(name), manifest).await?;
        let listing = self.check().await?;
        if !listing.names.contains(&name) {
            let key = self.keys.manifest(name);
            let fault =
                "a listing omits it after its upload; the store must be strongly consistent";
            return Err(self.store.corrupt(&key, fault));
        }
        self.confirmed.set(Some(name));
        let known = listing.manifests().rev().filter(|it| self.knows(*it));
        let claims = listing.names.iter().filter(|it| it.sequence.is_none());
        let old_claims = claims.filter(|it| it.term < self.term).copied();
        let outdated = known.skip(KEPT_MANIFEST_COUNT).chain(old_claims);
        let mut keys: Vec<_> = outdated.map(|it| self.keys.manifest(it)).collect();
        keys.extend_from_slice(&listing.holds);
        if let Err(error) = self.store.delete(&keys).await {
            logging::debug!(%error, "failed to delete old manifests; the next commit will retry");
        }
        Ok(())
    }

    /// Saves a manifest whose segments must not be collected. Returns its URL.
    pub async fn quarantine(&self, manifest: &Arc<Manifest>) -> Result<String, RemoteError> {
        let key = self.keys.quarantined(self.next_name());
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
