//! The store's objects, and the invariants that every write must keep:
//!
//! - no key is overwritten with different contents;
//! - no process deletes what a later leader wrote;
//! - every object that a partition's newest manifest lists exists.
//!
//! The last two end for a topic when a client asks for its deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use ringlog_io::sim::Random;
use ringlog_io::store::{
    DELETED_KEYS_MAX, KeyPage, StoreError, StoreErrorKind, StoreRequest, StoreResponse,
};
use ringlog_protocol::types::{Offset, PartitionIndex, TopicId};
use ringlog_storage::remote::{Manifest, ManifestName, PartitionKeys, RemoteSegment, Term};

use super::event::{Counts, Event};
use super::layout::{self, Object};
use super::plan::URL;
use crate::{Invariant, Violation};

/// The upload of segment data, counted from 1, that a broken store loses.
const LOST_UPLOAD: u64 = 2;

/// A way in which the store loses an object whose upload it has confirmed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum BrokenStore {
    /// The object is never stored.
    DropsUpload,
    /// From then on, listings and probes show data that downloads do not find. Only clients notice.
    LosesContents,
}

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Writer {
    pub(super) process: u64,
    /// The latest term in which the process had claimed the request's partition when it sent it.
    term: Option<Term>,
}

/// What the checks know about one partition.
#[derive(Default)]
pub(super) struct Partition {
    /// The manifest with the highest name, confirmed or not.
    pub(super) newest: Option<(ManifestName, Manifest)>,
    /// The latest term that each process has tried to claim.
    claims: BTreeMap<u64, Term>,
    latest_claim: Option<Term>,
    /// The highest base offset of a segment whose data was downloaded.
    downloaded: Option<Offset>,
}

pub(super) struct Bucket {
    pub(super) objects: BTreeMap<String, Bytes>,
    /// By [`layout::directory_of`].
    pub(super) partitions: BTreeMap<String, Partition>,
    /// The topics whose deletion a client has requested.
    pub(super) removable: BTreeSet<TopicId>,
    /// The operator has removed a hold on deletions, which brokers notice later.
    pub(super) had_copy_hold: bool,
    pub(super) counts: Counts,
    pub(super) violation: Option<Violation>,
    pub(super) broken: Option<BrokenStore>,
    top_level: BTreeSet<String>,
    /// Whether the top level includes components without keys, as in a directory store.
    keeps_top_level: bool,
    page_size: usize,
}

impl Bucket {
    pub(super) fn new(random: &mut Random) -> Bucket {
        Bucket {
            objects: BTreeMap::new(),
            partitions: BTreeMap::new(),
            removable: BTreeSet::new(),
            had_copy_hold: false,
            counts: Counts::default(),
            violation: None,
            broken: None,
            top_level: BTreeSet::new(),
            keeps_top_level: random.coin(),
            page_size: [2, 3, 7, 30, 1_000][random.below(5) as usize],
        }
    }

    pub(super) fn permit_removal(&mut self, topic_id: TopicId) {
        self.removable.insert(topic_id);
    }

    pub(super) fn is_removable(&self, key: &str) -> bool {
        layout::topic_of(key).is_some_and(|(_, id)| self.removable.contains(&id))
    }

    fn partition(&mut self, key: &str) -> &mut Partition {
        let directory = layout::directory_of(key).to_owned();
        self.partitions.entry(directory).or_default()
    }

