//! Reads whole batches from the tail, or from disk through the offset index.
//!
//! # Non-obvious
//! - Only completely written data is read from disk. The rest is in the tail.
//! - Every batch that is returned from disk has a valid CRC and continues the one before it: a
//!   client cannot see that the bytes before the CRC (offset, length) have changed, nor that
//!   records are missing ([`Continuity`]). Kafka leaves all checks to clients.
//! - An index entry that does not lead to its batch does not prove that the segment is corrupt. If
//!   an earlier entry leads there, the index is at fault and is rebuilt.

use std::rc::Rc;
use std::time::Duration;

use ringlog_io::{File, IoClass, OpenOptions, Permit, Semaphore};
use ringlog_log_state::OffsetIndexEntry;
use ringlog_protocol::batch::{BatchHeader, HEADER_SIZE};
use ringlog_protocol::types::Offset;

use super::continuity::Continuity;
use super::{history, index_search, read_size};
use crate::log::index::entries::IndexStart;
use crate::log::log::LogInner;
use crate::log::segment::Segment;
use crate::log::state::read_ahead::{Chunks, ReadAhead};
use crate::log::{
    COLD_READ_SIZE, CoveragePoint, DirectMode, Log, LogError, ReadBatches, ReadOutcome,
    ReadRequest, ReadSource, extension, segment_path,
};

/// The smallest read while searching for a batch. The returned batches keep the whole buffer alive.
pub const COLD_READ_SIZE_MIN: usize = 128 << 10;

/// The largest single disk read.
const READ_SIZE: u64 = COLD_READ_SIZE as u64;

/// After this time, a response uses the batches read so far, so that a busy disk causes no
/// timeouts.
pub const FILL_TIME_MAX: Duration = Duration::from_millis(250);

/// Wrong index entries in a row that a read passes one by one. Further steps double in length.
const MISLEADING_ENTRIES_MAX: usize = 8;

/// See [`Log::read`].
pub(in crate::log) fn read(
    log: &LogInner,
    request: &ReadRequest,
    taken_size_max: usize,
) -> Result<ReadOutcome, LogError> {
    log.check_readable()?;
    let state = log.state.borrow();
    if !(state.log_start_offset..=state.log_end_offset).contains(&request.offset) {
        return Err(out_of_range(log, request));
    }
    if request.offset >= request.end_bound.min(state.log_end_offset) {
        return Ok(ReadOutcome::Batches(ReadBatches::empty(request.offset)));
    }
    Ok(read_tail(log, request, taken_size_max))
}

fn read_tail(log: &LogInner, request: &ReadRequest, taken_size_max: usize) -> ReadOutcome {
    let core = log.core.borrow();
    // The offset may be in a gap before the first batch of the tail.
    if core.tail.contains(request.offset) || request.offset >= log.ends().written.end {
        return ReadOutcome::Batches(core.tail.read(request, taken_size_max));
    }
    log.directory.tail_budget().missed();
    ReadOutcome::Cold
}

fn out_of_range(log: &LogInner, request: &ReadRequest) -> LogError {
    let state = log.state.borrow();
    LogError::OffsetOutOfRange {
        offset: request.offset,
        log_start_offset: state.log_start_offset,
        end: state.log_end_offset,
    }
}

/// One read's permit from the byte budget that concurrent reads share.
pub struct ReadPermit<'a> {
    permits: Option<&'a Semaphore>,
    pub(in crate::log) permit: Option<Permit>,
}

impl<'a> ReadPermit<'a> {
    /// Returns a permit for a read that no budget limits.
    pub(in crate::log) fn unbounded() -> ReadPermit<'a> {
        ReadPermit {
            permits: None,
            permit: None,
        }
    }

    /// See [`Log::cold_permit`](crate::log::Log::cold_turn).
    pub(in crate::log) async fn begin(
        permits: &'a Semaphore,
        request: &ReadRequest,
    ) -> ReadPermit<'a> {
        let mut permit = ReadPermit {
            permits: Some(permits),
            permit: None,
        };
        permit.grow_to(read_size::usual(request.size_max)).await;
        permit
    }

    /// Waits until `size` bytes may be read, holding no permit meanwhile.
    async fn grow_to(&mut self, size: usize) {
        let Some(permits) = self.permits else { return };
        let wanted = size.min(permits.capacity());
        if self.permit.as_ref().is_none_or(|it| it.amount() < wanted) {
            // Release first, or two growing reads could deadlock.
            self.permit = None;
            self.permit = Some(permits.acquire(wanted).await);
        }
    }
}

