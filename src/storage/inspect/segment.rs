//! Verifies one segment: each batch against its CRC, the previous batch and the indexes.

use std::io::Result;
use std::path::{Path, PathBuf};

use ringlog_io::WRITE_UNIT;
use ringlog_log_state::{BatchDigest, LogState};
use ringlog_protocol::batch::{
    BatchHeader, BatchView, DECOMPRESSED_SIZE_MAX, Decompressor, RecordIter, ScanEnd,
};
use ringlog_protocol::types::Offset;

use super::abort_check::AbortCheck;
use super::batch_walk::{BatchWalk, StoredBatch};
use super::files::{Files, ReadAt, read_small_file};
use super::index_check::IndexCheck;
use super::report::{Report, Severity};
use crate::log::{
    self, MixedCheck, ScanStop, StoredHeader, discontinuity, extension, mark_position, segment_path,
};

/// Options for scanning a segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct SegmentOptions {
    pub(super) base_offset: Offset,
    /// Below it offsets may be missing between batches: compaction removes them.
    pub(super) gaps_end: Offset,
    /// Decompress and read every record.
    pub(super) is_deep: bool,
    /// The index files are complete and exact; otherwise they may lag or be ahead.
    pub(super) is_settled: bool,
    /// Below it the transaction index is complete even if the segment is not settled.
    pub(super) recovery_point: Offset,
    /// This is the active segment.
    pub(super) is_last: bool,
    /// The severity of a missing index file.
    pub(super) index_missing: Option<Severity>,
}

impl SegmentOptions {
    /// Returns the base offset that a batch must have in a log that ends at `end`.
    fn expected_offset(&self, header: &BatchHeader, end: Offset) -> Offset {
        if header.base_offset < self.gaps_end {
            header.base_offset.max(end)
        } else {
            end
        }
    }
}

/// The result of a scan.
pub(super) struct ScannedSegment {
    pub(super) stop: ScanStop,
    pub(super) offset_entry_count: usize,
    pub(super) time_entry_count: usize,
    pub(super) gap_count: u64,
    pub(super) digest: BatchDigest,
}

/// Observes the batches of a segment during a scan.
pub(super) trait BatchObserver {
    /// Called before the valid batch at `position` is applied to `state`.
    fn before(&mut self, batch: &StoredBatch<'_>, state: &LogState, report: &mut Report<'_>);
}

/// Checks the valid batches of a segment and applies them to `state`, which they must continue.
pub(super) fn scan(
    (files, directory): (&dyn Files, &Path),
    options: &SegmentOptions,
    mixed: &MixedCheck,
    state: &mut LogState,
    observer: &mut dyn BatchObserver,
    report: &mut Report<'_>,
) -> Result<ScannedSegment> {
    let path = segment_path(directory, options.base_offset, extension::LOG);
    let file = files.open(&path)?;
    let mut indexes = load_indexes(files, directory, options, report)?;
    let mut aborts = AbortCheck::load((files, directory), options)?;
    let counts = |index: &Option<IndexCheck>| index.as_ref().map_or(0, IndexCheck::entry_count);
    let (offset_entry_count, time_entry_count) = (counts(&indexes[0]), counts(&indexes[1]));
    let (mut gap_count, mut digest) = (0, BatchDigest::default());
    let mut decompressor = Decompressor::new();
    let is_recycled = written_at_most(&*file, options.base_offset)?.is_some();
    let mut walk = BatchWalk::new(&*file, 0);
    let stop = loop {
        let Some(batch) = walk.next_batch()? else {
            break ScanStop::new(walk.position(), fault_of(walk.end()));
        };
        let (header, position) = (batch.header, batch.position);
        let expected = options.expected_offset(&header, state.log_end_offset);
        let fault = batch.crc.err().map(|error| error.to_string());
        if let Some(fault) = fault.or_else(|| discontinuity(&header, expected, state)) {
            break ScanStop::new(position, fault);
        }
        let stored = StoredHeader {
            header: &header,
            position,
            segment_base_offset: options.base_offset,
            is_recycled,
        };
        if let Some(fault) = check_mixed(&*file, &path, mixed, &stored, report)? {
            break ScanStop::new(position, fault);
        }
        gap_count += u64::from(expected > state.log_end_offset);
        digest.add(&header);
        observer.before(&batch, state, report);
        for index in indexes.iter_mut().flatten() {
            index.batch(position, &header, report);
        }
        if let Some(view) = &batch.view {
            if options.is_deep
                && let Some(fault) = wrong_records(view, &mut decompressor)
            {
                report.add(Severity::Problem, &path, Some(position), fault);
            }
            aborts.replay(&mut decompressor, view, state);
        }
        state.log_end_offset = header.next_offset();
        count_batch(&header, report);
    };
    for index in indexes.into_iter().flatten() {
        index.finish(report);
    }
    aborts.finish(report);
    report.summary.segment_count += 1;
    Ok(ScannedSegment {
        stop,
        offset_entry_count,
        time_entry_count,
        gap_count,
        digest,
    })
}

