//! Reads and writes `.txnindex` files, and rebuilds their entries from a segment.

use std::cell::RefCell;
use std::io::ErrorKind;
use std::path::Path;

use ringlog_io::{Disk, OpenOptions};
use ringlog_log_state::{AbortedTransaction, LogState, ProducerState, SNAPSHOT_SIZE_MAX};
use ringlog_protocol::types::Offset;

use crate::log::index::entries::SegmentIndex;
use crate::log::replay::batches::SegmentScan;
use crate::log::segment_files::remove_files;
use crate::log::{LogError, extension, segment_path};

/// A segment is smaller than 4 GiB, and an entry is less than a quarter of its transaction's size.
pub(in crate::log) const FILE_SIZE_MAX: usize = 1 << 30;

/// A log's disk and its path.
pub(in crate::log) type LogLocation<'a> = (&'a Disk, &'a Path);

/// Returns the contents of a segment's file, which are empty if there is none.
pub(in crate::log) async fn read(
    place: LogLocation<'_>,
    base_offset: Offset,
) -> Result<Vec<u8>, LogError> {
    let path = segment_path(place.1, base_offset, extension::TXN_INDEX);
    match place.0.read_file(&path, FILE_SIZE_MAX).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        read => read.map_err(|error| LogError::io(&path, error)),
    }
}

/// Replaces a segment's file, or removes it if `bytes` is empty. Returns `false` if the disk is
/// full; the entries can always be rebuilt.
pub(in crate::log) async fn write(
    (disk, log_path): LogLocation<'_>,
    base_offset: Offset,
    bytes: Vec<u8>,
) -> Result<bool, LogError> {
    let path = segment_path(log_path, base_offset, extension::TXN_INDEX);
    if bytes.is_empty() {
        remove_files(disk, log_path, vec![path]).await?;
        return Ok(true);
    }
    let written = disk.write_file(&path, bytes).await;
    match written.map_err(|error| LogError::replacing(&path, error)) {
        Err(error @ LogError::Io { .. }) if error.is_out_of_space() => {
            logging::warn!(%error, "failed to write a transaction index; a checkpoint will retry");
            Ok(false)
        }
        written => written.map(|()| true),
    }
}

/// Reads the aborted transactions of the last of `segments` from its batches. `segments` has the
/// base offsets and sizes of all segments up to it. Also returns the first one that it has read.
pub(in crate::log) async fn rebuild(
    place: LogLocation<'_>,
    segments: &[(Offset, u64)],
) -> (usize, Result<Vec<AbortedTransaction>, LogError>) {
    let (base_offset, _) = segments[segments.len() - 1];
    logging::warn!(log = %place.1.display(), base_offset,
        "a transaction index is missing, outdated or corrupt; rebuilding it from its segment");
    let (mut first, mut state) = (0, LogState::default());
    for (at, &(base_offset, _)) in segments.iter().enumerate().rev() {
        match read_snapshot(place, base_offset).await {
            Ok(None) => continue,
            Ok(Some(producers)) => (first, state.producers) = (at, producers),
            Err(error) => return (at, Err(error)),
        }
        break;
    }
    let mut entries = Ok(Vec::new());
    for &segment in &segments[first..] {
        entries = replay(place, segment, &mut state).await;
        if entries.is_err() {
            break;
        }
    }
    (first, entries)
}

/// Returns the producers at the start of a segment, unless their snapshot is missing or corrupt.
pub(in crate::log) async fn read_snapshot(
    (disk, log_path): LogLocation<'_>,
    base_offset: Offset,
) -> Result<Option<ProducerState>, LogError> {
    let path = segment_path(log_path, base_offset, extension::SNAPSHOT);
    match disk.read_file(&path, SNAPSHOT_SIZE_MAX).await {
        Ok(bytes) => Ok(ProducerState::decode_snapshot(&bytes).ok()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(LogError::io(&path, error)),
    }
}

async fn replay(
    (disk, log_path): LogLocation<'_>,
    (base_offset, size): (Offset, u64),
    state: &mut LogState,
) -> Result<Vec<AbortedTransaction>, LogError> {
    let path = segment_path(log_path, base_offset, extension::LOG);
    let opened = disk.open(&path, OpenOptions::default()).await;
    let scan = SegmentScan {
        file: &opened.map_err(|error| LogError::io(&path, error))?,
        path: &path,
        size,
        written_at_most: None,
        mixed: None,
        end_offset: Offset::MAX,
        index_interval_bytes: u64::MAX,
        gaps_end: Offset::MAX,
        producer_reset: None,
        aborted: RefCell::default(),
    };
    let mut index = SegmentIndex::new(base_offset);
    let stop = scan.replay(state, &mut index, 0, 0, base_offset).await?;
    if stop.position < size {
        let fault = if stop.fault.is_empty() {
            "unexpected end of records".to_owned()
        } else {
            stop.fault
        };
        return Err(LogError::corrupt(&path, stop.position, fault));
    }
    Ok(scan.aborted.take())
}
