//! The manifest of a partition: its log start offset, its remote segments, their leader epochs, and
//! what a restore needs to know about the topic.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Buf, BufMut, TryGetError};
use ringlog_log_state::{FormatError, LeaderEpochCache, LogState};
use ringlog_protocol::types::{Offset, Timestamp};

use super::envelope::{self, invalid, list, put_count, put_text, text};
use super::keys::{SegmentId, Term};

const MAGIC: &[u8; 8] = b"RINGLOGM";

/// Remote segments of one partition. Uploads stop at this limit.
pub const SEGMENTS_MAX: usize = 1_000_000;

const SEGMENT_ENTRY_SIZE: usize = 68;

pub(super) const MANIFEST_SIZE_MAX: usize = SEGMENTS_MAX * SEGMENT_ENTRY_SIZE + (32 << 20);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RemoteSegment {
    pub id: SegmentId,
    /// The offset after its last batch.
    pub end_offset: Offset,
    /// Bytes of its batches.
    pub size: u64,
    /// -1 if no record has a timestamp.
    pub max_timestamp: Timestamp,
    pub uploaded_at: Timestamp,
    pub index_crc: u32,
    /// Bytes of the snapshot of the producers at `end_offset`; 0 without one.
    pub snapshot_size: u32,
}

/// The properties with which a restore creates the topic.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TopicDescription {
    pub partition_count: u32,
    /// The topic's overrides.
    pub configs: BTreeMap<String, String>,
}

/// **Invariant:** the segments are in order, do not overlap, and end after `start_offset`. There is
/// a gap between two only if records were lost, or deleted while tiering was off.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Manifest {
    pub topic: TopicDescription,
    pub written_at: Timestamp,
    /// The leader epochs from the record before the start to the end.
    pub epochs: LeaderEpochCache,
    start_offset: Offset,
    segments: Vec<RemoteSegment>,
    /// The size of all segments in bytes.
    size: u64,
}

impl Manifest {
    pub fn empty(start_offset: Offset) -> Manifest {
        Manifest {
            start_offset,
            ..Manifest::default()
        }
    }

    /// Records below it are deleted, locally too.
    pub fn start_offset(&self) -> Offset {
        self.start_offset
    }

    /// Where the next upload begins.
    pub fn end_offset(&self) -> Offset {
        let last = self.segments.last();
        last.map_or(self.start_offset, |it| it.end_offset)
    }

    pub fn segments(&self) -> &[RemoteSegment] {
        &self.segments
    }

    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns the first readable offset of a partition whose local log starts at `local_start`.
    pub fn readable_start(&self, local_start: Offset) -> Offset {
        if self.segments.is_empty() {
            return local_start;
        }
        self.start_offset.min(local_start)
    }

    /// Returns the segments that end after `offset`.
    pub fn segments_from(&self, offset: Offset) -> &[RemoteSegment] {
        &self.segments[self.segments.partition_point(|it| it.end_offset <= offset)..]
    }

    /// Returns the segment that holds `offset`.
    pub fn segment_of(&self, offset: Offset) -> Option<&RemoteSegment> {
        let first = self.segments_from(offset).first();
        first.filter(|it| it.id.base_offset <= offset)
    }

    pub fn contains(&self, id: SegmentId) -> bool {
        let found = self.segment_of(id.base_offset);
        found.is_some_and(|it| it.id == id)
    }

    /// Adds an uploaded segment, unless the start has passed it. `epochs` are those of its log.
    pub fn push(&mut self, segment: RemoteSegment, epochs: &LeaderEpochCache) {
        let base_offset = segment.id.base_offset;
        if segment.end_offset <= self.start_offset {
            return;
        }
        match self.segments.last() {
            Some(last) => assert!(last.end_offset <= base_offset, "segments do not overlap"),
            None => self.start_offset = self.start_offset.max(base_offset),
        }
        self.add_epochs(epochs, base_offset..segment.end_offset);
        self.size += segment.size;
        self.segments.push(segment);
    }

    /// Lists a new upload of a segment instead of the old one, unless that has expired.
    pub fn replace(&mut self, old: SegmentId, new: RemoteSegment) {
        if let Some(listed) = self.segments.iter_mut().rfind(|it| it.id == old) {
            assert_eq!(listed.end_offset, new.end_offset);
            assert!(new.id.base_offset <= old.base_offset.max(self.start_offset));
            self.size = self.size - listed.size + new.size;
            *listed = new;
        }
    }

    /// Removes the segments that end after `offset`, and returns their number.
    pub fn truncate(&mut self, offset: Offset) -> usize {
        let count = self.segments_from(offset).len();
        let removed = self.segments.drain(self.segments.len() - count..);
        self.size -= removed.map(|it| it.size).sum::<u64>();
        self.epochs.truncate_from_end(self.end_offset());
        count
    }

    /// Deletes the records below `offset`. `epochs` are those of the leader's log.
    pub fn raise_start(&mut self, offset: Offset, epochs: &LeaderEpochCache) {
        if offset <= self.start_offset {
            return;
        }
        if offset > self.end_offset() {
            self.add_epochs(epochs, offset - 1..offset);
        }
        let count = self.segments.len() - self.segments_from(offset).len();
        self.size -= self.segments.drain(..count).map(|it| it.size).sum::<u64>();
        let first = self.segments.first();
        self.start_offset = first.map_or(offset, |it| it.id.base_offset.max(offset));
        self.epochs.truncate_from_start(self.start_offset - 1);
    }

