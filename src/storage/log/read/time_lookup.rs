//! Finds offsets by timestamp.

use std::ops::ControlFlow;
use std::rc::Rc;

use ringlog_log_state::TimeIndexEntry;
use ringlog_protocol::batch::{
    BatchError, BatchIter, BatchView, Codec, CrcCheck, DECOMPRESSED_SIZE_MAX, Decompressor, Record,
    RecordIter,
};
use ringlog_protocol::types::{Offset, Timestamp};

use super::reader::read_cold;
use super::{index_search, sealed_index};
use crate::log::index::entries::{IndexedTime, NO_TIMESTAMP};
use crate::log::log::LogInner;
use crate::log::segment::Segment;
use crate::log::{Log, LogError, ReadRequest, TimestampOffset, extension, segment_path};

/// Bytes read at a time while looking for a record.
const LOOKUP_READ_SIZE: usize = 128 << 10;

/// A batch that is larger, or decompresses to more, is searched on a worker thread.
const INLINE_SEARCH_SIZE_MAX: usize = 1 << 20;

const WRONG_TIME: &str = "a time index entry does not match its batch";
const MISSING_TIMES: &str = "the last time index entries are missing";

/// See [`Log::offset_for_timestamp`]. Like Kafka, it uses
/// the time index to find a batch whose largest timestamp is late enough, then checks each record.
pub(in crate::log) async fn offset_for_timestamp(
    log: &Rc<LogInner>,
    timestamp: Timestamp,
    end_bound: Offset,
) -> Result<Option<TimestampOffset>, LogError> {
    'search: loop {
        log.check_readable()?;
        let generation = log.generation.get();
        for segment in segments(log) {
            match first_in_segment(log, &segment, timestamp, end_bound).await {
                Ok(None) => {}
                Err(_) if may_be_replaced(log, &segment, generation) => continue 'search,
                Err(_) if is_lost(&segment) => {}
                found => return found,
            }
        }
        return Ok(None);
    }
}

/// The first record of one segment that is not earlier than `timestamp`.
async fn first_in_segment(
    log: &Rc<LogInner>,
    segment: &Rc<Segment>,
    timestamp: Timestamp,
    end_bound: Offset,
) -> Result<Option<TimestampOffset>, LogError> {
    if segment.end_offset.get() <= log.state.borrow().log_start_offset
        || segment_max_timestamp(log, segment).await?.0 < timestamp
    {
        return Ok(None);
    }
    // The first record at or after `timestamp` cannot precede this offset.
    let start = search_start(log, segment, &|it| it.timestamp < timestamp).await?;
    let end = segment.end_offset.get().min(end_bound);
    let is_late = move |record_time: Timestamp| record_time >= timestamp;
    first_record(log, start, end, is_late).await
}

/// Returns where a search in a segment begins: at the last time index entry that `is_early`, if its
/// batch confirms it.
async fn search_start(
    log: &Rc<LogInner>,
    segment: &Rc<Segment>,
    is_early: &dyn Fn(IndexedTime) -> bool,
) -> Result<Offset, LogError> {
    let Some(chosen) = index_search::last_time(log, segment, is_early).await? else {
        return Ok(segment.base_offset);
    };
    if sealed_index::is_true(log, segment, chosen).await? {
        return Ok(chosen.offset);
    }
    index_search::repair::<TimeIndexEntry>(log, segment, WRONG_TIME).await;
    Ok(segment.base_offset)
}

