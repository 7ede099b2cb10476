//! Reads records that are only in the store. A fetch never waits here: it finds its block in
//! memory, or starts the download and is woken like a long poll when that ends.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ringlog_protocol::batch::{BatchIter, CrcCheck, NO_LEADER_EPOCH, NO_TIMESTAMP, empty_batch};
use ringlog_protocol::types::{KafkaErrorCode, Offset};
use ringlog_storage::log::ReadRequest;
use ringlog_storage::remote::{Manifest, RemoteSegment, SegmentIndex};

use super::cache::{Content, Downloaded, Key, PREFETCHED_COUNT_MAX, Usage};
use super::download::{Extent, overlapping};
use super::session::Leadership;
use super::state::Tiering;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::history::RemoteBatches;
use crate::shard::kernel::replicas::replica::Replica;

/// A result below this fraction of its block is copied, so that it does not keep the block alive.
const COPIED_SHARE: usize = 8;

/// How long [`read`] waits for the store.
const READ_TIME_MAX: Duration = Duration::from_secs(10);

/// Reads from an offset for which [`Replica::is_remote`] holds. Returns `None` until the records
/// are in memory; the partition's watchers are woken then.
pub(in crate::shard) fn try_read(
    core: &Rc<Core>,
    replica: &Rc<Replica>,
    request: ReadRequest,
) -> Result<Option<RemoteBatches>, KafkaErrorCode> {
    let Some(leadership) = Leadership::of(core, replica) else {
        return Err(if replica.is_leader() {
            KafkaErrorCode::KAFKA_STORAGE_ERROR
        } else {
            KafkaErrorCode::NOT_LEADER_OR_FOLLOWER
        });
    };
    match leadership.session.manifest() {
        Some(manifest) => leadership.read_listed(&manifest, request),
        None => Ok(None),
    }
}

/// Like [`try_read`], but waits. Returns `None` if the store takes too long, or if the offset is
/// not remote any more.
pub(in crate::shard) async fn read(
    core: &Rc<Core>,
    replica: &Rc<Replica>,
    request: ReadRequest,
) -> Result<Option<RemoteBatches>, KafkaErrorCode> {
    let deadline = core.reactor().now() + READ_TIME_MAX;
    while replica.is_remote(request.offset) && core.reactor().now() < deadline {
        let changed = Tiering::of(core).cache.changed.notified();
        if let Some(batches) = try_read(core, replica, request)? {
            return Ok(Some(batches));
        }
        // A failure is forgotten without a notification.
        core.reactor().timeout(READ_TIME_MAX / 10, changed).await;
    }
    Ok(None)
}

impl Leadership {
    fn read_listed(
        &self,
        manifest: &Manifest,
        request: ReadRequest,
    ) -> Result<Option<RemoteBatches>, KafkaErrorCode> {
        // Below the local start, the records of a placeholder have been given up.
        let segment = manifest.segment_of(request.offset);
        let Some(segment) = segment.filter(|it| !it.is_placeholder()) else {
            return Ok(Some(self.skip_gap(manifest, request.offset)));
        };
        let cache = &Tiering::of(&self.core).cache;
        let Some((key, block)) = cache.find((self.session.id, request.offset)) else {
            self.load(
                segment,
                request.offset,
                Tiering::of(&self.core).sizes.chunk,
                false,
            );
            return Ok(None);
        };
        let downloaded = match block.content {
            Content::Ready(downloaded) => downloaded,
            Content::Failed(Some(error)) => return Err(error),
            Content::Failed(None) => return Ok(None),
            Content::Loading => {
                cache.awaited(key);
                return Ok(None);
            }
        };
        let batches = select(&downloaded, request);
        drop(downloaded);
        let is_finished = batches.next_offset >= block.end_offset;
        let usage = if is_finished {
            Usage::Finished
        } else {
            Usage::Used
        };
        cache.used(key, usage, self.core.reactor().now());
        if is_finished || block.is_ahead {
            self.read_ahead(manifest, block.end_offset);
        }
        Ok(Some(batches))
    }

