//! Whole topics in a store: their descriptors, the listing that a restore chooses from, and their
//! deletion.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::claim::{Claim, Listing, read_newest};
use super::keys::{PartitionKeys, Term, topic_directory, topic_id_of};
use super::manifest::{Manifest, TopicDescription};
use super::store::{RemoteError, Store};
use crate::config::Lender;
use crate::io::store::Lane;
use crate::types::{LeaderEpoch, PartitionIndex, Timestamp, TopicId};

const DESCRIPTOR_SIZE_MAX: usize = 64 << 10;

/// The contents of `TOPIC.TOPIC_ID/topic.json`. They never change, so every leader may write them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Descriptor {
    pub(crate) name: String,
    /// The directory with the partitions: the topic's own, unless it was restored from another.
    pub(crate) directory: String,
    pub(crate) generation: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) lenders: Vec<Lender>,
}

/// The result of [`find_topics`].
#[derive(Default)]
pub(crate) struct Catalog {
    pub(crate) topics: Vec<StoredTopic>,
    /// The topics with a missing or corrupt manifest or descriptor.
    pub(crate) unreadable: Vec<(TopicId, RemoteError)>,
}

impl Catalog {
    /// Records a fault of one topic, and passes on a failure of the store.
    fn tolerate<T>(
        &mut self,
        topic_id: TopicId,
        read: Result<Option<T>, RemoteError>,
    ) -> Result<Option<T>, RemoteError> {
        match read {
            Err(error) if error.is_bad_object() => self.unreadable.push((topic_id, error)),
            read => return read,
        }
        Ok(None)
    }
}

/// A topic that can be restored.
#[derive(Clone, Debug)]
pub(crate) struct StoredTopic {
    pub(crate) name: String,
    pub(crate) topic_id: TopicId,
    /// The directory with the partitions.
    pub(crate) directory: String,
    /// The highest generation that has claimed a partition. A restore needs a higher one.
    pub(crate) generation: u64,
    pub(crate) lenders: Vec<Lender>,
    /// From the most recently written manifest, with the highest partition count of any.
    pub(crate) description: TopicDescription,
    /// A partition that never had a leader while the store worked has none.
    pub(crate) manifests: BTreeMap<PartitionIndex, Manifest>,
}

fn descriptor_key(directory: &str) -> String {
    format!("{directory}/topic.json")
}

/// Returns the directories of the store's topics by topic ID.
pub(crate) async fn directories(store: &Store) -> Result<Vec<(TopicId, String)>, RemoteError> {
    let names = store.list_top_level().await?.into_iter();
    Ok(names
        .filter_map(|name| Some((topic_id_of(&name)?, name)))
        .collect())
}

impl Descriptor {
    pub(crate) async fn write(&self, store: &Store, topic_id: TopicId) -> Result<(), RemoteError> {
        let key = descriptor_key(&topic_directory(&self.name, topic_id));
        let bytes = serde_json::to_vec(self).expect("it has only strings and numbers");
        store.put(Lane::Metadata, key, vec![bytes.into()]).await
    }

    async fn read(store: &Store, directory: &str) -> Result<Option<Descriptor>, RemoteError> {
        let key = descriptor_key(directory);
        let bytes = match store.get(Lane::Metadata, &key, DESCRIPTOR_SIZE_MAX).await {
            Err(error) if error.is_not_found() => return Ok(None),
            bytes => bytes?,
        };
        let parsed = serde_json::from_slice(&bytes);
        let descriptor: Descriptor = parsed.map_err(|error| store.corrupt(&key, error))?;
        let is_invalid = |name: &str| name.contains('/') || topic_id_of(name).is_none();
        let mut lenders = descriptor.lenders.iter();
        if is_invalid(&descriptor.directory) || lenders.any(|it| is_invalid(&it.directory)) {
            return Err(store.corrupt(&key, "its directory is not that of a topic"));
        }
        Ok(Some(descriptor))
    }
}

