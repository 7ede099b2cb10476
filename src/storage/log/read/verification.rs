//! Rereads sealed segments in short steps, to find corruption before a reader does.
//!
//! # Non-obvious
//! - Between steps, a [`VerifyCursor`] refers to no log, so the log can move to another shard.
//! - A file position is trusted only within one generation of the log. Otherwise the walk resumes
//!   by offset, because a wrong position would report valid batches as corrupt.
//! - A segment is leased for one read at a time. One that is dropped, or that a truncation makes
//!   active again, is skipped.
//! - A batch with wrong contents is skipped by its length. After a corrupt header, the walk
//!   continues at the next index entry, as a reader would.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use ringlog_io::{File, IoClass};
use ringlog_log_state::BatchDigest;
use ringlog_protocol::batch::{BatchHeader, HEADER_SIZE};
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::types::{Offset, Timestamp};

use super::continuity::Continuity;
use super::{index_search, reader, time_lookup};
use crate::log::index::entries::{IndexStart, NO_TIMESTAMP};
use crate::log::log::LogInner;
use crate::log::segment::Segment;
use crate::log::{Log, LogError, extension, segment_path};

/// The size of one read, unless a batch is larger. It is small, so as not to delay a flush.
const READ_SIZE: u64 = 128 << 10;

/// A step ends with the batch in which it reaches this size.
const STEP_SIZE_MAX: u64 = 1 << 20;

/// How fast logs are verified.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VerifyPace {
    /// Not 0.
    pub bytes_per_second: u64,
}

impl VerifyPace {
    /// Returns how long reading `size` bytes must take.
    pub fn time_for(self, size: u64) -> Duration {
        let ns = u128::from(size) * 1_000_000_000 / u128::from(self.bytes_per_second.max(1));
        Duration::from_nanos(u64::try_from(ns).unwrap_or(u64::MAX))
    }

    fn step_size(self) -> u64 {
        self.bytes_per_second.clamp(READ_SIZE, STEP_SIZE_MAX)
    }
}

/// The position of a pass in one log.
pub struct VerifyCursor {
    offsets: Range<Offset>,
    /// Present if the last step stopped inside a segment.
    walk: Option<Walk>,
    /// The log's generation when the last step chose its segment.
    generation: u64,
}

impl VerifyCursor {
    /// Returns a cursor for the sealed segments that overlap `offsets`. Any range is safe.
    pub fn new(offsets: Range<Offset>) -> VerifyCursor {
        VerifyCursor {
            offsets,
            walk: None,
            generation: 0,
        }
    }

    /// Returns the offsets that have yet to be verified.
    pub fn remaining(&self) -> Range<Offset> {
        self.offsets.clone()
    }
}

/// The result of [`Log::verify_step`].
pub struct VerifyStep {
    /// Bytes read from the segment.
    pub read_size: u64,
    /// After a failed read, the cursor has skipped the segment. Corruption is not an error.
    pub stop: Result<VerifyStop, LogError>,
}

/// Why a step has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VerifyStop {
    InsideSegment,
    EndOfSegment,
    EndOfRange,
    /// The log is about to move to another shard.
    Leaving,
}

impl Log {
    /// Returns the offsets of the sealed segments; empty if there are none.
    pub fn sealed_offsets(&self) -> Range<Offset> {
        sealed_offsets(&self.inner)
    }

    /// Verifies the next part of one segment, without pausing, and advances the cursor.
    pub async fn verify_step(&self, cursor: &mut VerifyCursor, pace: VerifyPace) -> VerifyStep {
        step(&self.inner, cursor, pace).await
    }

    /// Verifies all sealed segments, no faster than `pace` allows. Each corruption is logged and
    /// counted once. An error means that the segments could not be read.
    pub async fn verify(&self, pace: VerifyPace) -> Result<(), LogError> {
        verify(&self.inner, pace).await
    }
}

/// See [`Log::verify`].
pub(in crate::log) async fn verify(log: &Rc<LogInner>, pace: VerifyPace) -> Result<(), LogError> {
    let mut cursor = VerifyCursor::new(sealed_offsets(log));
    loop {
        let step = step(log, &mut cursor, pace).await;
        match step.stop? {
            VerifyStop::EndOfRange => return Ok(()),
            VerifyStop::Leaving => return Err(LogError::Closed),
            VerifyStop::InsideSegment | VerifyStop::EndOfSegment => {}
        }
        log.reactor.sleep(pace.time_for(step.read_size)).await;
    }
}

