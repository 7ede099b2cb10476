//! Writes a cleaned segment and its auxiliary files under temporary names.

use std::io::{Error, ErrorKind};
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;

use ringlog_io::{File, IoClass, WRITE_UNIT};
use ringlog_log_state::{AbortedTransaction, BatchDigest, SegmentManifest};
use ringlog_protocol::batch::{BatchHeader, BatchIter, CrcCheck, empty_batch};
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::types::{Offset, Timestamp};

use super::filter::{Retained, earliest};
use super::job::Job;
use super::resources::BrokenCleaning;
use super::swap::CLEANED;
use crate::log::abort_index::Entries;
use crate::log::aborts::aborted::ABORTED_PER_SEGMENT_MAX;
use crate::log::index::entries::{NO_TIMESTAMP, SegmentIndex};
use crate::log::segment::Segment;
use crate::log::{LogError, extension, segment_path};

/// The size of one write. It is small, so as not to delay a flush.
const WRITE_SIZE: usize = 256 << 10;

/// Segments that one swap replaces. A roll of the log waits while their files are renamed.
const INPUT_COUNT_MAX: usize = 64;

/// A cleaned segment whose files are durable under their temporary names.
pub(super) struct Cleaned {
    pub(super) inputs: Vec<Rc<Segment>>,
    pub(super) manifest: SegmentManifest,
    pub(super) index: SegmentIndex,
    pub(super) removed_count: u64,
    /// The entries of its `.txnindex`; `None` if no input has such a file.
    pub(super) aborted: Option<Vec<AbortedTransaction>>,
}

pub(super) struct Output<'a> {
    job: &'a Job<'a>,
    file: File,
    inputs: Vec<Rc<Segment>>,
    index: SegmentIndex,
    digest: BatchDigest,
    /// The offset after the last batch.
    next_offset: Offset,
    /// Bytes after `written_size` that do not fill a write yet.
    pending: Vec<u8>,
    written_size: u64,
    delete_horizon: Option<Timestamp>,
    removed_count: u64,
    /// The last batch that was read, retained or not.
    last_read: Option<BatchHeader>,
    /// The aborted transactions of the current input, and those whose markers are retained.
    input_aborted: Entries,
    aborted: Vec<AbortedTransaction>,
}

pub(super) fn temporary_path(job: &Job<'_>, base_offset: Offset, extension: &str) -> PathBuf {
    segment_path(&job.log.path, base_offset, extension).with_added_extension(CLEANED)
}

/// Removes the temporary files of a segment that will not be swapped in. Startup removes any
/// leftovers.
pub(super) async fn discard(job: &Job<'_>, base_offset: Offset) {
    let extensions = extension::CONTENTS.into_iter().chain([extension::MANIFEST]);
    let paths = extensions.map(|extension| temporary_path(job, base_offset, extension));
    job.log.directory.disk().remove_each(paths.collect()).await;
}

/// Describes a segment that was cleaned with a key map that ended at `map_end`.
pub(super) fn manifest(
    offsets: Range<Offset>,
    map_end: Offset,
    delete_horizon: Option<Timestamp>,
    digest: BatchDigest,
) -> SegmentManifest {
    SegmentManifest {
        base_offset: offsets.start,
        end_offset: offsets.end,
        clean_end: offsets.end.min(map_end),
        // A producer can set any horizon, and the file stores none below 0.
        delete_horizon: delete_horizon.map(|horizon| horizon.max(0)),
        digest,
    }
}

impl<'a> Output<'a> {
    pub(super) async fn create(job: &'a Job<'a>, base_offset: Offset) -> Result<Self, LogError> {
        let (directory, path) = (
            &job.log.directory,
            temporary_path(job, base_offset, extension::LOG),
        );
        let opened = directory
            .disk()
            .open(&path, directory.locked_for_writing(true));
        Ok(Output {
            job,
            file: opened.await.map_err(|error| LogError::io(&path, error))?,
            inputs: Vec::new(),
            index: SegmentIndex::new(base_offset),
            digest: BatchDigest::default(),
            next_offset: base_offset,
            pending: Vec::new(),
            written_size: 0,
            delete_horizon: None,
            removed_count: 0,
            last_read: None,
            input_aborted: Entries::default(),
            aborted: Vec::new(),
        })
    }

    /// Returns whether `next` can be merged into this segment even if it loses no record.
    pub(super) fn has_room_for(&self, next: &Segment) -> bool {
        let Some(last) = self.inputs.last() else {
            return true;
        };
        let (log, size) = (self.job.log, self.digest.size);
        let config = log.config.borrow();
        // With little free space, each input is released as early as possible.
        let fits = size + next.size.get() <= config.segment_size_max
            && !self.index.is_full(config.index_size_max)
            && !log.directory.space().is_low();
        (fits || size == 0)
            && last.end_offset.get() == next.base_offset
            && next.end_offset.get() - 1 - self.index.base_offset <= i64::from(i32::MAX)
            && self.inputs.len() < INPUT_COUNT_MAX
            && self.aborted.len() + next.aborted.borrow().count() <= ABORTED_PER_SEGMENT_MAX
    }

    /// Sets the aborted transactions of the segment whose batches are appended next.
    pub(super) fn begin_input(&mut self, aborted: Entries) {
        self.input_aborted = aborted;
    }