/// Returns the partitions that have objects in a topic's directory, with one request for each.
async fn partitions(store: &Store, directory: &str) -> Result<Vec<PartitionIndex>, RemoteError> {
    let (prefix, mut start_after, mut found) = (format!("{directory}/"), None, Vec::new());
    loop {
        let page = store.list(&prefix, start_after).await?;
        let Some(last) = page.keys.last() else {
            return Ok(found);
        };
        let component = |key: &str| Some(key.strip_prefix(&prefix)?.split_once('/')?.0.to_owned());
        let listed = page.keys.iter().filter_map(|key| component(key));
        found.extend(listed.filter_map(|it| it.parse::<PartitionIndex>().ok()));
        found.dedup();
        if page.is_last {
            return Ok(found);
        }
        // `~` follows every name in a partition's directory, so this skips the rest of it.
        let after_partition = component(last).map(|it| format!("{prefix}{it}/~"));
        start_after = after_partition.max(Some(last.clone()));
    }
}

/// Returns the highest generation that has claimed any of `partitions`, and the key of a hold.
async fn ownership(
    store: &Store,
    directory: &str,
    partitions: &[PartitionIndex],
) -> Result<(u64, Option<String>), RemoteError> {
    let (mut latest, mut hold) = (0, None);
    for &partition in partitions {
        let keys = PartitionKeys::new(directory, partition);
        let listing = Listing::read(store, &keys).await?;
        latest = latest.max(listing.latest_term().map_or(0, |it| it.generation));
        hold = hold.or_else(|| listing.holds.first().cloned());
    }
    Ok((latest, hold))
}

/// Returns the store's topics, or those with the name `wanted`. Of the topics that have shared a
/// directory, it returns the one that was restored last.
pub(crate) async fn find_topics(
    store: &Store,
    wanted: Option<&str>,
) -> Result<Catalog, RemoteError> {
    let mut catalog = Catalog::default();
    let mut latest: BTreeMap<String, (TopicId, Descriptor)> = BTreeMap::new();
    for (topic_id, directory) in directories(store).await? {
        if wanted.is_some_and(|name| topic_directory(name, topic_id) != directory) {
            continue;
        }
        let descriptor = catalog.tolerate(topic_id, Descriptor::read(store, &directory).await)?;
        let Some(found) = descriptor.filter(|it| wanted.is_none_or(|name| name == it.name)) else {
            continue;
        };
        let known = latest.get(&found.directory);
        if known.is_none_or(|(_, known)| known.generation < found.generation) {
            latest.insert(found.directory.clone(), (topic_id, found));
        }
    }
    for (topic_id, descriptor) in latest.into_values() {
        let topic = catalog.tolerate(topic_id, read_topic(store, topic_id, descriptor).await)?;
        catalog.topics.extend(topic);
    }
    Ok(catalog)
}

async fn read_topic(
    store: &Store,
    topic_id: TopicId,
    descriptor: Descriptor,
) -> Result<Option<StoredTopic>, RemoteError> {
    let directory = descriptor.directory;
    let partitions = partitions(store, &directory).await?;
    let mut manifests = BTreeMap::new();
    for &partition in &partitions {
        let newest = read_newest(store, &PartitionKeys::new(&directory, partition)).await?;
        manifests.extend(newest.map(|(_, manifest)| (partition, manifest)));
    }
    let Some(newest) = manifests.values().max_by_key(|it| it.written_at) else {
        return Ok(None);
    };
    let mut description = newest.topic.clone();
    let counts = manifests.values().map(|it| it.topic.partition_count);
    description.partition_count = counts.fold(0, u32::max);
    let (claimed, _) = ownership(store, &directory, &partitions).await?;
    Ok(Some(StoredTopic {
        name: descriptor.name,
        topic_id,
        generation: claimed.max(descriptor.generation),
        directory,
        lenders: descriptor.lenders,
        description,
        manifests,
    }))
}