fn count_batch(header: &BatchHeader, report: &mut Report<'_>) {
    report.summary.batch_count += 1;
    report.summary.record_count += u64::from(header.record_count.max(0).unsigned_abs());
    report.summary.byte_count += header.size_in_bytes() as u64;
}

/// Reports and returns why recovery will drop a valid batch, if it will.
fn check_mixed(
    file: &dyn ReadAt,
    path: &Path,
    check: &MixedCheck,
    stored: &StoredHeader<'_>,
    report: &mut Report<'_>,
) -> Result<Option<&'static str>> {
    let mut evidence = [0; size_of::<Offset>()];
    let read = stored
        .evidence_position()
        .map(|at| file.read_at(at, &mut evidence));
    let size = read.transpose()?.unwrap_or(0);
    let fault = check.origin(stored, &evidence[..size]).fault();
    if let Some(fault) = fault {
        let text = format!(
            "offset {}: {fault}. Startup repairs this, but release 0.5.0 and earlier serve it",
            stored.header.base_offset
        );
        report.add(Severity::Problem, path, Some(stored.position), text);
    }
    Ok(fault)
}

fn fault_of(end: Option<ScanEnd>) -> String {
    match end {
        None | Some(ScanEnd::Complete | ScanEnd::Zeros) => String::new(),
        Some(ScanEnd::Truncated { .. }) => "the file ends inside a batch".to_owned(),
        Some(ScanEnd::Corrupt(error)) => error.to_string(),
    }
}

/// Loads the checks for `.index` and `.timeindex`.
fn load_indexes(
    files: &dyn Files,
    directory: &Path,
    options: &SegmentOptions,
    report: &mut Report<'_>,
) -> Result<[Option<IndexCheck>; 2]> {
    let mut load = |extension: &str| -> Result<Option<(PathBuf, Vec<u8>)>> {
        let path = segment_path(directory, options.base_offset, extension);
        match read_small_file(files, &path) {
            Ok(bytes) => Ok(Some((path, bytes))),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                if let Some(severity) = options.index_missing {
                    report.add(severity, &path, None, "index file is missing");
                }
                Ok(None)
            }
            Err(error) => Err(error),
        }
    };
    let (offsets, times) = (load(extension::INDEX)?, load(extension::TIME_INDEX)?);
    let (base_offset, is_settled) = (options.base_offset, options.is_settled);
    let offsets = offsets.map(|(path, bytes)| {
        IndexCheck::of_offsets((&path, &bytes), base_offset, is_settled, report)
    });
    let times = times.map(|(path, bytes)| {
        let check = IndexCheck::of_times((&path, &bytes), base_offset, is_settled, report);
        if is_settled && !options.is_last {
            check.ending_with_latest()
        } else {
            check
        }
    });
    Ok([offsets, times])
}

/// Returns why a batch's records do not match its header, if they do not.
fn wrong_records(batch: &BatchView<'_>, decompressor: &mut Decompressor) -> Option<String> {
    let records = match decompressor.records(batch, DECOMPRESSED_SIZE_MAX) {
        Ok(records) => records,
        Err(error) => return Some(error.to_string()),
    };
    let mut count = 0;
    for record in RecordIter::new(batch.header(), &records) {
        match record {
            Ok(record) if record.offset > batch.last_offset() => {
                return Some(format!(
                    "record offset {} is beyond the batch's last offset",
                    record.offset
                ));
            }
            Ok(_) => count += 1,
            Err(error) => return Some(error.to_string()),
        }
    }
    (count != batch.record_count)
        .then(|| format!("found {count} records, expected {}", batch.record_count))
}

/// Returns the position from which nothing was written to the recycled file of the segment at
/// `base_offset`, or `None` for any other file. A mark within a valid batch is a record's value.
pub fn written_at_most(file: &dyn ReadAt, base_offset: Offset) -> Result<Option<u64>> {
    let Some(place) = mark_position(file.size()) else {
        return Ok(None);
    };
    let mut unit = [0; WRITE_UNIT];
    let size = file.read_at(place, &mut unit)?;
    let Some(end) = log::written_at_most(&unit[..size], base_offset, place) else {
        return Ok(None);
    };
    let mut walk = BatchWalk::new(file, 0);
    while let Some(batch) = walk.next_batch()?
        && batch.header.base_offset >= base_offset
    {
        if batch.position + batch.header.size_in_bytes() as u64 > place {
            return Ok(batch.crc.is_err().then_some(end));
        }
    }
    Ok(Some(end))
}