    fn add_epochs(&mut self, epochs: &LeaderEpochCache, offsets: Range<Offset>) {
        let start = offsets.start.max(self.end_offset());
        if let Some(epoch) = epochs.epoch_for_offset(start) {
            self.epochs.assign(epoch, start);
        }
        let later = epochs.entries().iter();
        for entry in later.filter(|it| (start..offsets.end).contains(&it.start_offset)) {
            self.epochs.assign(entry.epoch, entry.start_offset);
        }
    }

    /// Removes what the end or the leader epochs of a log contradict. Returns the number of
    /// segments that it removed.
    pub fn reconcile(&mut self, log: &LogState) -> usize {
        // Two logs with the same epoch at an offset are the same up to that offset.
        let agrees = |end: Offset| {
            end <= log.log_start_offset
                || (end <= log.log_end_offset
                    && log.epochs.epoch_for_offset(end - 1)
                        == self.epochs.epoch_for_offset(end - 1))
        };
        let last_kept = self.segments.iter().rposition(|it| agrees(it.end_offset));
        if last_kept.is_none() {
            let kept_start = Some(self.start_offset).filter(|&start| agrees(start));
            self.start_offset = kept_start.unwrap_or(0).max(log.log_start_offset);
        }
        self.truncate(last_kept.map_or(0, |at| self.segments[at].end_offset))
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = envelope::begin(MAGIC, self.segments.len() * SEGMENT_ENTRY_SIZE + 4096);
        bytes.put_i64(self.written_at);
        bytes.put_i64(self.start_offset);
        bytes.put_u32(self.topic.partition_count);
        put_count(&mut bytes, self.topic.configs.len());
        for (key, value) in &self.topic.configs {
            put_text(&mut bytes, key);
            put_text(&mut bytes, value);
        }
        put_count(&mut bytes, self.epochs.entries().len());
        for entry in self.epochs.entries() {
            bytes.put_i32(entry.epoch);
            bytes.put_i64(entry.start_offset);
        }
        put_count(&mut bytes, self.segments.len());
        for segment in &self.segments {
            segment.encode(&mut bytes);
        }
        envelope::finish(bytes)
    }

    pub fn decode(bytes: &[u8]) -> Result<Manifest, FormatError> {
        let mut manifest = envelope::open(MAGIC, bytes, |payload| {
            let mut manifest = Manifest {
                written_at: payload.try_get_i64()?,
                ..Manifest::default()
            };
            manifest.start_offset = payload.try_get_i64()?;
            manifest.topic.partition_count = payload.try_get_u32()?;
            let configs = list(payload, |it| Ok((text(it)?, text(it)?)))?;
            manifest.topic.configs.extend(configs);
            for (epoch, start) in list(payload, |it| Ok((it.try_get_i32()?, it.try_get_i64()?)))? {
                manifest.epochs.assign(epoch, start);
            }
            manifest.segments = list(payload, RemoteSegment::decode)?;
            Ok(manifest)
        })?;
        let mut end = 0;
        for segment in &manifest.segments {
            let is_next = (end..segment.end_offset).contains(&segment.id.base_offset);
            if !is_next || segment.end_offset <= manifest.start_offset || segment.size >> 40 > 0 {
                return Err(invalid("its segments are out of order or too large"));
            }
            end = segment.end_offset;
            manifest.size += segment.size;
        }
        if manifest.start_offset < 0 {
            return Err(invalid("its log start offset is negative"));
        }
        Ok(manifest)
    }
}

impl RemoteSegment {
    /// The upload number of a placeholder.
    pub const PLACEHOLDER: u32 = u32::MAX;

    /// Returns whether it has no objects, because its local segment was corrupt. It lets later
    /// segments follow, and its records stay on the disks until it is replaced or expires.
    pub fn is_placeholder(&self) -> bool {
        self.id.number == RemoteSegment::PLACEHOLDER
    }

    /// Returns what all uploads of the same records have in common.
    pub fn fingerprint(&self) -> [i64; 3] {
        [self.end_offset, self.size.cast_signed(), self.max_timestamp]
    }

    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_i64(self.id.base_offset);
        bytes.put_u64(self.id.term.generation);
        bytes.put_i32(self.id.term.leader_epoch);
        bytes.put_u32(self.id.term.claim);
        bytes.put_u32(self.id.number);
        bytes.put_i64(self.end_offset);
        bytes.put_u64(self.size);
        bytes.put_i64(self.max_timestamp);
        bytes.put_i64(self.uploaded_at);
        bytes.put_u32(self.index_crc);
        bytes.put_u32(self.snapshot_size);
    }

    fn decode(payload: &mut &[u8]) -> Result<RemoteSegment, TryGetError> {
        Ok(RemoteSegment {
            id: SegmentId {
                base_offset: payload.try_get_i64()?,
                term: Term {
                    generation: payload.try_get_u64()?,
                    leader_epoch: payload.try_get_i32()?,
                    claim: payload.try_get_u32()?,
                },
                number: payload.try_get_u32()?,
            },
            end_offset: payload.try_get_i64()?,
            size: payload.try_get_u64()?,
            max_timestamp: payload.try_get_i64()?,
            uploaded_at: payload.try_get_i64()?,
            index_crc: payload.try_get_u32()?,
            snapshot_size: payload.try_get_u32()?,
        })
    }
}