/// Holds back the deletion of the selected topics until their leaders confirm a manifest.
pub(crate) async fn hold_topics(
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

/// Holds back a topic's deletion, unless each partition has a manifest that was written at `time`
/// or later. Returns the key of the hold.
async fn hold_if_older(
    store: &Store,
    directory: &str,
    partitions: &[PartitionIndex],
    time: Timestamp,
) -> Result<Option<String>, RemoteError> {
    // The descriptor may have arrived first.
    for &partition in partitions.iter().chain(partitions.is_empty().then_some(&0)) {
        let keys = PartitionKeys::new(directory, partition);
        let newest = match read_newest(store, &keys).await {
            Err(error) if error.is_bad_object() => None,
            newest => newest?,
        };
        if newest.is_none_or(|(_, manifest)| manifest.written_at < time) {
            store
                .put(Lane::Metadata, keys.unverified(), Vec::new())
                .await?;
            return Ok(Some(keys.unverified()));
        }
    }
    Ok(None)
}

/// The result of [`delete_topic`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Deletion {
    Deleted,
    /// The topic has no objects. Some stores still list its directory.
    Empty,
    /// The partitions stay, because a restored topic has claimed them.
    TakenOver,
    /// Everything stays for now. The text has the reason and the remedy.
    Held(String),
}

/// The descriptor key of a borrower of each directory. It is read on first use.
#[derive(Default)]
pub(crate) struct Borrowers(Option<BTreeMap<String, String>>);

impl Borrowers {
    async fn of(&mut self, store: &Store, lender: &str) -> Result<Option<&String>, RemoteError> {
        if self.0.is_none() {
            let mut found = BTreeMap::new();
            for (_, directory) in directories(store).await? {
                // A corrupt descriptor may be that of a borrower.
                let descriptor = Descriptor::read(store, &directory).await?;
                let lenders = descriptor.into_iter().flat_map(|it| it.lenders);
                found.extend(lenders.map(|it| (it.directory, descriptor_key(&directory))));
            }
            self.0 = Some(found);
        }
        Ok(self.0.as_ref().and_then(|all| all.get(lender)))
    }
}

/// Deletes the objects of a deleted topic, whose directory is `own`. It can be repeated after an
/// error. Manifests from before `mismatch_at` may be another broker's, and hold it back.
pub(crate) async fn delete_topic(
    store: &Store,
    own: &str,
    borrowers: &mut Borrowers,
    mismatch_at: Option<Timestamp>,
) -> Result<Deletion, RemoteError> {
    if store.list(&format!("{own}/"), None).await?.keys.is_empty() {
        return Ok(Deletion::Empty);
    }
    let descriptor = Descriptor::read(store, own).await?;
    let (directory, generation) =
        descriptor.map_or((own.to_owned(), 0), |it| (it.directory, it.generation));
    let partitions = partitions(store, &directory).await?;
    let (latest, mut hold) = ownership(store, &directory, &partitions).await?;
    let is_owner = latest <= generation;
    if is_owner {
        if hold.is_none()
            && let Some(time) = mismatch_at
        {
            hold = hold_if_older(store, &directory, &partitions, time).await?;
        }
        if let Some(key) = hold {
            return Ok(Deletion::Held(format!(
                "a broker's disk did not match the store, so the deleted topic may have been a \
                 backup. Restore the topic, or delete {} to free them",
                store.url_of(&key)
            )));
        }
        if let Some(key) = borrowers.of(store, &directory).await? {
            return Ok(Deletion::Held(format!(
                "a restored topic reads them. To free them, delete that topic, or {} if its \
                 cluster is gone",
                store.url_of(key)
            )));
        }
        let last = Term {
            generation,
            leader_epoch: LeaderEpoch::MAX,
            claim: 0,
        };
        for partition in partitions {
            let keys = PartitionKeys::new(&directory, partition);
            let mut listing = Listing::read(store, &keys).await?;
            let claim = Claim::acquire(store, &keys, last, &mut listing).await?;
            let claim_key = keys.manifest(claim.name(None));
            // Manifests go first, so that none ever lists a missing object.
            for prefix in [&keys.manifests(), &keys.prefix] {
                store.delete_where(prefix, |key| key != claim_key).await?;
            }
            store.delete(&[claim_key]).await?;
        }
        store.delete(&[descriptor_key(&directory)]).await?;
    }
    store.delete(&[descriptor_key(own)]).await?;
    Ok(if is_owner {
        Deletion::Deleted
    } else {
        Deletion::TakenOver
    })
}
