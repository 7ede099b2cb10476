//! Downloads and verifies the indexes and batches of remote segments.

use std::ops::Range;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use ringlog_io::SharedPermit;
use ringlog_io::store::StoreErrorKind;
use ringlog_log_state::AbortedTransaction;
use ringlog_protocol::batch::{BatchHeader, HEAD_SIZE, NO_LEADER_EPOCH, checksum};
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::types::{KafkaErrorCode, Offset};
use ringlog_storage::remote::{
    Chunk, RemoteError, RemoteSegment, SegmentIndex, read_index, read_producers,
};

use super::cache::Downloaded;
use super::session::Leadership;
use super::state::{Activity, Tiering, pace};
use crate::shard::kernel::features::Feature;

/// Consecutive chunks of one object.
pub(super) struct Extent {
    pub(super) segment: RemoteSegment,
    pub(super) index: Rc<SegmentIndex>,
    pub(super) slots: Range<usize>,
}

impl Extent {
    pub(super) fn offsets(&self) -> Range<Offset> {
        self.index.offsets(self.segment.id.base_offset, &self.slots)
    }

    pub(super) fn size(&self) -> usize {
        let chunks = self.index.chunks[self.slots.clone()].iter();
        chunks.map(|it| it.size as usize).sum()
    }
}

pub(super) fn overlapping(
    aborted: &[AbortedTransaction],
    offsets: &Range<Offset>,
) -> Vec<AbortedTransaction> {
    let later = &aborted[aborted.partition_point(|it| it.last_offset < offsets.start)..];
    let found = later.iter().filter(|it| it.first_offset < offsets.end);
    found.copied().collect()
}

impl Leadership {
    pub(super) fn cached_index(&self, segment: &RemoteSegment) -> Option<Rc<SegmentIndex>> {
        let key = (self.session.id, segment.id);
        Tiering::of(&self.core)
            .cache
            .index(key, self.core.reactor().now())
    }

    pub(super) async fn index(
        &self,
        segment: &RemoteSegment,
    ) -> Result<Rc<SegmentIndex>, RemoteError> {
        if let Some(index) = self.cached_index(segment) {
            return Ok(index);
        }
        let get = || read_index(&self.store, &self.session.keys, segment);
        let mut index = self.retry_if_corrupt(get).await?;
        let generation = segment.id.term.generation;
        if generation < self.session.descriptor.generation {
            index.abort(&self.unfinished(generation).await?);
        }
        let index = Rc::new(index);
        let key = (self.session.id, segment.id);
        (Tiering::of(&self.core).cache).keep_index(key, &index, self.core.reactor().now());
        Ok(index)
    }

    /// Returns the transactions that were open where a restore ended `generation`. They count as
    /// aborted, because the rest of their records was never uploaded.
    async fn unfinished(&self, generation: u64) -> Result<Rc<[AbortedTransaction]>, RemoteError> {
        let session = &self.session;
        let known = session.unfinished.borrow().get(&generation).cloned();
        if let Some(known) = known {
            return Ok(known);
        }
        let manifest = session.manifest().unwrap_or_default();
        let mut segments = manifest.segments().iter().filter(|it| !it.is_placeholder());
        let Some(last) = segments.rfind(|it| it.id.term.generation == generation) else {
            return Ok(Rc::default());
        };
        let producers = match read_producers(&self.store, &session.keys, last).await {
            // One lost object must not make the whole history unreadable.
            Err(error) if error.is_bad_object() => {
                (self.core.metrics()).count(Counter::RemoteCorruptions, 1);
                if (Tiering::of(&self.core))
                    .may_log(Activity::Corruption, self.core.reactor().now())
                {
                    logging::error!(%error, "until the object is restored, consumers may see a \
                        part of the transactions that were open at offset {}", last.end_offset);
                }
                return Ok(Rc::default());
            }
            producers => producers?,
        };
        let open = Rc::from_iter(producers.iter().filter_map(|producer| {
            Some(AbortedTransaction {
                producer_id: producer.producer_id,
                first_offset: producer.current_txn_first_offset?,
                last_offset: last.end_offset - 1,
                last_stable_offset: last.end_offset,
            })
        }));
        (session.unfinished.borrow_mut()).insert(generation, Rc::clone(&open));
        Ok(open)
    }

    /// Waits for the memory of a download. One that exceeds the limit takes all of it.
    pub(super) async fn memory_for(&self, extent: &Extent) -> SharedPermit {
        let cache = &Tiering::of(&self.core).cache;
        cache.make_room(extent.size());
        cache.memory().acquire(extent.size()).await
    }

