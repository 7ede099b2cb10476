//! The part of a segment's two sparse indexes that is in memory: the entries that its files lack,
//! and their last block.

use ringlog_log_state::{OffsetIndexEntry, RecoveryCheckpoint, TimeIndexEntry};
use ringlog_protocol::batch::BatchHeader;
use ringlog_protocol::types::{Offset, Timestamp};

use crate::log::extension;

/// `timestamp` when there is none.
pub(in crate::log) const NO_TIMESTAMP: Timestamp = -1;

/// The entries that are read and cached together. A block of either index is a multiple of the
/// write unit.
pub(in crate::log) const BLOCK_LENGTH: usize = 1024;

/// An entry of either index.
pub(in crate::log) trait Entry: Copy + 'static {
    /// Its position in arrays that have an element for each index.
    const KIND: usize;
    const EXTENSION: &'static str;
    const ENCODED_SIZE: usize;

    fn from_bytes(bytes: &[u8]) -> Self;

    /// Returns whether it can come after `previous`, or be the first that is known.
    fn can_follow(&self, previous: Option<&Self>) -> bool;

    fn in_memory(index: &SegmentIndex) -> &[Self];
}

impl Entry for OffsetIndexEntry {
    const KIND: usize = 0;
    const EXTENSION: &'static str = extension::INDEX;
    const ENCODED_SIZE: usize = Self::SIZE;

    fn from_bytes(bytes: &[u8]) -> Self {
        Self::decode(bytes.try_into().expect("one entry"))
    }

    fn can_follow(&self, previous: Option<&Self>) -> bool {
        previous.map_or(self.relative_offset > 0 || self.position > 0, |it| {
            it.relative_offset < self.relative_offset && it.position < self.position
        })
    }

    fn in_memory(index: &SegmentIndex) -> &[Self] {
        &index.offsets
    }
}

impl Entry for TimeIndexEntry {
    const KIND: usize = 1;
    const EXTENSION: &'static str = extension::TIME_INDEX;
    const ENCODED_SIZE: usize = Self::SIZE;

    fn from_bytes(bytes: &[u8]) -> Self {
        Self::decode(bytes.try_into().expect("one entry"))
    }

    fn can_follow(&self, previous: Option<&Self>) -> bool {
        previous.is_none_or(|it| {
            it.timestamp < self.timestamp && it.relative_offset <= self.relative_offset
        })
    }

    fn in_memory(index: &SegmentIndex) -> &[Self] {
        &index.times
    }
}

/// Appends the entries in `bytes` up to the first that does not increase, which is corrupt.
pub(in crate::log) fn decode_entries<E: Entry>(bytes: &[u8], entries: &mut Vec<E>) {
    entries.reserve(bytes.len() / E::ENCODED_SIZE);
    for entry in bytes.chunks_exact(E::ENCODED_SIZE).map(E::from_bytes) {
        if !entry.can_follow(entries.last()) {
            return;
        }
        entries.push(entry);
    }
}

/// Returns the number of entries before the last block of a file that has `count`.
pub(in crate::log) fn before_last_block(count: usize) -> usize {
    count.saturating_sub(1) / BLOCK_LENGTH * BLOCK_LENGTH
}

/// The offset index, the time index, and the state that determines their next entries. It follows
/// Kafka's `LogSegment`, so that the same batches produce the same files.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::log) struct SegmentIndex {
    pub(in crate::log) base_offset: Offset,
    /// The entries before `offsets` and before `times`, which only the files have.
    ///
    /// **Invariant:** they are whole blocks, durable, and followed by an entry in memory.
    pub(in crate::log) stored_counts: [usize; 2],
    pub(in crate::log) offsets: Vec<OffsetIndexEntry>,
    pub(in crate::log) times: Vec<TimeIndexEntry>,
    pub(in crate::log) bytes_since_entry: u64,
    /// Largest timestamp so far, and the last offset of the first batch that has it.
    pub(in crate::log) max_timestamp: Timestamp,
    pub(in crate::log) max_timestamp_offset: Offset,
    /// Timestamp of the first batch: time-based rolling counts from it.
    pub(in crate::log) first_timestamp: Timestamp,
}