fn sealed_offsets(log: &LogInner) -> Range<Offset> {
    let core = log.core.borrow();
    let (&start, _) = core
        .segments
        .first_key_value()
        .expect("a log has a segment");
    let last = core.segments.values().rfind(|it| is_settled(it));
    start..last.map_or(start, |it| offset_after(it))
}

/// Is above the base offset even for an empty segment, so that a cursor always advances.
fn offset_after(segment: &Segment) -> Offset {
    segment.end_offset.get().max(segment.base_offset + 1)
}

/// Returns whether the file stays as it is, for all that is known now.
fn is_settled(segment: &Segment) -> bool {
    segment.is_sealed() && !segment.is_dropped() && segment.is_all_written()
}

async fn step(log: &Rc<LogInner>, cursor: &mut VerifyCursor, pace: VerifyPace) -> VerifyStep {
    let without_reading = |stop| VerifyStep { read_size: 0, stop };
    if let Err(error) = log.check_open() {
        return without_reading(Err(error));
    }
    if log.is_leaving.get() {
        return without_reading(Ok(VerifyStop::Leaving));
    }
    // A stored or truncated end must not let the pass follow a growing log.
    cursor.offsets.end = cursor.offsets.end.min(sealed_offsets(log).end);
    if cursor.generation != log.generation.get() {
        cursor.walk = None;
    }
    let Some(segment) = next_segment(log, cursor) else {
        return without_reading(Ok(VerifyStop::EndOfRange));
    };
    let mut reading = Reading {
        log,
        segment: &segment,
        size_max: pace.step_size(),
        read_size: 0,
    };
    let stop = match reading.advance(cursor).await {
        Err(LogError::Io { .. }) if !is_settled(&segment) => Ok(VerifyStop::EndOfSegment),
        Err(error @ LogError::Corrupt { .. }) => {
            log.record_corruption(&error);
            Ok(VerifyStop::EndOfSegment)
        }
        stop => stop,
    };
    // If the cleaner has replaced the segment, the new one has the remaining offsets.
    let is_skipped = matches!(stop, Ok(VerifyStop::EndOfSegment) | Err(_));
    if is_skipped && !segment.is_dropped() {
        cursor.offsets.start = cursor.offsets.start.max(offset_after(&segment));
    }
    VerifyStep {
        read_size: reading.read_size,
        stop,
    }
}

/// Returns the segment of the cursor's walk, or else the first one with remaining offsets.
fn next_segment(log: &LogInner, cursor: &mut VerifyCursor) -> Option<Rc<Segment>> {
    let core = log.core.borrow();
    let walked = cursor.walk.as_ref().map(|walk| walk.base_offset);
    if let Some(segment) = walked.and_then(|base_offset| core.segments.get(&base_offset)) {
        return Some(Rc::clone(segment));
    }
    cursor.walk = None;
    let Range { start, end } = cursor.offsets;
    let first = core.segment_of(start).map_or(start, |it| it.base_offset);
    let mut segments = core.segments.range(first..).map(|(_, segment)| segment);
    let next = segments.find(|it| offset_after(it) > start && !it.is_dropped())?;
    (start.max(next.base_offset) < end && is_settled(next)).then(|| Rc::clone(next))
}

/// The reads of one step.
struct Reading<'a> {
    log: &'a Rc<LogInner>,
    segment: &'a Rc<Segment>,
    size_max: u64,
    read_size: u64,
}