    /// Records that all retained batches of `segment` have been appended.
    pub(super) fn add_input(&mut self, segment: &Rc<Segment>, last_batch: Option<BatchHeader>) {
        self.inputs.push(Rc::clone(segment));
        self.last_read = last_batch.or(self.last_read);
    }

    pub(super) async fn append(&mut self, retained: Retained) -> Result<(), LogError> {
        self.delete_horizon = earliest(self.delete_horizon, retained.delete_horizon);
        self.removed_count += retained.removed_count;
        self.append_batches(&retained.bytes).await
    }

    async fn append_batches(&mut self, mut bytes: &[u8]) -> Result<(), LogError> {
        let interval = self.job.log.config.borrow().index_interval_bytes;
        for batch in BatchIter::new(bytes, CrcCheck::Skip) {
            let (position, size) = (self.digest.size, batch.size_in_bytes() as u64);
            if let Some(fault) = self.index.misfit(&batch, position) {
                return Err(LogError::io(self.file.path(), Error::other(fault)));
            }
            let (last_offset, timestamp) = (batch.last_offset(), batch.max_timestamp);
            self.index
                .add_batch(last_offset, timestamp, position, size, interval);
            self.digest.add(&batch);
            let listed = &self.input_aborted;
            if batch.is_control()
                && let Ok(at) = listed.binary_search_by_key(&last_offset, |it| it.last_offset)
            {
                self.aborted.push(listed[at]);
            }
            self.next_offset = last_offset + 1;
        }
        while let Some((chunk, rest)) = bytes.split_at_checked(WRITE_SIZE - self.pending.len()) {
            self.pending.extend_from_slice(chunk);
            self.write_pending().await?;
            bytes = rest;
        }
        self.pending.extend_from_slice(bytes);
        Ok(())
    }

    async fn write_pending(&mut self) -> Result<(), LogError> {
        let (directory, path) = (&self.job.log.directory, self.file.path());
        let size = self.pending.len().next_multiple_of(WRITE_UNIT);
        if !directory.space().share().claim_for_cleaning(size as u64) {
            let text = "not enough free space above log.disk.reserve.bytes for the cleaned segment";
            return Err(LogError::io(path, Error::new(ErrorKind::StorageFull, text)));
        }
        let mut buffer = directory.disk().unfilled_buffer(size);
        buffer.extend(&self.pending);
        let write = self
            .file
            .write_at(buffer.finish(), self.written_size, IoClass::Background);
        let written = write.await;
        directory.space().share().settle(size as u64);
        written.map_err(|error| LogError::io(path, error))?;
        self.written_size += size as u64;
        self.pending.clear();
        self.job.throttle(Counter::CleanerWrittenBytes, size).await
    }

    /// Completes the files and makes them durable. The key map ended at `map_end`.
    pub(super) async fn finish(mut self, map_end: Offset) -> Result<Cleaned, LogError> {
        let last_input = self.inputs.last().expect("a cleaned segment has an input");
        let (log, end_offset) = (self.job.log, last_input.end_offset.get());
        let last_offset = SegmentManifest::batches_end(self.index.base_offset, end_offset) - 1;
        if self.next_offset <= last_offset {
            let epoch = log.state.borrow().epochs.epoch_for_offset(last_offset);
            let epoch = epoch.or(self.last_read.map(|last| last.partition_leader_epoch));
            let timestamp = self
                .last_read
                .map_or(NO_TIMESTAMP, |last| last.max_timestamp);
            let batch = empty_batch(last_offset, epoch.unwrap_or(-1), timestamp);
            self.append_batches(&batch).await?;
        }
        if !self.pending.is_empty() {
            self.write_pending().await?;
        }
        let path = self.file.path();
        let cut = self.file.set_size(self.digest.size).await;
        cut.map_err(|error| LogError::io(path, error))?;
        if !self.job.breaks(BrokenCleaning::SwapsUnsynced) {
            let synced = self.file.sync_all().await;
            synced.map_err(|error| LogError::flush(path, error))?;
        }
        self.index.seal();
        let offsets = self.index.base_offset..end_offset;
        let manifest = manifest(offsets, map_end, self.delete_horizon, self.digest);
        // Even an empty file is written, so that the swap replaces the old one.
        let has_file = |input: &Rc<Segment>| input.aborted.borrow().may_have_file();
        let aborted = self.inputs.iter().any(has_file).then_some(self.aborted);
        let aborted_file = aborted.as_deref().map(AbortedTransaction::encode_all);
        let aborted_file = aborted_file.map(|contents| (extension::TXN_INDEX, contents));
        // Each of these writes syncs the directory, which also persists the segment's name.
        for (extension, contents) in aborted_file.into_iter().chain([
            (extension::INDEX, self.index.encode_offsets()),
            (extension::TIME_INDEX, self.index.encode_times()),
            (extension::MANIFEST, manifest.encode()),
        ]) {
            self.job.check()?;
            let path = temporary_path(self.job, manifest.base_offset, extension);
            let written = log.directory.disk().write_file(&path, contents).await;
            written.map_err(|error| LogError::replacing(&path, error))?;
        }
        Ok(Cleaned {
            inputs: self.inputs,
            manifest,
            index: self.index,
            removed_count: self.removed_count,
            aborted,
        })
    }
}