/// A time, and an offset of the batch whose latest record has it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) struct IndexedTime {
    pub(in crate::log) timestamp: Timestamp,
    pub(in crate::log) offset: Offset,
}

impl IndexedTime {
    pub(in crate::log) fn of(base_offset: Offset, entry: TimeIndexEntry) -> IndexedTime {
        IndexedTime {
            timestamp: entry.timestamp,
            offset: base_offset + i64::from(entry.relative_offset),
        }
    }
}

/// Where a search in a segment begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) struct IndexStart {
    pub(in crate::log) position: u64,
    /// The last offset of the batch at that position; `None` at the segment's start.
    pub(in crate::log) last_offset: Option<Offset>,
}

impl IndexStart {
    /// Without an entry, it is the start of the segment.
    pub(in crate::log) fn of(base_offset: Offset, entry: Option<OffsetIndexEntry>) -> IndexStart {
        IndexStart {
            position: entry.map_or(0, |entry| u64::from(entry.position)),
            last_offset: entry.map(|entry| base_offset + i64::from(entry.relative_offset)),
        }
    }
}

impl SegmentIndex {
    pub(in crate::log) fn new(base_offset: Offset) -> SegmentIndex {
        SegmentIndex {
            base_offset,
            stored_counts: [0; 2],
            offsets: Vec::new(),
            times: Vec::new(),
            bytes_since_entry: 0,
            max_timestamp: NO_TIMESTAMP,
            max_timestamp_offset: -1,
            first_timestamp: NO_TIMESTAMP,
        }
    }

    /// Decodes a segment's index files, each up to the first entry that does not increase, which is
    /// corrupt.
    pub(in crate::log) fn decode(
        base_offset: Offset,
        offsets: &[u8],
        times: &[u8],
    ) -> SegmentIndex {
        let mut index = SegmentIndex::new(base_offset);
        decode_entries(offsets, &mut index.offsets);
        decode_entries(times, &mut index.times);
        if let Some(last) = index.times.last() {
            index.max_timestamp = last.timestamp;
            index.max_timestamp_offset = base_offset + i64::from(last.relative_offset);
        }
        index
    }

    /// Whether the entries are in the order in which they are searched.
    pub(in crate::log) fn is_growing(&self) -> bool {
        (self.offsets).is_sorted_by(|one, next| next.can_follow(Some(one)))
            && (self.times).is_sorted_by(|one, next| next.can_follow(Some(one)))
    }

    /// Returns the number of entries in the offset index and in the time index.
    pub(in crate::log) fn counts(&self) -> [usize; 2] {
        let [offsets, times] = self.stored_counts;
        [offsets + self.offsets.len(), times + self.times.len()]
    }

    /// Frees all but the last block of the first `durable_counts` entries.
    pub(in crate::log) fn forget(&mut self, durable_counts: [usize; 2]) {
        fn forget_in<E>(entries: &mut Vec<E>, stored_count: &mut usize, durable_count: usize) {
            let count = before_last_block(durable_count).saturating_sub(*stored_count);
            if count > 0 {
                assert!(count < entries.len(), "the last entry stays in memory");
                *entries = entries.split_off(count);
                *stored_count += count;
            }
        }
        let [offsets, times] = &mut self.stored_counts;
        forget_in(&mut self.offsets, offsets, durable_counts[0]);
        forget_in(&mut self.times, times, durable_counts[1]);
    }

    /// Returns a checkpoint with the fields for the segment and its index, assuming that the files
    /// have all entries. The caller fills in the rest.
    pub(in crate::log) fn checkpoint(&self) -> RecoveryCheckpoint {
        let [offset_count, time_count] = self.counts();
        RecoveryCheckpoint {
            segment_base_offset: self.base_offset,
            offset_index_entry_count: offset_count as u32,
            time_index_entry_count: time_count as u32,
            bytes_since_index_entry: self.bytes_since_entry,
            max_timestamp: self.max_timestamp,
            max_timestamp_offset: self.max_timestamp_offset,
            first_timestamp: self.first_timestamp,
            ..RecoveryCheckpoint::default()
        }
    }

