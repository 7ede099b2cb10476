//! Takes the keys of [`ringlog_storage::remote`] apart.

use ringlog_io::store::StoreRequest;
use ringlog_protocol::types::{DirectoryId, PartitionIndex, TopicId};
use ringlog_storage::remote::deletion::TOMBSTONES;
use ringlog_storage::remote::{LEASES, ManifestName, SegmentId, Term, parse_gap};

/// The kind of an object.
#[derive(Clone, Copy, Debug)]
pub(super) enum Object {
    /// A claim or a manifest.
    Manifest(ManifestName),
    Quarantine(ManifestName),
    Segment(SegmentId),
    /// An object of the whole topic.
    Descriptor,
    /// A lease, or an empty object that keeps others from being deleted.
    Notice,
}

impl Object {
    pub(super) fn of(key: &str) -> Option<Object> {
        if [LEASES, TOMBSTONES].iter().any(|it| key.starts_with(it))
            || is_hold(key)
            || parse_gap(key).is_some()
        {
            return Some(Object::Notice);
        }
        let within = key.strip_prefix(directory_of(key))?;
        match within.split('/').next()? {
            "manifests" => ManifestName::parse(key).map(Object::Manifest),
            "quarantine" => ManifestName::parse(key).map(Object::Quarantine),
            "segments" => SegmentId::parse(key).map(Object::Segment),
            "topic.json" => Some(Object::Descriptor),
            _ => None,
        }
    }

    /// The term of the leader that wrote it.
    pub(super) fn term(self) -> Option<Term> {
        match self {
            Object::Manifest(name) | Object::Quarantine(name) => Some(name.term),
            Object::Segment(id) => Some(id.term),
            Object::Descriptor | Object::Notice => None,
        }
    }
}

/// Returns the key or prefix that a request is about. A deletion stays within one partition.
pub(super) fn first_key(request: &StoreRequest) -> &str {
    match request {
        StoreRequest::Put { key, .. }
        | StoreRequest::Get { key, .. }
        | StoreRequest::GetRange { key, .. } => key,
        StoreRequest::List { prefix, .. } => prefix,
        StoreRequest::ListTopLevel => "",
        StoreRequest::Delete { keys } => keys.first().map_or("", String::as_str),
    }
}

/// Returns `TOPIC.TOPIC_ID/PARTITION/`, or `TOPIC.TOPIC_ID/` for a key of the whole topic.
pub(super) fn directory_of(key: &str) -> &str {
    let last = key.match_indices('/').take(2).last();
    last.map_or("", |(position, _)| &key[..=position])
}

pub(super) fn topic_of(key: &str) -> Option<(&str, TopicId)> {
    let (name, id) = key.split('/').next()?.rsplit_once('.')?;
    Some((name, TopicId::parse(id)?))
}

pub(super) fn partition_of(key: &str) -> Option<PartitionIndex> {
    key.split('/').nth(1)?.parse().ok()
}

pub(super) fn is_segment_data(key: &str) -> bool {
    key.ends_with(".log")
}

pub(super) fn is_copy_hold(key: &str) -> bool {
    key.ends_with("/copied")
}

pub(super) fn is_listed_topic(key: &str) -> bool {
    let within = key.strip_prefix(LEASES);
    within.is_some_and(|it| it.starts_with("roster/topic."))
}

/// Returns the object that lists a broker in the roster, by its first log directory.
pub(super) fn roster_key(id: DirectoryId) -> String {
    format!("{LEASES}roster/node.{id}")
}

pub(super) fn is_dispute(key: &str) -> bool {
    key.ends_with("/disputed")
}

/// Returns whether the object holds back the deletion of its topic.
pub(super) fn is_hold(key: &str) -> bool {
    is_dispute(key) || key.ends_with("/unverified")
}