impl Reading<'_> {
    /// Continues the cursor's walk, and puts it back only if the segment has more batches.
    async fn advance(&mut self, cursor: &mut VerifyCursor) -> Result<VerifyStop, LogError> {
        let (log, segment) = (self.log, self.segment);
        let walk = cursor.walk.take();
        cursor.generation = log.generation.get();
        let file = reader::open_apart(log, segment).await?;
        let mut walk = match walk {
            Some(walk) => walk,
            None => Walk::begin(log, (segment, &file), cursor.offsets.start).await?,
        };
        let stop = self.read_batches(&file, &mut walk).await;
        cursor.offsets.start = cursor.offsets.start.max(walk.next_offset);
        if let Some(stop) = stop? {
            cursor.walk = (stop != VerifyStop::EndOfSegment).then_some(walk);
            return Ok(stop);
        }
        let end = segment.size.get();
        if let Err(fault) = walk.end(segment)
            && walk.position == end
        {
            log.record_corruption(&self.corrupt(end, fault));
            walk.has_corruption = true;
        }
        if !walk.has_corruption {
            index_search::verify(log, segment).await?;
            time_lookup::check_times(log, segment, walk.max_timestamp).await?;
            // A walk that has resumed inside the segment has not seen the earlier timestamps.
            if walk.digest.is_some() {
                segment.is_max_timestamp_sure.set(true);
            }
        }
        Ok(VerifyStop::EndOfSegment)
    }

    /// Returns why the walk has stopped early, or `None` if it has reached the segment's end.
    async fn read_batches(
        &mut self,
        file: &File,
        walk: &mut Walk,
    ) -> Result<Option<VerifyStop>, LogError> {
        let (log, segment) = (self.log, self.segment);
        let end = segment.size.get();
        // The bytes read from the walk's position on, and how many the batch there needs.
        let (mut buffer, mut needed) = (Vec::new(), 0);
        while walk.position < end {
            let is_spent = self.read_size >= self.size_max;
            if log.is_leaving.get() {
                return Ok(Some(VerifyStop::Leaving));
            } else if is_spent && buffer.is_empty() {
                return Ok(Some(VerifyStop::InsideSegment));
            }
            // The last reads only complete a batch, so that the next step repeats nothing.
            let missing = needed - buffer.len() as u64;
            let size = if is_spent {
                missing
            } else {
                missing.max(READ_SIZE)
            };
            let position = walk.position + buffer.len() as u64;
            let size = size.min(end - position);
            let Some(chunk) = read(segment, file, position, size as usize).await else {
                return Ok(Some(VerifyStop::EndOfSegment));
            };
            self.read_size += size;
            let chunk = chunk.map_err(|error| LogError::io(file.path(), error))?;
            buffer.extend_from_slice(&chunk);
            let before = walk.position;
            let step = walk.through(&buffer);
            count(log, walk, before);
            buffer.drain(..(walk.position - before) as usize);
            let corruption = match step {
                Step::Read { .. } if chunk.len() < size as usize => {
                    return Err(self.corrupt(walk.position, "the file is shorter than expected"));
                }
                Step::Read { needed: size } => {
                    needed = size;
                    let is_cut_off = walk.position + needed > end
                        || reader::is_too_long(log, (segment, file), walk.position, needed).await?;
                    is_cut_off.then(|| (None, "truncated batch".to_owned()))
                }
                Step::Damage { next, fault } => Some((next, fault)),
            };
            if let Some(corruption) = corruption {
                walk.damaged(log, segment, end, corruption).await?;
                buffer.clear();
                needed = 0;
            }
        }
        Ok(None)
    }

    fn corrupt(&self, position: u64, fault: impl Into<String>) -> LogError {
        let path = segment_path(&self.log.path, self.segment.base_offset, extension::LOG);
        LogError::corrupt(&path, position, fault)
    }
}

/// A walk through one segment.
struct Walk {
    base_offset: Offset,
    position: u64,
    /// The offset after the last valid batch.
    next_offset: Offset,
    continuity: Continuity,
    sound_count: u64,
    /// The last batch was corrupt and was skipped by its length, which may itself be corrupt.
    follows_corruption: bool,
    /// The largest timestamp of the valid batches.
    max_timestamp: Timestamp,
    /// `None` if the walk did not begin at the segment's start.
    digest: Option<BatchDigest>,
    has_corruption: bool,
}

/// Why a walk through a chunk stopped.
enum Step {
    /// The next batch is incomplete, and needs `needed` bytes.
    Read { needed: u64 },
    /// The batch at the walk's position is corrupt. If its header is valid, the following batch
    /// begins at `next`.
    Damage { next: Option<u64>, fault: String },
}

/// Reads under a lease on the segment. Returns `None` if the segment is gone.
async fn read(
    segment: &Rc<Segment>,
    file: &File,
    position: u64,
    size: usize,
) -> Option<std::io::Result<bytes::Bytes>> {
    let _lease = segment.lease();
    if !is_settled(segment) {
        return None;
    }
    let chunk = file.read_at(position, size, IoClass::Background).await;
    is_settled(segment).then_some(chunk)
}