/// See [`Log::read_cold`].
pub(in crate::log) async fn read_cold(
    log: &Rc<LogInner>,
    request: ReadRequest,
) -> Result<ReadBatches, LogError> {
    let mut permit = ReadPermit::unbounded();
    let read = read_direct(log, request, DirectMode::Once, &mut permit);
    Ok(read.await?.0)
}

impl Log {
    /// The general form of [`Log::read_cold_with_permit`], with the same invariant. Also returns
    /// the generation in which [`DirectMode::AsOf`] finds the same batches.
    pub async fn read_direct(
        &self,
        request: ReadRequest,
        mode: DirectMode,
        permit: &mut ReadPermit<'_>,
    ) -> Result<(ReadBatches, u64), LogError> {
        read_direct(&self.inner, request, mode, permit).await
    }

    /// Reads what is in memory, without waiting.
    pub fn read(&self, request: ReadRequest) -> Result<ReadOutcome, LogError> {
        self.read_taking(request, usize::MAX)
    }

    /// Like [`Log::read`], but returns the bytes of whole batches only up to `taken_size_max`. The
    /// other batches are only measured, and pin no memory. They can be read later, unless the log
    /// is truncated in between.
    pub fn read_taking(
        &self,
        request: ReadRequest,
        taken_size_max: usize,
    ) -> Result<ReadOutcome, LogError> {
        read(&self.inner, &request, taken_size_max)
    }

    /// Reads from memory, or from disk if necessary.
    pub async fn read_cold(&self, request: ReadRequest) -> Result<ReadBatches, LogError> {
        read_cold(&self.inner, request).await
    }

    /// Waits until the directory's budget for client reads has the bytes that the request reads at
    /// once. Dropping the future cancels the wait.
    pub async fn cold_permit(&self, request: &ReadRequest) -> ReadPermit<'_> {
        ReadPermit::begin(self.inner.directory.cold_reads().permits(), request).await
    }

    /// Like [`Log::read_cold`], with the bytes that `permit` has reserved. It waits for more if the
    /// first batch is larger. They stay reserved until the permit is dropped.
    ///
    /// **Invariant:** the future is never dropped early, as the disk may still write to its memory.
    pub async fn read_cold_with_permit(
        &self,
        request: ReadRequest,
        mut permit: ReadPermit<'_>,
    ) -> Result<(ReadBatches, Option<Permit>), LogError> {
        let read = self.read_direct(request, DirectMode::Once, &mut permit);
        Ok((read.await?.0, permit.permit))
    }
}

async fn read_direct(
    log: &Rc<LogInner>,
    request: ReadRequest,
    mode: DirectMode,
    turn: &mut ReadPermit<'_>,
) -> Result<(ReadBatches, u64), LogError> {
    log.directory.reached(CoveragePoint::ColdRead);
    let _read = log.directory.cold_reads().begin();
    let mut search_from = request.offset;
    loop {
        log.check_readable()?;
        let (generation, outcome) = match mode {
            DirectMode::AsOf(earlier) => {
                let is_current = history::is_unchanged(log, earlier, search_from..search_from + 1);
                let outcome = is_current.then(|| read_tail(log, &request, usize::MAX));
                (earlier, outcome)
            }
            _ => (log.generation.get(), Some(read(log, &request, usize::MAX)?)),
        };
        let current = match outcome {
            Some(ReadOutcome::Batches(batches)) => return Ok((batches, generation)),
            Some(ReadOutcome::Cold) => log.core.borrow().segment_of(search_from),
            None => None,
        };
        let segment = match &current {
            Some(segment) => Rc::clone(segment),
            None => (Box::pin(history::open(log, generation, search_from)).await)
                .ok_or_else(|| out_of_range(log, &request))?,
        };
        let lease = segment.lease();
        let found = read_segment(log, &segment, &request, mode, turn).await;
        drop(lease);
        let is_gone = current.is_some() && segment.is_dropped();
        match found {
            // A truncation may have changed the file during the read.
            Ok(Some(_)) if is_gone && mode == DirectMode::AsOf(generation) => continue,
            Ok(Some(batches)) => return Ok((batches, generation)),
            // The segment was deleted or replaced since it was found: look again.
            Ok(None) | Err(LogError::Io { .. } | LogError::Corrupt { .. }) if is_gone => {
                search_from = request.offset;
                continue;
            }
            Ok(None) if current.is_none() => {
                search_from = segment.end_offset.get();
                continue;
            }
            Ok(None) => {}
            // The removal of its files has begun.
            Err(_) if current.is_none() => return Err(out_of_range(log, &request)),
            Err(error) => {
                log.record_corruption(&error);
                return Err(error);
            }
        }
        // Nothing at or after the offset is left in this segment (compaction leaves such gaps).
        let core = log.core.borrow();
        let next_offset = match core.segments.range(segment.base_offset + 1..).next() {
            Some((&base_offset, _)) if base_offset < request.end_bound => {
                search_from = base_offset;
                continue;
            }
            Some(_) if segment.is_sealed() => request.end_bound,
            _ => request.offset,
        };
        return Ok((ReadBatches::empty(next_offset), generation));
    }
}

