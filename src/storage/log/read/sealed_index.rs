//! Rebuilds the indexes of a sealed segment from its batches, and compares times with them.
//!
//! A time counts only after that comparison: it decides which records a lookup by time never
//! returns, and which segments retention deletes.

use std::rc::Rc;

use ringlog_log_state::LogState;
use ringlog_protocol::batch::BatchHeader;
use ringlog_protocol::types::Offset;

use super::reader::{self, ReadPermit};
use crate::log::index::entries::{IndexedTime, SegmentIndex};
use crate::log::index::files::IndexFiles;
use crate::log::log::LogInner;
use crate::log::replay::batches::SegmentScan;
use crate::log::segment::Segment;
use crate::log::{DirectMode, LogError, ReadRequest, extension, segment_path};

/// Returns whether the batch at the indexed offset has the indexed timestamp. A corrupt batch does
/// not contradict the index.
pub(in crate::log) async fn is_true(
    log: &Rc<LogInner>,
    segment: &Rc<Segment>,
    indexed: IndexedTime,
) -> Result<bool, LogError> {
    if !(segment.base_offset..segment.end_offset.get()).contains(&indexed.offset) {
        return Ok(false);
    }
    let has_no_file = !segment.is_sealed() && segment.open_file().is_none();
    if has_no_file || indexed.offset >= log.ends().written.end {
        // The batch is not in the file yet, so the entry was not read from disk either.
        return Ok(true);
    }
    let header = match header_of(log, segment, indexed.offset).await {
        Err(LogError::Corrupt { .. }) => return Ok(true),
        header => header?,
    };
    Ok(header.is_some_and(|header| {
        (header.base_offset..=header.last_offset()).contains(&indexed.offset)
            && header.max_timestamp == indexed.timestamp
    }))
}

/// Returns whether the last batch of a sealed segment is later than the last entry of its time
/// index. That shows lost entries with one read, unless the timestamps are out of order.
pub(super) async fn ends_later(
    log: &Rc<LogInner>,
    segment: &Rc<Segment>,
    latest: IndexedTime,
) -> Result<bool, LogError> {
    let last_offset = segment.end_offset.get() - 1;
    if latest.offset == last_offset {
        return Ok(false);
    }
    match header_of(log, segment, last_offset).await {
        Err(LogError::Corrupt { .. }) => Ok(false),
        header => Ok(header?.is_some_and(|it| it.max_timestamp > latest.timestamp)),
    }
}

/// Returns the header of the segment's first batch that ends at or after `offset`.
async fn header_of(
    log: &Rc<LogInner>,
    segment: &Rc<Segment>,
    offset: Offset,
) -> Result<Option<BatchHeader>, LogError> {
    let request = ReadRequest {
        offset,
        size_max: 1,
        end_bound: segment.end_offset.get(),
    };
    let (_lease, mut permit) = (segment.lease(), ReadPermit::unbounded());
    let read = reader::read_segment(log, segment, &request, DirectMode::Once, &mut permit).await?;
    Ok(read.and_then(|batches| BatchHeader::parse(batches.chunks.first()?).ok()))
}

/// Rebuilds and writes both indexes, because the file with `extension` is corrupt. Fails with
/// [`LogError::Corrupt`] if the segment cannot be read to its end.
pub(in crate::log) async fn make_anew(
    log: &LogInner,
    segment: &Rc<Segment>,
    extension: &str,
    fault: &str,
) -> Result<SegmentIndex, LogError> {
    let path = segment_path(&log.path, segment.base_offset, extension);
    let fault = format!("{fault}; rebuilding both indexes from the segment");
    log.record_corruption(&LogError::corrupt(&path, 0, fault));
    let index = scan(log, segment).await?;
    let files = IndexFiles::of(&index);
    let _names = log.names.acquire(1).await;
    log.check_readable()?;
    reader::check_in_use(segment, &path)?;
    // Deletions need the last free blocks more than this index does.
    let mut is_written = !log.directory.space().is_low();
    if is_written && let Err(error) = files.write(log.directory.disk(), &log.path).await {
        log.directory.fail_if_flush(&error);
        logging::warn!(%error, "failed to write a rebuilt index");
        is_written = false;
    }
    // Without files, it is rebuilt again when a block has left the cache.
    let block_count_max = if is_written { 1 } else { usize::MAX };
    (log.directory.index_cache()).adopt(&segment.index_facts, &index, block_count_max);
    // A truncation may have made it active again.
    if segment.is_sealed() {
        segment.remember_max_timestamp(&index);
    }
    Ok(index)
}

/// Builds the index of a sealed segment from its batches.
pub(in crate::log) async fn scan(
    log: &LogInner,
    segment: &Rc<Segment>,
) -> Result<SegmentIndex, LogError> {
    let path = segment_path(&log.path, segment.base_offset, extension::LOG);
    let file = reader::open_apart(log, segment).await?;
    let _lease = segment.lease();
    let end_offset = segment.end_offset.get();
    let scan = SegmentScan::of(log, segment, (&file, &path), end_offset);
    let mut index = SegmentIndex::new(segment.base_offset);
    let mut state = LogState::default();
    // Only the index is built; the state is not updated.
    let stop = scan.replay(&mut state, &mut index, 0, u64::MAX, segment.base_offset);
    let stop = stop.await?;
    if stop.position < scan.size {
        let fault = if stop.fault.is_empty() {
            "unexpected end of records".to_owned()
        } else {
            stop.fault
        };
        return Err(LogError::corrupt(&path, stop.position, fault));
    }
    index.seal();
    Ok(index)
}