    /// Returns an empty batch that moves a consumer past offsets that no segment has.
    fn skip_gap(&self, manifest: &Manifest, offset: Offset) -> RemoteBatches {
        let next = manifest
            .segments_from(offset)
            .iter()
            .find(|it| !it.is_placeholder());
        let local_start = self.replica.local_start();
        let next_offset = next.map_or(local_start, |it| it.id.base_offset.min(local_start));
        let batch = empty_batch(next_offset - 1, NO_LEADER_EPOCH, NO_TIMESTAMP);
        RemoteBatches {
            records: Bytes::copy_from_slice(&batch),
            next_offset,
            aborted: Vec::new(),
        }
    }

    /// Starts the downloads that follow `offset`, within the partition's window and memory.
    fn read_ahead(&self, manifest: &Manifest, mut offset: Offset) {
        let (cache, sizes) = (
            &Tiering::of(&self.core).cache,
            Tiering::of(&self.core).sizes,
        );
        let (share, window) = (cache.share(), cache.window(self.session.id));
        let size = (share / 3).clamp(sizes.chunk, sizes.block);
        // The block that is being read is part of the share.
        let mut remaining = share.saturating_sub(size);
        let window_size = remaining.clamp(size, window * size);
        for distance in 0..window {
            let key = (self.session.id, offset);
            let segment = manifest
                .segment_of(offset)
                .filter(|it| !it.is_placeholder());
            let Some(segment) = segment.filter(|_| offset < self.replica.local_start()) else {
                return;
            };
            if cache.find(key).is_none() {
                if !cache.admits_ahead(distance, size) {
                    return;
                }
                self.load(segment, offset, size, true);
                self.prefetch_indexes(manifest, segment.end_offset, 2 * window_size);
            }
            // The extent of a block is unknown until its segment's index is here.
            let Some(((_, block), index)) = cache.find(key).zip(self.cached_index(segment)) else {
                return;
            };
            // Most blocks are smaller than `size`, because they end with a chunk or a part.
            let chunks = index.chunks[index.chunk_of(offset)..].iter();
            let held = chunks.take_while(|it| it.end_offset <= block.end_offset);
            remaining = remaining.saturating_sub(held.map(|it| it.size as usize).sum::<usize>());
            if remaining < size {
                return;
            }
            offset = block.end_offset;
        }
    }

    /// Requests the indexes of `size` bytes from `offset` on. A window can advance by its whole
    /// length in one round trip, and stops at a segment whose index is missing.
    fn prefetch_indexes(&self, manifest: &Manifest, offset: Offset, size: usize) {
        let (cache, mut remaining) = (&Tiering::of(&self.core).cache, size as u64);
        let segments = manifest.segments_from(offset).iter();
        for &segment in segments.take(PREFETCHED_COUNT_MAX) {
            if remaining == 0 || segment.id.base_offset >= self.replica.local_start() {
                return;
            }
            remaining = remaining.saturating_sub(segment.size);
            if !segment.is_placeholder() && cache.begin_prefetch((self.session.id, segment.id)) {
                let this = self.clone();
                // After a failure, the read that needs the index retries and reports errors.
                let loading = async move { this.index(&segment).await };
                self.core.reactor().spawn(loading).detach();
            }
        }
    }

    /// Starts to download about `size` bytes from `offset` on, which no block holds.
    fn load(&self, segment: &RemoteSegment, offset: Offset, size: usize, is_ahead: bool) {
        if let Some(index) = self.cached_index(segment) {
            return self.load_chunks(self.extent(segment, index, offset, size), is_ahead);
        }
        // Until the index is here, a placeholder keeps the reader from asking again.
        let (this, segment, key) = (self.clone(), *segment, (self.session.id, offset));
        (Tiering::of(&self.core).cache).reserve(
            key,
            offset + 1,
            is_ahead,
            self.core.reactor().now(),
        );
        let loading = async move {
            match this.index(&segment).await {
                Ok(index) => {
                    let cache = &Tiering::of(&this.core).cache;
                    let is_awaited = cache.find(key).is_some_and(|(_, it)| it.is_awaited);
                    cache.remove(key);
                    this.load_chunks(this.extent(&segment, index, offset, size), is_ahead);
                    // The reader is not woken before the download ends, so it cannot record this.
                    if is_awaited {
                        cache.awaited(key);
                    }
                }
                Err(error) => {
                    let error = this.read_failed(&segment, error).await;
                    this.complete(key, Content::Failed(error));
                }
            }
        };
        self.core.reactor().spawn(loading).detach();
    }

