//! Reads a sealed segment from start to end, in slices of whole batches.

use std::path::PathBuf;
use std::rc::Rc;

use bytes::Bytes;
use ringlog_io::{File, IoClass};
use ringlog_log_state::BatchDigest;
use ringlog_protocol::batch::{BatchHeader, Codec, HEADER_SIZE};
use ringlog_protocol::metrics::Counter;

use super::job::Job;
use crate::log::read::continuity::Continuity;
use crate::log::read::reader;
use crate::log::segment::Segment;
use crate::log::{LogError, extension, segment_path};

/// The size of one read, unless a batch is larger. It is small, so as not to delay a flush.
const READ_SIZE: usize = 256 << 10;

/// The bytes of uncompressed batches that the shard processes before it yields.
const LIGHT_SLICE_SIZE: usize = 16 << 10;

/// Consecutive batches whose offsets have been checked, but not their CRCs.
pub(super) struct Slice {
    pub(super) bytes: Bytes,
    pub(super) position: u64,
    /// It has compressed or large batches, which take too long to process on the shard.
    pub(super) is_heavy: bool,
    pub(super) has_transactions: bool,
}

pub(super) struct Input<'a> {
    job: &'a Job<'a>,
    segment: &'a Rc<Segment>,
    file: File,
    path: PathBuf,
    continuity: Continuity,
    /// The digest of the batches returned so far. Its size is the position in the file.
    pub(super) digest: BatchDigest,
    /// The bytes from that position on that have been read.
    buffer: Bytes,
    pub(super) last_batch: Option<BatchHeader>,
}

impl<'a> Input<'a> {
    pub(super) async fn open(job: &'a Job<'a>, segment: &'a Rc<Segment>) -> Result<Self, LogError> {
        let file = reader::open_apart(job.log, segment).await;
        check_in_use(segment)?;
        Ok(Input {
            job,
            segment,
            file: file?,
            path: segment_path(&job.log.path, segment.base_offset, extension::LOG),
            continuity: Continuity::at(job.log, segment, segment.base_offset),
            digest: BatchDigest::default(),
            buffer: Bytes::new(),
            last_batch: None,
        })
    }

    pub(super) fn corrupt(&self, position: u64, fault: impl ToString) -> LogError {
        LogError::corrupt(&self.path, position, fault.to_string())
    }

    /// Returns the next slice. `None` means that the segment was read and found complete.
    pub(super) async fn next(&mut self) -> Result<Option<Slice>, LogError> {
        let position = self.digest.size;
        if position == self.segment.size.get() {
            let manifest = self.segment.manifest.get();
            let checked = manifest.map_or(Ok(()), |manifest| manifest.check(&self.digest));
            let checked = self.continuity.end().and(checked);
            return checked
                .map(|()| None)
                .map_err(|fault| self.corrupt(position, fault));
        }
        self.fill(HEADER_SIZE).await?;
        let first = BatchHeader::parse(&self.buffer);
        let first = first.map_err(|error| self.corrupt(position, error))?;
        self.fill(first.size_in_bytes()).await?;
        let (mut size, mut is_heavy, mut has_transactions) = (0, false, false);
        // A header that does not parse is reported when it comes first.
        while (is_heavy || size < LIGHT_SLICE_SIZE)
            && let Ok(header) = BatchHeader::parse(&self.buffer[size..])
            && size + header.size_in_bytes() <= self.buffer.len()
        {
            let followed = self.continuity.follow(&header);
            followed.map_err(|fault| self.corrupt(self.digest.size, fault))?;
            self.digest.add(&header);
            self.last_batch = Some(header);
            size += header.size_in_bytes();
            is_heavy |= header.codec() != Ok(Codec::None) || size > 2 * LIGHT_SLICE_SIZE;
            has_transactions |= header.is_transactional();
        }
        Ok(Some(Slice {
            bytes: self.buffer.split_to(size),
            position,
            is_heavy,
            has_transactions,
        }))
    }

    /// Ensures that the buffer has at least `size_min` bytes.
    async fn fill(&mut self, size_min: usize) -> Result<(), LogError> {
        if self.buffer.len() >= size_min {
            return Ok(());
        }
        let (position, segment) = (self.digest.size, self.segment);
        let left = segment.size.get() - position;
        let place = (segment, &self.file);
        let is_too_long = reader::is_too_long(self.job.log, place, position, size_min as u64).await;
        check_in_use(segment)?;
        if is_too_long? || size_min as u64 > left {
            return Err(self.corrupt(position, "truncated batch"));
        }
        let size = left.min(size_min.max(READ_SIZE) as u64) as usize;
        let lease = segment.lease();
        let read = self.file.read_at(position, size, IoClass::Background).await;
        drop(lease);
        check_in_use(segment)?;
        self.buffer = read.map_err(|error| LogError::io(&self.path, error))?;
        if self.buffer.len() < size {
            return Err(self.corrupt(position, "the file is shorter than expected"));
        }
        self.job.throttle(Counter::CleanerReadBytes, size).await
    }
}

/// Cancels the pass if retention has deleted the segment.
pub(super) fn check_in_use(segment: &Segment) -> Result<(), LogError> {
    if segment.is_dropped() {
        Err(LogError::Closed)
    } else {
        Ok(())
    }
}