    pub(super) async fn download(
        &self,
        extent: &Extent,
        memory: SharedPermit,
    ) -> Result<Downloaded, RemoteError> {
        let mut bytes = self.retry_if_corrupt(|| self.get_verified(extent)).await?;
        if extent.segment.id.term.generation < self.session.descriptor.generation {
            bytes = without_epochs(bytes);
        }
        let chunks = &extent.index.chunks[extent.slots.clone()];
        let end_of = |it: &Chunk| (it.position - chunks[0].position) as usize + it.size as usize;
        Ok(Downloaded {
            bytes,
            ends: chunks
                .iter()
                .map(|it| (it.end_offset, end_of(it)))
                .collect(),
            aborted: overlapping(&extent.index.aborted, &extent.offsets()),
            _memory: memory,
        })
    }

    /// Downloads once more what may have been corrupted on its way, because `CORRUPT_MESSAGE` ends
    /// most consumers.
    async fn retry_if_corrupt<T, F: Future<Output = Result<T, RemoteError>>>(
        &self,
        get: impl Fn() -> F,
    ) -> Result<T, RemoteError> {
        match get().await {
            Err(error) if error.kind() == Some(StoreErrorKind::Corrupt) => {
                (self.core.metrics()).count(Counter::RemoteErrors, 1);
                if (Tiering::of(&self.core)).may_log(Activity::Read, self.core.reactor().now()) {
                    logging::warn!(%error, "repeating a corrupt download");
                }
                get().await
            }
            got => got,
        }
    }

    async fn get_verified(&self, extent: &Extent) -> Result<Bytes, RemoteError> {
        let (core, id, size) = (&self.core, extent.segment.id, extent.size());
        let throttle = &Tiering::of(core).node.fetch;
        pace(core, throttle, |it| it.fetch_rate, size).await;
        let chunks = &extent.index.chunks[extent.slots.clone()];
        let (key, start) = (
            self.session.keys.part(id, chunks[0].part),
            chunks[0].position,
        );
        let range = u64::from(start)..u64::from(start) + size as u64;
        let bytes = self.store.get_range(&key, range).await?;
        (core.metrics()).count(Counter::RemoteDownloadedBytes, size as u64);
        for chunk in chunks {
            let from = (chunk.position - start) as usize;
            let to = from + chunk.size as usize;
            if bytes.len() != size || checksum(&bytes[from..to]) != chunk.crc {
                let (size, position) = (chunk.size, chunk.position);
                let fault = format!("the {size} bytes at {position} do not match their checksum");
                return Err(self.store.corrupt(&key, fault));
            }
        }
        Ok(bytes)
    }

    /// Reports a failed read of `segment`. Returns the client's error, or `None` if it should wait.
    pub(super) async fn read_failed(
        &self,
        segment: &RemoteSegment,
        error: RemoteError,
    ) -> Option<KafkaErrorCode> {
        let is_listed = || (self.session.manifest()).is_some_and(|it| it.contains(segment.id));
        // Retention may have deleted the object, here or on a later leader.
        let is_stale = match self.session.claim() {
            _ if !error.is_not_found() => false,
            Some(claim) => claim.check().await.is_err(),
            None => true,
        };
        if !is_listed() || self.policy().is_err() {
            return None;
        }
        let core = &self.core;
        let (code, counter) = match error.kind() {
            Some(StoreErrorKind::NotFound | StoreErrorKind::Corrupt) if !is_stale => (
                Some(KafkaErrorCode::CORRUPT_MESSAGE),
                Counter::RemoteCorruptions,
            ),
            Some(StoreErrorKind::Unavailable) => (None, Counter::RemoteErrors),
            _ => (
                Some(KafkaErrorCode::KAFKA_STORAGE_ERROR),
                Counter::RemoteErrors,
            ),
        };
        core.metrics().count(counter, 1);
        let is_corrupt = code == Some(KafkaErrorCode::CORRUPT_MESSAGE);
        let activity = if is_corrupt {
            Activity::Corruption
        } else {
            Activity::Read
        };
        if Tiering::of(core).may_log(activity, core.reactor().now()) {
            let (partition, from) = (self.replica.log().partition(), segment.id.base_offset);
            if is_corrupt {
                logging::error!(%partition, from, to = segment.end_offset, %error,
                    "a remote segment is missing or corrupt; restore the object, or delete the \
                     records up to its end");
            } else {
                logging::warn!(%partition, %error, "failed to read from the store");
            }
        }
        code
    }
}

/// Removes the leader epochs from the batches of a restored topic. They are another cluster's and
/// may be higher than this one's, which clients would take for a truncation or for stale metadata.
/// No CRC covers that field.
fn without_epochs(bytes: Bytes) -> Bytes {
    let (mut bytes, mut position) = (BytesMut::from(bytes), 0);
    while let Some(Ok(header)) = bytes.get(position..).map(BatchHeader::parse) {
        let head = header.head(header.base_offset, NO_LEADER_EPOCH);
        bytes[position..][..HEAD_SIZE].copy_from_slice(&head);
        position += header.size_in_bytes();
    }
    bytes.freeze()
}