    /// Adds a batch of `size` bytes that begins at `position`.
    pub(in crate::log) fn add_batch(
        &mut self,
        last_offset: Offset,
        max_timestamp: Timestamp,
        position: u64,
        size: u64,
        interval: u64,
    ) {
        if position == 0 {
            self.first_timestamp = max_timestamp;
        }
        if max_timestamp > self.max_timestamp {
            self.max_timestamp = max_timestamp;
            self.max_timestamp_offset = last_offset;
        }
        if self.bytes_since_entry > interval {
            self.offsets.push(OffsetIndexEntry {
                relative_offset: self.relative(last_offset),
                position: u32::try_from(position).expect("a segment is below 4 GiB"),
            });
            self.add_time_entry();
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry += size;
    }

    /// Returns why a batch at `position` cannot be indexed in this segment. Ringlog writes no such
    /// batch.
    pub(in crate::log) fn misfit(&self, batch: &BatchHeader, position: u64) -> Option<String> {
        let relative = batch.last_offset().checked_sub(self.base_offset);
        let is_near = relative.is_some_and(|relative| u32::try_from(relative).is_ok());
        let is_low = u32::try_from(position).is_ok();
        (!is_near || !is_low).then(|| {
            let (offset, base) = (batch.last_offset(), self.base_offset);
            format!(
                "offset {offset} at byte {position} is too far from base offset {base} to be \
                 indexed"
            )
        })
    }

    /// Returns the index from which a replay continues at `position`, which has an offset entry.
    pub(in crate::log) fn up_to(&self, position: u64) -> SegmentIndex {
        assert_eq!(self.stored_counts, [0; 2], "all entries are in memory");
        let mut index = SegmentIndex::new(self.base_offset);
        let offsets = self.offsets.iter().copied();
        index.offsets = offsets
            .take_while(|it| u64::from(it.position) <= position)
            .collect();
        let last = index.offsets.last().map_or(0, |it| it.relative_offset);
        let times = self.times.iter().copied();
        index.times = times.take_while(|it| it.relative_offset <= last).collect();
        if let Some(&last) = index.times.last() {
            let latest = IndexedTime::of(self.base_offset, last);
            (index.max_timestamp, index.max_timestamp_offset) = (latest.timestamp, latest.offset);
        }
        index.first_timestamp = self.first_timestamp;
        index
    }

    /// Ends the time index with the largest timestamp, once the segment takes no more batches.
    pub(in crate::log) fn seal(&mut self) {
        self.add_time_entry();
    }

    fn add_time_entry(&mut self) {
        let last = self
            .times
            .last()
            .map_or(NO_TIMESTAMP, |last| last.timestamp);
        if self.max_timestamp > last {
            self.times.push(TimeIndexEntry {
                timestamp: self.max_timestamp,
                relative_offset: self.relative(self.max_timestamp_offset),
            });
        }
    }

    fn relative(&self, offset: Offset) -> u32 {
        u32::try_from(offset - self.base_offset).expect("a segment holds below 2^31 offsets")
    }

    /// The largest timestamp; [`NO_TIMESTAMP`] if there is none.
    pub(in crate::log) fn latest(&self) -> IndexedTime {
        IndexedTime {
            timestamp: self.max_timestamp,
            offset: self.max_timestamp_offset,
        }
    }

    /// Whether one of the files has reached `size_max` bytes (`segment.index.bytes`).
    pub(in crate::log) fn is_full(&self, size_max: usize) -> bool {
        let offsets_max = size_max / OffsetIndexEntry::SIZE;
        let times_max = (size_max / TimeIndexEntry::SIZE).saturating_sub(1);
        let [offset_count, time_count] = self.counts();
        offset_count >= offsets_max || time_count >= times_max
    }

    /// Returns the bytes of the `.index` file after its stored entries.
    pub(in crate::log) fn encode_offsets(&self) -> Vec<u8> {
        self.offsets
            .iter()
            .flat_map(|entry| entry.encode())
            .collect()
    }

    /// Returns the bytes of the `.timeindex` file after its stored entries.
    pub(in crate::log) fn encode_times(&self) -> Vec<u8> {
        self.times.iter().flat_map(|entry| entry.encode()).collect()
    }
}

#[cfg(test)]
mod tests;