    pub(super) fn below<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a Bytes)> {
        let range = (Bound::Included(prefix), Bound::Unbounded);
        let objects = self.objects.range::<str, _>(range);
        objects.take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// Call when a process sends a request.
    pub(super) fn writer_of(&mut self, process: u64, request: &StoreRequest) -> Writer {
        let key = layout::first_key(request);
        let claims = &mut self.partition(key).claims;
        if let (StoreRequest::Put { .. }, Some(Object::Manifest(name))) = (request, Object::of(key))
        {
            let term = claims.entry(process).or_insert(name.term);
            *term = name.term.max(*term);
        }
        let term = claims.get(&process).copied();
        Writer { process, term }
    }

    pub(super) fn was_downloaded(
        &self,
        (topic, index): (&str, PartitionIndex),
        offset: Offset,
    ) -> bool {
        self.partitions.iter().any(|(directory, partition)| {
            partition.downloaded >= Some(offset)
                && layout::partition_of(directory) == Some(index)
                && layout::topic_of(directory).is_some_and(|(name, _)| name == topic)
                && !self.is_removable(directory)
        })
    }

    pub(super) fn execute(
        &mut self,
        request: &StoreRequest,
        writer: Writer,
    ) -> Result<StoreResponse, StoreError> {
        let corrupt = |key: &str| {
            let message = format!("{URL}/{key} has an unexpected size");
            StoreError::new(StoreErrorKind::Corrupt, message)
        };
        Ok(match request {
            StoreRequest::Put { .. } | StoreRequest::Delete { .. } => {
                self.write(request, writer);
                StoreResponse::Done
            }
            StoreRequest::Get { key, size_max } => {
                let bytes = Some(self.get(key)?).filter(|it| it.len() <= *size_max);
                StoreResponse::Bytes(bytes.ok_or_else(|| corrupt(key))?)
            }
            StoreRequest::GetRange { key, range } => {
                assert!(!range.is_empty(), "an empty range of {key}");
                // A single byte only checks that the object exists.
                let probed = self
                    .objects
                    .get(key)
                    .filter(|_| range.end - range.start == 1);
                let bytes = probed.cloned().map_or_else(|| self.get(key), Ok)?;
                let bytes = Some(bytes).filter(|it| it.len() as u64 >= range.end);
                let range = range.start as usize..range.end as usize;
                StoreResponse::Bytes(bytes.ok_or_else(|| corrupt(key))?.slice(range))
            }
            StoreRequest::List {
                prefix,
                start_after,
            } => StoreResponse::Keys(self.list(prefix, start_after.as_deref())),
            StoreRequest::ListTopLevel => {
                let has_keys = |name: &String| self.below(&format!("{name}/")).next().is_some();
                let names = self.top_level.iter();
                let names = names.filter(|name| self.keeps_top_level || has_keys(name));
                StoreResponse::Keys(KeyPage {
                    keys: names.cloned().collect(),
                    is_last: true,
                })
            }
        })
    }

    fn get(&mut self, key: &str) -> Result<Bytes, StoreError> {
        let is_lost = self.broken == Some(BrokenStore::LosesContents)
            && self.counts.of(Event::Uploaded) >= LOST_UPLOAD
            && layout::is_segment_data(key);
        let Some(bytes) = self.objects.get(key).filter(|_| !is_lost).cloned() else {
            logging::debug!("store lacks {key}");
            let message = format!("{URL}/{key} does not exist");
            return Err(StoreError::new(StoreErrorKind::NotFound, message));
        };
        match Object::of(key) {
            Some(Object::Segment(id)) if layout::is_segment_data(key) => {
                self.counts.add(Event::Downloaded);
                let downloaded = &mut self.partition(key).downloaded;
                *downloaded = Some(id.base_offset).max(*downloaded);
            }
            _ if key.ends_with("/snapshot") => self.counts.add(Event::SnapshotDownloaded),
            _ => {}
        }
        Ok(bytes)
    }

    /// A full page is never the last one, so the last one may be empty.
    fn list(&self, prefix: &str, start_after: Option<&str>) -> KeyPage {
        assert!(prefix.ends_with('/'), "the prefix {prefix} is no directory");
        let start = start_after.filter(|key| *key >= prefix);
        let start = start.map_or(Bound::Included(prefix), Bound::Excluded);
        let keys = self.objects.range::<str, _>((start, Bound::Unbounded));
        let keys = keys.map(|(key, _)| key).take(self.page_size);
        let keys = Vec::from_iter(keys.take_while(|key| key.starts_with(prefix)).cloned());
        KeyPage {
            is_last: keys.len() < self.page_size,
            keys,
        }
    }

    pub(super) fn write_late(&mut self, request: &StoreRequest, writer: Writer) {
        let key = layout::first_key(request);
        logging::debug!("store applies a late write to {key}");
        if writer.term.is_some() && self.partition(key).latest_claim > writer.term {
            self.counts.add(Event::LateAfterSuccessor);
        }
        self.counts.add(Event::LateWrite);
        self.write(request, writer);
    }

    pub(super) fn write(&mut self, request: &StoreRequest, writer: Writer) {
        let verdict = match request {
            StoreRequest::Put { key, chunks } => self.put(key, chunks.concat().into()),
            StoreRequest::Delete { keys } => {
                assert!(keys.len() <= DELETED_KEYS_MAX, "too many keys to delete");
                keys.iter().try_for_each(|key| self.delete(key, writer))
            }
            other => unreachable!("{other:?} is no write"),
        };
        if let Err(violation) = verdict {
            self.violation.get_or_insert(violation);
        }
    }

    fn put(&mut self, key: &str, bytes: Bytes) -> Result<(), Violation> {
        logging::debug!("store puts {key}, {} bytes", bytes.len());
        let (Some(object), Some((directory, _))) = (Object::of(key), key.split_once('/')) else {
            return Err(Invariant::Answers.broken(format!("{key} is not part of the layout")));
        };
        if layout::is_segment_data(key) {
            self.counts.add(Event::Uploaded);
            let is_lost = self.counts.of(Event::Uploaded) == LOST_UPLOAD;
            if is_lost && self.broken == Some(BrokenStore::DropsUpload) {
                return Ok(());
            }
        }
        self.top_level.insert(directory.to_owned());
        let previous = self.objects.insert(key.to_owned(), bytes.clone());
        if previous.is_some_and(|previous| previous != bytes) {
            let text = format!("{key} was overwritten with different contents");
            return Err(Invariant::Unchanged.broken(text));
        }
        match object {
            Object::Manifest(name) if name.sequence.is_some() => {
                return self.add_manifest(key, name, &bytes);
            }
            Object::Manifest(name) => {
                let latest = &mut self.partition(key).latest_claim;
                *latest = Some(name.term).max(*latest);
            }
            Object::Quarantine(_) => self.counts.add(Event::Quarantined),
            Object::Segment(_) | Object::Descriptor | Object::Notice => {}
        }
        Ok(())
    }

    fn add_manifest(
        &mut self,
        key: &str,
        name: ManifestName,
        bytes: &[u8],
    ) -> Result<(), Violation> {
        let manifest = Manifest::decode(bytes)
            .map_err(|error| Invariant::Kept.broken(format!("{key} is invalid: {error}")))?;
        let offsets = manifest.start_offset()..manifest.end_offset();
        logging::debug!("store has a manifest of offsets {offsets:?}");
        let previous = self.partitions.get(layout::directory_of(key));
        let previous = previous.and_then(|partition| partition.newest.as_ref());
        if self.is_removable(key) || previous.is_some_and(|(newest, _)| *newest > name) {
            return Ok(());
        }
        let mut added = (manifest.segments().iter())
            .filter(|it| previous.is_none_or(|(_, previous)| !previous.contains(it.id)));
        if let Some(segment) = added.find(|it| !it.is_placeholder() && !self.is_complete(key, it)) {
            let text = format!("the store lacks objects of {segment:?}, which {key} lists");
            return Err(Invariant::Kept.broken(text));
        }
        self.partition(key).newest = Some((name, manifest));
        Ok(())
    }

    /// Returns whether all objects of a segment exist. `key` is any of its partition's keys.
    pub(super) fn is_complete(&self, key: &str, segment: &RemoteSegment) -> bool {
        let (Some((directory, _)), Some(index)) = (key.split_once('/'), layout::partition_of(key))
        else {
            return false;
        };
        let keys = PartitionKeys::new(directory, index);
        let size_of = |key: String| self.objects.get(&key).map(|it| it.len() as u64);
        let parts = (0..).map_while(|part| size_of(keys.part(segment.id, part)));
        parts.sum::<u64>() == segment.size
            && size_of(keys.index(segment.id)).is_some()
            && size_of(keys.snapshot(segment.id)).unwrap_or(0) == u64::from(segment.snapshot_size)
    }

    fn delete(&mut self, key: &str, writer: Writer) -> Result<(), Violation> {
        if self.objects.remove(key).is_none() {
            return Ok(());
        }
        logging::debug!("store deletes {key}");
        let object = Object::of(key);
        if self.is_removable(key) {
            if matches!(object, Some(Object::Descriptor)) {
                self.counts.add(Event::TopicRemoved);
            }
            return Ok(());
        }
        if layout::is_segment_data(key) {
            self.counts.add(Event::SegmentDeleted);
        }
        let fault = match (object, &self.partition(key).newest) {
            (Some(Object::Descriptor), _) => "its topic exists".to_owned(),
            _ if object.and_then(Object::term) > writer.term => {
                format!("the deleting process had claimed only {:?}", writer.term)
            }
            (Some(Object::Segment(id)), Some((name, manifest))) if manifest.contains(id) => {
                format!("the newest manifest, {name}, lists it")
            }
            (Some(Object::Manifest(name)), Some((newest, _))) if name == *newest => {
                "it is the newest manifest".to_owned()
            }
            _ => return Ok(()),
        };
        Err(Invariant::Kept.broken(format!("{key} was deleted from the store, but {fault}")))
    }
}