    /// Returns the chunk that holds `offset`, and those after it that fit and that no block holds.
    fn extent(
        &self,
        segment: &RemoteSegment,
        index: Rc<SegmentIndex>,
        offset: Offset,
        size_max: usize,
    ) -> Extent {
        let next_block = Tiering::of(&self.core)
            .cache
            .next_start((self.session.id, offset));
        let first = index.chunk_of(offset);
        let (part, mut size) = (index.chunks[first].part, index.chunks[first].size as usize);
        let more = index.chunks[first + 1..].iter().take_while(|chunk| {
            size += chunk.size as usize;
            let is_free = next_block.is_none_or(|start| chunk.end_offset <= start);
            chunk.part == part && size <= size_max && is_free
        });
        Extent {
            slots: first..first + 1 + more.count(),
            segment: *segment,
            index,
        }
    }

    fn load_chunks(&self, extent: Extent, is_ahead: bool) {
        let (cache, offsets) = (&Tiering::of(&self.core).cache, extent.offsets());
        let key = (self.session.id, offsets.start);
        // Another reader's placeholder lies in the first chunk. Its download wakes this reader too.
        if !cache.clear_failures(key, offsets.end) {
            return;
        }
        cache.reserve(key, offsets.end, is_ahead, self.core.reactor().now());
        // Read-ahead takes its memory now, because it decides by what is left.
        let memory = is_ahead.then(|| cache.memory().try_acquire(extent.size()));
        let this = self.clone();
        let loading = async move {
            let memory = match memory.flatten() {
                Some(memory) => memory,
                None => this.memory_for(&extent).await,
            };
            let content = match this.policy() {
                Err(_) => Content::Failed(None),
                Ok(_) => match this.download(&extent, memory).await {
                    Ok(downloaded) => Content::Ready(Rc::new(downloaded)),
                    Err(error) => Content::Failed(this.read_failed(&extent.segment, error).await),
                },
            };
            this.complete(key, content);
        };
        self.core.reactor().spawn(loading).detach();
    }

    fn complete(&self, key: Key, content: Content) {
        (Tiering::of(&self.core).cache).complete(key, content, self.core.reactor().now());
        self.records_arrived();
    }
}

/// Returns the batches of a block that a request asks for.
fn select(block: &Downloaded, request: ReadRequest) -> RemoteBatches {
    let chunk = block.ends.partition_point(|it| it.0 <= request.offset);
    let mut start = chunk
        .checked_sub(1)
        .map_or(0, |before| block.ends[before].1);
    let (mut size, mut next_offset) = (0, request.offset);
    for batch in BatchIter::new(&block.bytes[start..], CrcCheck::Skip) {
        let is_too_large = size > 0 && size + batch.size_in_bytes() > request.size_max;
        if batch.last_offset() < request.offset {
            start += batch.size_in_bytes();
        } else if batch.last_offset() >= request.end_bound || is_too_large {
            break;
        } else {
            (size, next_offset) = (size + batch.size_in_bytes(), batch.next_offset());
        }
    }
    let records = if size < block.bytes.len() / COPIED_SHARE {
        Bytes::copy_from_slice(&block.bytes[start..start + size])
    } else {
        block.bytes.slice(start..start + size)
    };
    RemoteBatches {
        records,
        next_offset,
        aborted: overlapping(&block.aborted, &(request.offset..next_offset)),
    }
}
