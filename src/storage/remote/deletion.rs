//! Deletes the objects of a deleted topic, unless another cluster or a copy of this one may need
//! them.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_io::store::Lane;
use ringlog_protocol::types::{LeaderEpoch, PartitionIndex, Timestamp, TopicId};

use super::catalog::{Descriptor, descriptor_key, directories, ownership, partitions};
use super::claim::{Claim, Listing};
use super::keys::{PartitionKeys, Term};
use super::rules::{DeletedTopic, DeletionStep, may_be_foreign};
use super::store::{RemoteError, Store};

/// Has an empty object for each topic whose objects were deleted, named after its directory.
pub const TOMBSTONES: &str = "ringlog-deleted/";

/// Holds back the deletion of the selected topics until their leaders confirm a manifest.
pub async fn hold_topics(
    store: &Store,
    is_selected: impl Fn(TopicId) -> bool,
) -> Result<(), RemoteError> {
    let all = directories(store).await?.into_iter();
    for (_, own) in all.filter(|it| is_selected(it.0)) {
        let directory = match Descriptor::read(store, &own).await {
            Err(error) if error.is_bad_object() => own,
            descriptor => descriptor?.map_or(own, |it| it.directory),
        };
        for partition in partitions(store, &directory).await? {
            let key = PartitionKeys::new(&directory, partition).unverified();
            store.put(Lane::Metadata, key, Vec::new()).await?;
        }
    }
    Ok(())
}

/// A node's evidence for the origin of a deleted topic's objects.
pub struct Evidence<'a> {
    /// When this process started. Later manifests are those of the cluster's current leaders.
    pub started_at: Timestamp,
    /// Earlier manifests may be another broker's.
    pub mismatch_at: Option<Timestamp>,
    /// See [`super::Lease::copy_hold`].
    pub copy_hold: Option<String>,
    /// The topic was held back before, so a hold that is gone was removed by an operator.
    pub was_held: bool,
    /// The terms of the topic's last leaders, whose uploads may arrive after the deletion.
    pub last_terms: &'a mut BTreeSet<Term>,
}

impl Evidence<'_> {
    /// Returns whether a partition may have objects that this cluster did not write.
    async fn doubts(&mut self, store: &Store, keys: &PartitionKeys) -> Result<bool, RemoteError> {
        let listing = Listing::read(store, keys).await?;
        let newest = match listing.read_newest(store, keys).await {
            Err(error) if error.is_bad_object() => None,
            newest => newest?.map(|(term, manifest)| (term, manifest.written_at)),
        };
        let current = newest.filter(|it| it.1 >= self.started_at);
        self.last_terms.extend(current.map(|it| it.0));
        // A copy of a store brings its own claims.
        Ok(newest.map(|it| it.1) < self.mismatch_at || listing.has_earlier_claim())
    }

    /// Holds back the deletion if any partition is in doubt. Returns the key of the hold.
    async fn hold_if_in_doubt(
        &mut self,
        store: &Store,
        directory: &str,
        partitions: &[PartitionIndex],
    ) -> Result<Option<String>, RemoteError> {
        let was_deleted = match store.get(Lane::Metadata, &tombstone(directory), 1).await {
            Err(error) if error.is_not_found() => false,
            read => read.map(|_| true)?,
        };
        // The descriptor may have arrived first.
        for &partition in partitions.iter().chain(partitions.is_empty().then_some(&0)) {
            let keys = PartitionKeys::new(directory, partition);
            let is_in_doubt = if was_deleted {
                may_be_foreign(&store.list(&keys.prefix, None).await?, self.last_terms)
            } else {
                self.doubts(store, &keys).await?
            };
            if is_in_doubt {
                store
                    .put(Lane::Metadata, keys.unverified(), Vec::new())
                    .await?;
                return Ok(Some(keys.unverified()));
            }
        }
        Ok(None)
    }
}

fn tombstone(directory: &str) -> String {
    format!("{TOMBSTONES}{directory}")
}

/// The result of [`delete_topic`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Deletion {
    Deleted,
    /// The topic has no objects. Some stores still list its directory.
    Empty,
    /// The partitions stay, because a restored topic has claimed them.
    TakenOver,
    /// Everything stays for now. The text has the reason and the remedy.
    Held(String),
}