/// Returns a segment's first record with the largest timestamp below `end_bound`, or `None` if it
/// is earlier than `known`. The index's maximum is used if its record is in the log and below the
/// bound. Otherwise the batches are scanned.
async fn latest_in_segment(
    log: &Rc<LogInner>,
    segment: &Rc<Segment>,
    end_bound: Offset,
    known: Timestamp,
) -> Result<Option<TimestampOffset>, LogError> {
    let start = segment.base_offset.max(log.state.borrow().log_start_offset);
    let end = segment.end_offset.get().min(end_bound);
    if start >= end {
        return Ok(None);
    }
    let (timestamp, last_offset_of_batch) = segment_max_timestamp(log, segment).await?;
    if timestamp == NO_TIMESTAMP || timestamp < known {
        return Ok(None);
    }
    let is_in_range = (start..end).contains(&last_offset_of_batch);
    if is_in_range {
        let end = last_offset_of_batch + 1;
        let is_latest = move |record_time: Timestamp| record_time == timestamp;
        let found = first_record(log, last_offset_of_batch, end, is_latest).await?;
        if found.is_some() {
            return Ok(found);
        }
    }
    let indexed = if is_in_range {
        // Compaction has emptied the latest batch, so the index does not lead to a record.
        start
    } else {
        search_start(log, segment, &|it| it.offset < end).await?
    };
    let mut latest: Option<TimestampOffset> = None;
    let start = start.max(indexed);
    scan(
        log,
        start,
        end,
        async |decompressor, batch, log_start_offset| {
            let known = latest.map_or(NO_TIMESTAMP, |found| found.timestamp);
            if batch.max_timestamp > known {
                let found = search(log, decompressor, batch, move |batch, records| {
                    latest_of_batch(batch, records, log_start_offset)
                })
                .await?;
                latest = found.filter(|found| found.timestamp > known).or(latest);
            }
            Ok(ControlFlow::Continue(()))
        },
    )
    .await?;
    Ok(latest.filter(|found| found.timestamp >= known))
}

/// Returns whether a segment was dropped meanwhile, or its file was removed externally. Later
/// segments can still be searched.
fn is_lost(segment: &Segment) -> bool {
    !segment.is_present()
}

/// Returns whether another segment may have replaced this one since `generation`.
fn may_be_replaced(log: &LogInner, segment: &Segment, generation: u64) -> bool {
    segment.is_dropped() && log.generation.get() != generation
}

fn segments(log: &LogInner) -> Vec<Rc<Segment>> {
    log.core.borrow().segments.values().cloned().collect()
}

/// Largest timestamp of a segment, and the last offset of the batch that has it.
pub(in crate::log) async fn segment_max_timestamp(
    log: &Rc<LogInner>,
    segment: &Rc<Segment>,
) -> Result<(Timestamp, Offset), LogError> {
    if segment.size.get() == 0 {
        return Ok((NO_TIMESTAMP, -1));
    }
    if let Some(known) = segment.max_timestamp.get() {
        return Ok(known);
    }
    if let Some(index) = segment.loaded_index() {
        let latest = index.borrow().latest();
        return Ok((latest.timestamp, latest.offset));
    }
    let latest = index_search::last_time(log, segment, &|_| true).await?;
    let is_true = match latest {
        // An empty index is rare, and correct only if no record has a timestamp.
        None => sealed_index::scan(log, segment).await?.max_timestamp == NO_TIMESTAMP,
        Some(latest) => sealed_index::is_true(log, segment, latest).await?,
    };
    if !is_true {
        return make_times_anew(log, segment, WRONG_TIME).await;
    }
    if let Some(latest) = latest
        && sealed_index::ends_later(log, segment, latest).await?
    {
        return make_times_anew(log, segment, MISSING_TIMES).await;
    }
    let known = latest.map_or((NO_TIMESTAMP, -1), |it| (it.timestamp, it.offset));
    // A concurrent rebuild takes precedence.
    Ok(segment.max_timestamp.get().unwrap_or_else(|| {
        segment.max_timestamp.set(Some(known));
        known
    }))
}

async fn make_times_anew(
    log: &Rc<LogInner>,
    segment: &Rc<Segment>,
    fault: &str,
) -> Result<(Timestamp, Offset), LogError> {
    let index = sealed_index::make_anew(log, segment, extension::TIME_INDEX, fault).await?;
    Ok((index.max_timestamp, index.max_timestamp_offset))
}