/// A read of one segment.
pub(super) struct Source<'a> {
    pub(super) log: &'a Rc<LogInner>,
    pub(super) segment: &'a Rc<Segment>,
    pub(super) file: File,
    pub(super) request: &'a ReadRequest,
    /// Bytes to read ahead for a sequential reader.
    pub(super) ahead_size: usize,
}

/// A read's position in its segment.
struct ReadPosition {
    position: u64,
    read_size: u64,
    /// The reader continues where an earlier read ended.
    is_sequential: bool,
    continuity: Continuity,
    ahead: Chunks,
}

/// Reads in one segment; `None` when all its batches end before the offset.
pub(in crate::log) async fn read_segment(
    log: &Rc<LogInner>,
    segment: &Rc<Segment>,
    request: &ReadRequest,
    mode: DirectMode,
    permit: &mut ReadPermit<'_>,
) -> Result<Option<ReadBatches>, LogError> {
    let source = Source {
        log,
        segment,
        file: open(log, segment).await?,
        request,
        ahead_size: match mode {
            DirectMode::PartOf(size) => size,
            _ => request.size_max.min(COLD_READ_SIZE),
        },
    };
    if let Some(ahead) = ReadAhead::take(&source) {
        read_size::prepare(log, segment, ahead.position, source.ahead_size).await;
        let place = ReadPosition {
            position: ahead.position,
            read_size: read_size::at_batch(log, segment, ahead.position, request.size_max),
            is_sequential: true,
            continuity: Continuity::at(log, segment, ahead.next_offset),
            ahead: ahead.chunks,
        };
        return read_from(&source, permit, place).await;
    }
    let place_at = |start: IndexStart| ReadPosition {
        position: start.position,
        read_size: read_size::at_entry(log, segment, start, request),
        is_sequential: false,
        continuity: Continuity::at_index(log, segment, start),
        ahead: Chunks::new(),
    };
    let first = index_search::start_of(log, segment, request.offset).await?;
    let index_id = segment.index_facts.get().id;
    let (mut start, mut misled_count) = (first, 0);
    let found = loop {
        let found = read_from(&source, permit, place_at(start)).await;
        // If no valid batch is where an entry leads, an earlier entry may still be right.
        let is_misled = matches!(found, Err(LogError::Corrupt { position, .. })
            if position <= start.position && start.last_offset.is_some());
        if !is_misled {
            break found;
        }
        misled_count += 1;
        let mut position = start.position;
        if misled_count > MISLEADING_ENTRIES_MAX {
            position = position.saturating_sub(first.position - position);
        }
        start = index_search::start_before(log, segment, position).await?;
    };
    // Another reader may have rebuilt the index meanwhile.
    if start != first && found.is_ok() && segment.index_facts.get().id == index_id {
        let fault = "an offset index entry does not match its batch";
        let repair = index_search::repair::<OffsetIndexEntry>(log, segment, fault);
        Box::pin(repair).await;
    }
    found
}