/// The descriptor URL of a borrower of each directory.
pub struct Borrowers(BTreeMap<String, String>);

impl Borrowers {
    /// Reads every descriptor. Fails on a corrupt one, which may be that of a borrower.
    pub async fn read(store: &Store) -> Result<Borrowers, RemoteError> {
        let mut found = BTreeMap::new();
        for (_, directory) in directories(store).await? {
            let descriptor = Descriptor::read(store, &directory).await?;
            let lenders = descriptor.into_iter().flat_map(|it| it.lenders);
            let url = store.url_of(&descriptor_key(&directory));
            found.extend(lenders.map(|it| (it.directory, url.clone())));
        }
        Ok(Borrowers(found))
    }

    /// Returns why the objects of a directory must stay, and the remedy, if it has a borrower.
    pub fn hold_on(&self, lender: &str) -> Option<String> {
        let url = self.0.get(lender)?;
        Some(format!(
            "a restored topic reads them. To free them, delete that topic, or {url} if its \
             cluster is gone"
        ))
    }
}

/// Deletes the objects of a deleted topic, whose directory is `own`. It can be repeated after an
/// error. `borrowers` is read on first use.
pub async fn delete_topic(
    store: &Store,
    own: &str,
    borrowers: &mut Option<Borrowers>,
    mut evidence: Evidence<'_>,
) -> Result<Deletion, RemoteError> {
    if store.list(&format!("{own}/"), None).await?.keys.is_empty() {
        return Ok(Deletion::Empty);
    }
    let descriptor = Descriptor::read(store, own).await?;
    let (directory, generation) =
        descriptor.map_or((own.to_owned(), 0), |it| (it.directory, it.generation));
    let partitions = partitions(store, &directory).await?;
    let (latest, hold) = ownership(store, &directory, &partitions).await?;
    let mut topic = DeletedTopic {
        is_taken_over: latest > generation,
        hold,
        is_inspected: evidence.was_held,
        borrowed: None,
        copy_hold: evidence.copy_hold.take(),
    };
    let outcome = loop {
        match topic.next_step() {
            DeletionStep::LeaveToOwner => break Deletion::TakenOver,
            DeletionStep::Inspect => {
                let inspection = evidence.hold_if_in_doubt(store, &directory, &partitions);
                (topic.hold, topic.is_inspected) = (inspection.await?, true);
            }
            DeletionStep::ReadBorrowers => {
                if borrowers.is_none() {
                    *borrowers = Some(Borrowers::read(store).await?);
                }
                topic.borrowed = borrowers.as_ref().map(|it| it.hold_on(&directory));
            }
            DeletionStep::AwaitOperator(key) => {
                return Ok(Deletion::Held(format!(
                    "a broker's disk did not match the store, so the deleted topic may have been \
                     a backup. Restore the topic, or delete {} to free them",
                    store.url_of(key)
                )));
            }
            DeletionStep::Hold(reason) => return Ok(Deletion::Held(reason.to_owned())),
            DeletionStep::Delete => {
                delete_directory(store, &directory, generation, partitions).await?;
                break Deletion::Deleted;
            }
        }
    };
    store.delete(&[descriptor_key(own)]).await?;
    Ok(outcome)
}

async fn delete_directory(
    store: &Store,
    directory: &str,
    generation: u64,
    partitions: Vec<PartitionIndex>,
) -> Result<(), RemoteError> {
    let last = Term {
        generation,
        leader_epoch: LeaderEpoch::MAX,
        claim: 0,
    };
    for partition in partitions {
        let keys = PartitionKeys::new(directory, partition);
        let mut listing = Listing::read(store, &keys).await?;
        let claim = Claim::acquire(store, &keys, last, &mut listing).await?;
        let claim_key = keys.manifest(claim.name(None));
        // Manifests go first, so that none ever lists a missing object.
        for prefix in [&keys.manifests(), &keys.prefix] {
            store.delete_where(prefix, |key| key != claim_key).await?;
        }
        store.delete(&[claim_key]).await?;
    }
    store
        .put(Lane::Metadata, tombstone(directory), Vec::new())
        .await?;
    store.delete(&[descriptor_key(directory)]).await
}