/// Returns the largest timestamp for a decision to delete records. A time index that has lost its
/// last entries looks valid, so this reads all of it, and the batches after its last entry.
pub(in crate::log) async fn sure_max_timestamp(
    log: &Rc<LogInner>,
    segment: &Rc<Segment>,
) -> Result<Timestamp, LogError> {
    if segment.is_sealed() && !segment.is_max_timestamp_sure.get() {
        index_search::verify_file::<TimeIndexEntry>(log, segment).await?;
    }
    let (latest, offset) = segment_max_timestamp(log, segment).await?;
    if latest == NO_TIMESTAMP || !segment.is_sealed() || segment.is_max_timestamp_sure.get() {
        return Ok(latest);
    }
    let mut found = latest;
    let end = segment.end_offset.get();
    scan(log, offset, end, async |_, batch, _| {
        found = found.max(batch.max_timestamp);
        Ok(if found > latest {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    })
    .await?;
    let latest = check_times(log, segment, found).await?;
    segment.is_max_timestamp_sure.set(true);
    Ok(latest)
}

/// Rebuilds the indexes of a sealed segment if the time index ends before `found`, the timestamp of
/// one of its batches. Returns the largest timestamp that is known then.
pub(in crate::log) async fn check_times(
    log: &Rc<LogInner>,
    segment: &Rc<Segment>,
    found: Timestamp,
) -> Result<Timestamp, LogError> {
    let (latest, _) = segment_max_timestamp(log, segment).await?;
    if found > latest {
        return Ok(make_times_anew(log, segment, MISSING_TIMES).await?.0);
    }
    Ok(latest)
}

/// The first record whose timestamp `is_wanted`, in the batches from the one that contains `start`
/// up to `end`.
async fn first_record(
    log: &Rc<LogInner>,
    start: Offset,
    end: Offset,
    is_wanted: impl Fn(Timestamp) -> bool + Copy + Send + 'static,
) -> Result<Option<TimestampOffset>, LogError> {
    let mut first = None;
    scan(
        log,
        start,
        end,
        async |decompressor, batch, log_start_offset| {
            if !is_possible(batch, is_wanted) {
                return Ok(ControlFlow::Continue(()));
            }
            first = search(log, decompressor, batch, move |batch, records| {
                first_of_batch(batch, records, log_start_offset, is_wanted)
            })
            .await?;
            Ok(match first {
                Some(_) => ControlFlow::Break(()),
                None => ControlFlow::Continue(()),
            })
        },
    )
    .await?;
    Ok(first)
}

/// Passes the batches from the one that contains `start` up to `end` to `visit`, with the current
/// log start offset, until it breaks.
async fn scan(
    log: &Rc<LogInner>,
    start: Offset,
    end: Offset,
    mut visit: impl AsyncFnMut(
        &mut Decompressor,
        &BatchView<'_>,
        Offset,
    ) -> Result<ControlFlow<()>, BatchError>,
) -> Result<(), LogError> {
    let mut decompressor = Decompressor::new();
    let mut offset = start;
    while offset < end {
        // The log start offset may move during the scan.
        let log_start_offset = log.state.borrow().log_start_offset;
        offset = offset.max(log_start_offset);
        let request = ReadRequest {
            offset,
            size_max: LOOKUP_READ_SIZE,
            end_bound: end,
        };
        let read = match read_cold(log, request).await {
            Err(LogError::OffsetOutOfRange {
                log_start_offset, ..
            }) if log_start_offset > offset => {
                continue;
            }
            read => read?,
        };
        if read.size == 0 {
            return Ok(());
        }
        let bytes = read.chunks.concat();
        for batch in BatchIter::new(&bytes, CrcCheck::Skip) {
            match visit(&mut decompressor, &batch, log_start_offset).await {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => return Ok(()),
                Err(fault) => {
                    let segment = log.core.borrow().segment_of(batch.base_offset);
                    let base_offset = segment.map_or(0, |segment| segment.base_offset);
                    let path = segment_path(&log.path, base_offset, extension::LOG);
                    let fault = format!("batch at offset {}: {fault}", batch.base_offset);
                    return Err(LogError::corrupt(&path, 0, fault));
                }
            }
        }
        offset = read.next_offset;
        log.reactor.yield_now().await;
    }
    Ok(())
}

/// Returns whether the batch may have a wanted record. Its largest timestamp is that of one of its
/// records.
fn is_possible(batch: &BatchView<'_>, is_wanted: impl Fn(Timestamp) -> bool) -> bool {
    is_wanted(batch.max_timestamp)
}

/// Calls `find` with the decompressed records of a batch, without blocking the shard for long.
async fn search<T: Send + 'static>(
    log: &LogInner,
    decompressor: &mut Decompressor,
    batch: &BatchView<'_>,
    find: impl FnOnce(&BatchView<'_>, &[u8]) -> Result<T, BatchError> + Send + 'static,
) -> Result<T, BatchError> {
    if batch.codec()? != Codec::None {
        // One read can hold a hundred batches that each expand to the limit.
        log.reactor.yield_now().await;
    }
    if batch.size_in_bytes() <= INLINE_SEARCH_SIZE_MAX {
        match decompressor.records(batch, INLINE_SEARCH_SIZE_MAX) {
            Err(BatchError::DecompressedTooLarge(_)) => {}
            records => return find(batch, &records?),
        }
    }
    let _permit = log.directory.cold_reads().large_searches().acquire(1).await;
    let bytes = batch.bytes().to_vec();
    let work = move || {
        let batch = BatchView::parse(&bytes)?;
        find(
            &batch,
            &Decompressor::new().records(&batch, DECOMPRESSED_SIZE_MAX)?,
        )
    };
    log.reactor.beside(work).await
}

/// Returns the first record from `log_start_offset` on whose timestamp is wanted.
pub fn first_of_batch(
    batch: &BatchView<'_>,
    records: &[u8],
    log_start_offset: Offset,
    is_wanted: impl Fn(Timestamp) -> bool,
) -> Result<Option<TimestampOffset>, BatchError> {
    for record in RecordIter::new(batch.header(), records) {
        let record = record?;
        if record.offset >= log_start_offset && is_wanted(record.timestamp) {
            return Ok(Some(found(batch, &record)));
        }
    }
    Ok(None)
}

/// Returns the first record with the largest timestamp, or `None` if no record has a timestamp.
pub fn latest_of_batch(
    batch: &BatchView<'_>,
    records: &[u8],
    log_start_offset: Offset,
) -> Result<Option<TimestampOffset>, BatchError> {
    let mut latest: Option<TimestampOffset> = None;
    for record in RecordIter::new(batch.header(), records) {
        let record = record?;
        let known = latest.map_or(NO_TIMESTAMP, |found| found.timestamp);
        if record.offset >= log_start_offset && record.timestamp > known {
            latest = Some(found(batch, &record));
        }
    }
    Ok(latest)
}

fn found(batch: &BatchView<'_>, record: &Record<'_>) -> TimestampOffset {
    TimestampOffset {
        timestamp: record.timestamp,
        offset: record.offset,
        leader_epoch: batch.partition_leader_epoch,
    }
}

impl Log {
    /// The first record below `end_bound` that is not earlier than `timestamp`.
    pub async fn offset_for_timestamp(
        &self,
        timestamp: Timestamp,
        end_bound: Offset,
    ) -> Result<Option<TimestampOffset>, LogError> {
        let _read = self.inner.directory.cold_reads().begin();
        offset_for_timestamp(&self.inner, timestamp, end_bound).await
    }

    /// The record below `end_bound` with the largest timestamp, the first of several (ListOffsets
    /// -3, KIP-734).
    pub async fn max_timestamp(
        &self,
        end_bound: Offset,
    ) -> Result<Option<TimestampOffset>, LogError> {
        let _read = self.inner.directory.cold_reads().begin();
        let log = &self.inner;
        'search: loop {
            log.check_readable()?;
            let generation = log.generation.get();
            let mut latest: Option<TimestampOffset> = None;
            // Newest first: timestamps usually increase, so only one segment is read.
            for segment in segments(log).iter().rev() {
                let known = latest.map_or(NO_TIMESTAMP, |found| found.timestamp);
                match latest_in_segment(log, segment, end_bound, known).await {
                    Ok(found) => latest = found.or(latest),
                    Err(_) if may_be_replaced(log, segment, generation) => continue 'search,
                    Err(_) if is_lost(segment) => {}
                    Err(error) => return Err(error),
                }
            }
            return Ok(latest);
        }
    }
}
