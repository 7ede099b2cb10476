//! Whole topics in a store: their descriptors, and the listing that a restore chooses from.

use std::collections::BTreeMap;

use ringlog_config::Lender;
use ringlog_io::store::Lane;
use ringlog_protocol::types::{PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};

use super::claim::{Listing, read_newest};
use super::keys::{PartitionKeys, topic_directory, topic_id_of};
use super::manifest::{Manifest, TopicDescription};
use super::store::{RemoteError, Store};

const DESCRIPTOR_SIZE_MAX: usize = 64 << 10;

/// The contents of `TOPIC.TOPIC_ID/topic.json`. They never change, so any leader may write them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Descriptor {
    pub name: String,
    /// The directory with the partitions: the topic's own, unless it was restored from another.
    pub directory: String,
    pub generation: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lenders: Vec<Lender>,
}

/// The result of [`find_topics`].
#[derive(Default)]
pub struct Catalog {
    pub topics: Vec<StoredTopic>,
    /// The topics with a missing or corrupt manifest or descriptor.
    pub unreadable: Vec<(TopicId, RemoteError)>,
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
pub struct StoredTopic {
    pub name: String,
    pub topic_id: TopicId,
    /// The directory with the partitions.
    pub directory: String,
    /// The highest generation that has claimed a partition. A restore needs a higher one.
    pub generation: u64,
    pub lenders: Vec<Lender>,
    /// From the most recently written manifest, with the highest partition count of any.
    pub description: TopicDescription,
    /// A partition that never had a leader while the store worked has none.
    pub manifests: BTreeMap<PartitionIndex, Manifest>,
}

pub(super) fn descriptor_key(directory: &str) -> String {
    format!("{directory}/topic.json")
}

/// Returns the directories of the store's topics by topic ID.
pub async fn directories(store: &Store) -> Result<Vec<(TopicId, String)>, RemoteError> {
    let names = store.list_top_level().await?.into_iter();
    Ok(names
        .filter_map(|name| Some((topic_id_of(&name)?, name)))
        .collect())
}

impl Descriptor {
    /// Writes the descriptor unless the store has it. Some stores limit the writes to one key.
    pub async fn ensure(&self, store: &Store, topic_id: TopicId) -> Result<(), RemoteError> {
        let directory = topic_directory(&self.name, topic_id);
        match Descriptor::read(store, &directory).await {
            Ok(Some(stored)) if stored == *self => return Ok(()),
            Err(error) if !error.is_bad_object() => return Err(error),
            _ => {}
        }
        let key = descriptor_key(&directory);
        let bytes = serde_json::to_vec(self).expect("it has only strings and numbers");
        store.put(Lane::Metadata, key, vec![bytes.into()]).await
    }

    pub(super) async fn read(
        store: &Store,
        directory: &str,
    ) -> Result<Option<Descriptor>, RemoteError> {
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
pub(super) async fn partitions(
    store: &Store,
    directory: &str,
) -> Result<Vec<PartitionIndex>, RemoteError> {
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
pub(super) async fn ownership(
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
pub async fn find_topics(store: &Store, wanted: Option<&str>) -> Result<Catalog, RemoteError> {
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