/// Returns the batches that one read of the disk has for the request.
async fn read_from(
    source: &Source<'_>,
    turn: &mut ReadPermit<'_>,
    mut place: ReadPosition,
) -> Result<Option<ReadBatches>, LogError> {
    let (log, segment, request) = (source.log, source.segment, source.request);
    let file = &source.file;
    let path = segment_path(&log.path, segment.base_offset, extension::LOG);
    loop {
        // Read only written bytes. They hold whole batches if the segment is sealed, or up to the
        // log's written end offset.
        let end = segment.written_position.get();
        let is_whole = segment.is_sealed() || request.offset < log.ends().written.end;
        place.continuity.extend_to(segment.end_offset.get());
        let position = place.position;
        if position >= end {
            if is_whole && let Err(fault) = place.continuity.end() {
                return Err(LogError::corrupt(&path, end, fault));
            }
            return Ok(None);
        }
        let size = place.read_size.min(end - position) as usize;
        turn.grow_to(size).await;
        let ahead = place.ahead.take(position).await;
        let is_ahead = ahead.is_some();
        let read = match ahead {
            Some(read) => read,
            None => file.read_at(position, size, IoClass::Background).await,
        };
        let chunk = read.map_err(|error| LogError::io(&path, error))?;
        let found = select(&chunk, request, &mut place.continuity)
            .map_err(|(at, fault)| LogError::corrupt(&path, position + at as u64, fault))?;
        let (at, needed) = match found {
            Selection::Batches { bytes, next_offset } => {
                place.position += bytes.end as u64;
                let reads_ahead = place.is_sequential && place.read_size <= READ_SIZE;
                let unused = reads_ahead.then(|| chunk.slice(bytes.end..));
                (place.ahead).remember(source, place.position, next_offset, unused);
                return Ok(Some(ReadBatches {
                    size: bytes.len(),
                    chunks: vec![chunk.slice(bytes)],
                    source: ReadSource::Disk,
                    ..ReadBatches::empty(next_offset)
                }));
            }
            Selection::BeyondBound { next_offset } => {
                return Ok(Some(ReadBatches::empty(next_offset)));
            }
            Selection::More { at, needed } => (at, needed),
        };
        place.position += at as u64;
        // A file that is shorter than its segment has also been truncated. A read-ahead, however,
        // may be shorter than the current request.
        let is_all = (chunk.len() < size && !is_ahead)
            || chunk.len() as u64 >= (end - position).min(needed as u64);
        let is_cut_off = at == 0 && is_all;
        if is_cut_off && !is_whole {
            return Ok(None);
        }
        // In a cleaned segment, `needed` may include the next batch's header.
        let size = (needed - segment.manifest.get().map_or(0, |_| HEADER_SIZE)) as u64;
        if is_cut_off
            || (is_whole && is_too_long(log, (segment, file), place.position, size).await?)
        {
            return Err(LogError::corrupt(&path, place.position, "truncated batch"));
        }
        let planned = read_size::at_batch(log, segment, place.position, request.size_max);
        place.read_size = planned.max(needed as u64);
    }
}

/// Returns whether a completely written batch of this size would overlap the next one, which means
/// that its length is corrupt. No memory is then reserved for it.
pub(in crate::log) async fn is_too_long(
    log: &LogInner,
    (segment, file): (&Rc<Segment>, &File),
    position: u64,
    size: u64,
) -> Result<bool, LogError> {
    if size <= READ_SIZE {
        return Ok(false);
    }
    let mut after = index_search::start_after(log, segment, position).await?;
    for _ in 0..=MISLEADING_ENTRIES_MAX {
        let Some(next) = after.filter(|next| next.position < position + size) else {
            break;
        };
        if header_at(file, next).await.is_some() {
            return Ok(true);
        }
        after = index_search::start_after(log, segment, next.position).await?;
    }
    Ok(position + size > segment.written_position.get())
}

/// Returns the header of the batch that an index entry names, if it is there.
pub(super) async fn header_at(file: &File, entry: IndexStart) -> Option<BatchHeader> {
    let read = file.read_at(entry.position, HEADER_SIZE, IoClass::Background);
    let header = BatchHeader::parse(&read.await.ok()?).ok()?;
    (Some(header.last_offset()) == entry.last_offset).then_some(header)
}

/// The result of searching a chunk of a segment for a request's batches.
enum Selection {
    /// Whole batches.
    Batches {
        bytes: std::ops::Range<usize>,
        next_offset: Offset,
    },
    /// The first batch for the request ends after its bound.
    BeyondBound { next_offset: Offset },
    /// Continue at byte `at`, with at least `needed` bytes.
    More { at: usize, needed: usize },
}

