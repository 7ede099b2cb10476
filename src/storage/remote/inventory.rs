//! Reads the small objects of a segment, and checks that the others exist. A manifest does not
//! prove that: a copy of a store brings the manifests first.

use std::collections::VecDeque;

use ringlog_io::store::Lane;
use ringlog_log_state::{ProducerState, SNAPSHOT_SIZE_MAX};

use super::index::{INDEX_SIZE_MAX, SegmentIndex};
use super::keys::PartitionKeys;
use super::manifest::RemoteSegment;
use super::store::{RemoteError, Store};

/// Reads of an object before it counts as missing or corrupt.
const ATTEMPTS_MAX: u32 = 5;

/// Objects of a segment that are checked at the same time. One at a time would limit local
/// retention to one part per round trip.
const CONCURRENT_COUNT_MAX: usize = 32;

async fn insist<T, F: Future<Output = Result<T, RemoteError>>>(
    read: impl Fn() -> F,
) -> Result<T, RemoteError> {
    for _ in 1..ATTEMPTS_MAX {
        match read().await {
            Err(error) if error.is_bad_object() => {}
            result => return result,
        }
    }
    read().await
}

pub async fn read_index(
    store: &Store,
    keys: &PartitionKeys,
    segment: &RemoteSegment,
) -> Result<SegmentIndex, RemoteError> {
    let key = keys.index(segment.id);
    let bytes = store.get(Lane::Read, &key, INDEX_SIZE_MAX).await?;
    SegmentIndex::decode(&bytes, segment).map_err(|error| store.corrupt(&key, error))
}

/// Returns the producers at the end of a segment. There are none without a snapshot.
pub async fn read_producers(
    store: &Store,
    keys: &PartitionKeys,
    segment: &RemoteSegment,
) -> Result<ProducerState, RemoteError> {
    if segment.snapshot_size == 0 {
        return Ok(ProducerState::default());
    }
    let key = keys.snapshot(segment.id);
    let read = || async {
        let bytes = store.get(Lane::Metadata, &key, SNAPSHOT_SIZE_MAX).await?;
        ProducerState::decode_snapshot(&bytes).map_err(|error| store.corrupt(&key, error))
    };
    insist(read).await
}

/// Describes the first object of a segment that is missing or too short. It reads the index, and
/// the last byte of each other object.
pub async fn find_fault(
    store: &Store,
    keys: &PartitionKeys,
    segment: &RemoteSegment,
) -> Result<Option<String>, RemoteError> {
    if segment.is_placeholder() {
        return Ok(Some(
            "the local segment was corrupt, and was not uploaded".to_owned(),
        ));
    }
    match probe(store, keys, segment).await {
        Err(error) if error.is_bad_object() => Ok(Some(error.to_string())),
        probed => probed.map(|()| None),
    }
}

async fn probe(
    store: &Store,
    keys: &PartitionKeys,
    segment: &RemoteSegment,
) -> Result<(), RemoteError> {
    let index = insist(|| read_index(store, keys, segment)).await?;
    let parts = index
        .chunks
        .chunk_by(|a, b| a.part == b.part)
        .map(|chunks| {
            let size: u64 = chunks.iter().map(|it| u64::from(it.size)).sum();
            (keys.part(segment.id, chunks[0].part), size)
        });
    let snapshot = (keys.snapshot(segment.id), segment.snapshot_size.into());
    let objects = parts.chain([snapshot]).filter(|it| it.1 > 0);
    let mut requests = objects.map(|(key, size)| {
        let owned = store.clone();
        let request = async move { insist(|| owned.probe(&key, size)).await };
        store.reactor().spawn(request)
    });
    let mut running = VecDeque::from_iter(requests.by_ref().take(CONCURRENT_COUNT_MAX));
    let mut outcome = Ok(());
    // Started requests are awaited after a failure too, so that retries do not accumulate them.
    while let Some(request) = running.pop_front() {
        outcome = outcome.and(request.await);
        if outcome.is_ok() {
            running.extend(requests.next());
        }
    }
    outcome
}