fn count(log: &LogInner, walk: &mut Walk, from: u64) {
    let metrics = log.directory.metrics();
    metrics.count(Counter::VerifiedBytes, walk.position - from);
    metrics.count(
        Counter::VerifiedBatches,
        std::mem::take(&mut walk.sound_count),
    );
}

impl Walk {
    /// Begins at the last index entry up to `offset`, or at the segment's start if that is wrong.
    async fn begin(
        log: &LogInner,
        (segment, file): (&Rc<Segment>, &File),
        offset: Offset,
    ) -> Result<Walk, LogError> {
        let mut start = IndexStart {
            position: 0,
            last_offset: None,
        };
        if offset > segment.base_offset {
            let entry = index_search::start_of(log, segment, offset).await?;
            if entry.position > 0 && reader::header_at(file, entry).await.is_some() {
                start = entry;
            }
        }
        Ok(Walk {
            base_offset: segment.base_offset,
            position: start.position,
            next_offset: segment.base_offset,
            continuity: Continuity::at_index(log, segment, start),
            sound_count: 0,
            follows_corruption: false,
            max_timestamp: NO_TIMESTAMP,
            digest: (start.position == 0).then(BatchDigest::default),
            has_corruption: false,
        })
    }

    /// Checks that no batch of the segment is missing.
    fn end(&self, segment: &Segment) -> Result<(), String> {
        self.continuity.end()?;
        let manifest = segment.manifest.get().filter(|_| !self.has_corruption);
        let both = manifest.zip(self.digest);
        both.map_or(Ok(()), |(manifest, digest)| manifest.check(&digest))
    }

    /// Advances over the valid batches at the start of `chunk`, which begins at the walk's
    /// position.
    fn through(&mut self, chunk: &[u8]) -> Step {
        let mut rest = chunk;
        loop {
            if rest.len() < HEADER_SIZE {
                let needed = if rest.is_empty() { 0 } else { HEADER_SIZE };
                return Step::Read {
                    needed: needed as u64,
                };
            }
            let mut after = self.continuity;
            let header = match BatchHeader::parse(rest) {
                Ok(header) => header,
                Err(error) => return Step::damage(None, error.to_string()),
            };
            if let Err(fault) = after.follow(&header) {
                return Step::damage(None, fault);
            }
            let size = header.size_in_bytes();
            let Some((batch, others)) = rest.split_at_checked(size) else {
                return Step::Read {
                    needed: size as u64,
                };
            };
            self.continuity = after;
            if let Err(fault) = after.check_bytes(batch) {
                return Step::damage(Some(self.position + size as u64), fault);
            }
            self.position += size as u64;
            self.sound_count += 1;
            self.next_offset = header.last_offset() + 1;
            if let Some(digest) = &mut self.digest {
                digest.add(&header);
            }
            self.follows_corruption = false;
            self.max_timestamp = self.max_timestamp.max(header.max_timestamp);
            rest = others;
        }
    }

    /// Records corruption at the walk's position and skips it: to the next batch if its position is
    /// known, otherwise to the next index entry.
    async fn damaged(
        &mut self,
        log: &Rc<LogInner>,
        segment: &Rc<Segment>,
        end: u64,
        (next, fault): (Option<u64>, String),
    ) -> Result<(), LogError> {
        if next.is_some() || !self.follows_corruption {
            let path = segment_path(&log.path, segment.base_offset, extension::LOG);
            let error = LogError::corrupt(&path, self.position, fault);
            log.record_corruption(&error);
        }
        self.has_corruption = true;
        self.follows_corruption = next.is_some();
        if let Some(next) = next {
            self.position = next;
            return Ok(());
        }
        let next = index_search::start_after(log, segment, self.position).await?;
        // No batch can be located after the last index entry.
        self.position = next.map_or(end + 1, |next| next.position);
        if let Some(next) = next {
            self.continuity = Continuity::at_index(log, segment, next);
        }
        Ok(())
    }
}

impl Step {
    fn damage(next: Option<u64>, fault: String) -> Step {
        Step::Damage { next, fault }
    }
}