/// Finds the request's batches in `chunk`, which begins with a batch. Stops before the first
/// invalid batch. If none was selected by then, fails with its position and fault.
fn select(
    chunk: &[u8],
    request: &ReadRequest,
    continuity: &mut Continuity,
) -> Result<Selection, (usize, String)> {
    let mut at = 0;
    let mut found: Option<(usize, Offset)> = None;
    while let Some(rest) = chunk.get(at..).filter(|rest| rest.len() >= HEADER_SIZE) {
        // Advance a copy, because an incomplete batch is checked again later.
        let mut after = *continuity;
        let header = BatchHeader::parse(rest).map_err(|error| error.to_string());
        let header = match header.and_then(|it| after.follow(&it).map(|()| it)) {
            Ok(header) => header,
            Err(_) if found.is_some() => break,
            Err(fault) => return Err((at, fault)),
        };
        let size = header.size_in_bytes();
        if header.last_offset() < request.offset {
            *continuity = after;
            at += size;
            continue;
        }
        let start = found.map_or(at, |(start, _)| start);
        let is_first = found.is_none();
        let is_beyond = header.last_offset() >= request.end_bound;
        if !is_first && (is_beyond || at + size - start > request.size_max) {
            break;
        }
        if is_beyond {
            let gap_end = (header.base_offset >= request.end_bound).then_some(request.end_bound);
            let next_offset = gap_end.unwrap_or(request.offset);
            return Ok(Selection::BeyondBound { next_offset });
        }
        let needed = size + after.lookahead_size();
        let Some(bytes) = rest.get(..needed) else {
            if is_first {
                return Ok(Selection::More { at, needed });
            }
            break;
        };
        match continuity.check_bytes(bytes) {
            Ok(()) => {}
            Err(_) if !is_first => break,
            Err(fault) => return Err((at, fault)),
        }
        *continuity = after;
        at += size;
        found = Some((start, header.last_offset() + 1));
    }
    match found {
        Some((start, next_offset)) => Ok(Selection::Batches {
            bytes: start..at,
            next_offset,
        }),
        None => Ok(Selection::More {
            at,
            needed: HEADER_SIZE,
        }),
    }
}

/// Returns the segment's file. Sealed segments are opened on demand.
pub(super) async fn open(log: &LogInner, segment: &Rc<Segment>) -> Result<File, LogError> {
    loop {
        let changed = segment.changed.notified();
        if let Some(file) = segment.open_file() {
            return Ok(file);
        }
        // A truncation may still replace the file of the segment that it shortens.
        if !log.is_truncating.get() || segment.is_sealed() || segment.is_dropped() {
            break;
        }
        log.directory.check_works()?;
        changed.await;
    }
    let _names = log.names.acquire(1).await;
    log.check_readable()?;
    if let Some(file) = segment.open_file() {
        return Ok(file);
    }
    let file = open_by_name(log, segment).await?;
    if segment.is_sealed() {
        segment.file.replace(Some(file.clone()));
        log.directory.cold_reads().direct_files().keep(segment);
    }
    Ok(file)
}

/// Opens a sealed segment's file for this caller only, so that the readers' files stay open.
pub(in crate::log) async fn open_apart(
    log: &LogInner,
    segment: &Rc<Segment>,
) -> Result<File, LogError> {
    let _names = log.names.acquire(1).await;
    log.check_readable()?;
    open_by_name(log, segment).await
}

/// Opens a segment's file. The caller must keep file names from changing.
async fn open_by_name(log: &LogInner, segment: &Segment) -> Result<File, LogError> {
    let path = segment_path(&log.path, segment.base_offset, extension::LOG);
    check_in_use(segment, &path)?;
    let disk = log.directory.disk();
    let opened = disk.open(&path, OpenOptions::default()).await;
    let is_missing = matches!(&opened, Err(error) if error.kind() == std::io::ErrorKind::NotFound);
    let is_gone = is_missing && disk.list_dir(&log.path).await.is_ok();
    segment.change(|it| it.set_missing(is_gone));
    if is_gone {
        // The file was removed externally, but not the whole log. Report corruption, so that
        // retention and readers can get past it.
        return Err(LogError::corrupt(&path, 0, "the segment file is missing"));
    }
    opened.map_err(|error| LogError::io(&path, error))
}

/// Fails for a dropped segment, whose name may belong to another file by now.
pub(in crate::log) fn check_in_use(
    segment: &Segment,
    path: &std::path::Path,
) -> Result<(), LogError> {
    if segment.is_dropped() {
        Err(LogError::io(path, std::io::ErrorKind::NotFound.into()))
    } else {
        Ok(())
    }
}
