//! Reading whole batches: from the tail, or from disk through the offset index.
//!
//! # Non-obvious
//! - Nothing is read from disk that is not written: what is not, is in the tail.
//! - Every batch that is returned from disk has a good CRC and continues the one before it: a
//!   client cannot see that the bytes before the CRC (offset, length) have changed, nor that
//!   records are missing ([`Continuity`]). Kafka leaves it all to clients.
//! - An entry of the index that does not lead to the batch it names is no damage of the log: the
//!   entries before it lead there, too.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use ringlog_base::batch::{BatchHeader, HEADER_SIZE};
use ringlog_base::types::Offset;
use ringlog_runtime::io::{File, IoClass, OpenOptions, Permit, Semaphore, Task};

use super::continuity::Continuity;
use super::read_types::{ReadBatches, ReadOutcome, ReadRequest, ReadSource};
use super::{index_search, read_size};
use crate::log::index::entries::IndexStart;
use crate::log::log::LogInner;
use crate::log::segment::{Segment, align_down, extension, segment_path};
use crate::log::{Landmark, LogError};

/// Bytes that [`Log::read_cold`](crate::log::Log::read_cold) returns at most, but for a first
/// batch that is larger.
pub const COLD_READ_SIZE: usize = 1 << 20;

/// Bytes that it reads at least while it searches for a batch: what it returns keeps them all.
pub const COLD_READ_SIZE_MIN: usize = 128 << 10;

/// One read of the disk, at most.
const READ_SIZE: u64 = COLD_READ_SIZE as u64;

/// Entries of an index in a row that may lead nowhere: a read goes back to the one before them.
const MISLEADING_ENTRIES_MAX: usize = 8;

/// Sequential readers of one log whose place is remembered.
const READ_AHEAD_MAX: usize = 64;

/// Where a sequential reader of cold data goes on, with the bytes that it will want.
pub(in crate::log) struct ReadAhead {
    next_offset: Offset,
    segment_base_offset: Offset,
    position: u64,
    data: Option<Rc<AheadData>>,
}

/// What is being read ahead, or is there; taken by its reader, or when others are newer.
pub(in crate::log) type AheadData = RefCell<Option<Task<std::io::Result<Bytes>>>>;

impl ReadAhead {
    pub(in crate::log) fn is_of(&self, segment_base_offset: Offset) -> bool {
        self.segment_base_offset == segment_base_offset
    }
}

/// See [`Log::read`](crate::log::Log::read).
pub(in crate::log) fn read(
    log: &LogInner,
    request: &ReadRequest,
    taken_size_max: usize,
) -> Result<ReadOutcome, LogError> {
    log.check_readable()?;
    let (log_start_offset, log_end_offset) = {
        let state = log.state.borrow();
        (state.log_start_offset, state.log_end_offset)
    };
    if request.offset < log_start_offset || request.offset > log_end_offset {
        return Err(LogError::OffsetOutOfRange {
            offset: request.offset,
            log_start_offset,
            end: log_end_offset,
        });
    }
    let empty = ReadOutcome::Batches(ReadBatches::empty(request.offset));
    if request.offset >= request.end_bound.min(log_end_offset) {
        return Ok(empty);
    }
    let core = log.core.borrow();
    // The offset may be in a gap before the first batch of the tail.
    if core.tail.contains(request.offset) || request.offset >= core.written_end {
        return Ok(ReadOutcome::Batches(
            core.tail.read(request, taken_size_max),
        ));
    }
    log.directory.tail_budget().missed();
    Ok(ReadOutcome::Cold)
}

/// What a read holds of the bytes that several reads may hold together.
pub struct Turn<'a> {
    turns: Option<&'a Semaphore>,
    permit: Option<Permit>,
}

impl<'a> Turn<'a> {
    /// Of a read that nothing bounds.
    pub(in crate::log) fn unbounded() -> Turn<'a> {
        Turn {
            turns: None,
            permit: None,
        }
    }

    /// See [`Log::cold_turn`](crate::log::Log::cold_turn).
    pub(in crate::log) async fn begin(turns: &'a Semaphore, request: &ReadRequest) -> Turn<'a> {
        let mut turn = Turn {
            turns: Some(turns),
            permit: None,
        };
        turn.grow_to(read_size::usual(request) as usize).await;
        turn
    }

    /// Waits until so many bytes may be read, while nothing is held.
    async fn grow_to(&mut self, size: usize) {
        let Some(turns) = self.turns else { return };
        let wanted = size.min(turns.capacity());
        if self
            .permit
            .as_ref()
            .is_none_or(|permit| permit.amount() < wanted)
        {
            // First given back: two that wait for each other would wait for ever.
            self.permit = None;
            self.permit = Some(turns.acquire(wanted).await);
        }
    }

    pub(in crate::log) fn into_permit(self) -> Option<Permit> {
        self.permit
    }
}

/// See [`Log::read_cold`](crate::log::Log::read_cold).
pub(in crate::log) async fn read_cold(
    log: &Rc<LogInner>,
    request: ReadRequest,
    turn: &mut Turn<'_>,
) -> Result<ReadBatches, LogError> {
    Ok(measure_cold(log, request, turn).await?.0)
}

/// Also returns the generation in which the log had the batches. A swap can come between the call
/// and the choice of a segment.
pub(in crate::log) async fn measure_cold(
    log: &Rc<LogInner>,
    request: ReadRequest,
    turn: &mut Turn<'_>,
) -> Result<(ReadBatches, u64), LogError> {
    log.directory.reached(Landmark::ColdRead);
    let _read = log.directory.cold_reads().begin();
    let mut search_from = request.offset;
    loop {
        let generation = log.generation.get();
        if let ReadOutcome::Batches(batches) = read(log, &request, usize::MAX)? {
            return Ok((batches, generation));
        }
        let segment = log.core.borrow().segment_of(search_from);
        let Some(segment) = segment else {
            return Err(LogError::OffsetOutOfRange {
                offset: request.offset,
                log_start_offset: log.state.borrow().log_start_offset,
                end: request.end_bound,
            });
        };
        let lease = segment.lease();
        let found = read_segment(log, &segment, &request, turn).await;
        drop(lease);
        match found {
            Ok(Some(batches)) => return Ok((batches, generation)),
            // The segment was deleted or replaced since it was found: look again.
            Ok(None) | Err(LogError::Io { .. } | LogError::Corrupt { .. })
                if segment.is_dropped() =>
            {
                search_from = request.offset;
                continue;
            }
            Ok(None) => {}
            Err(error) => {
                segment.has_failed_read.set(true);
                log.note_corruption(&error);
                return Err(error);
            }
        }
        // Nothing at or behind the offset is left in this segment (compaction leaves such gaps).
        let next = log
            .core
            .borrow()
            .segments
            .range(segment.base_offset + 1..)
            .next()
            .map(|(&b, _)| b);
        let next_offset = match next {
            Some(base_offset) if base_offset < request.end_bound => {
                search_from = base_offset;
                continue;
            }
            Some(_) if segment.is_sealed() => request.end_bound,
            _ => request.offset,
        };
        return Ok((ReadBatches::empty(next_offset), generation));
    }
}

/// What is read, for whom.
struct Source<'a> {
    log: &'a Rc<LogInner>,
    segment: &'a Rc<Segment>,
    file: File,
    request: &'a ReadRequest,
}

/// Where a read is in its segment.
#[derive(Clone, Copy)]
struct Place {
    position: u64,
    read_size: u64,
    /// The reader goes on where a read before ended.
    is_sequential: bool,
    continuity: Continuity,
}

/// Reads in one segment; `None` when all its batches end before the offset.
pub(in crate::log) async fn read_segment(
    log: &Rc<LogInner>,
    segment: &Rc<Segment>,
    request: &ReadRequest,
    turn: &mut Turn<'_>,
) -> Result<Option<ReadBatches>, LogError> {
    let source = Source {
        log,
        segment,
        file: open(log, segment).await?,
        request,
    };
    if let Some(ahead) = take_read_ahead(log, segment, request.offset) {
        read_size::prepare(log, segment, ahead.position).await;
        let place = Place {
            position: ahead.position,
            read_size: read_size::at_batch(log, segment, ahead.position, request),
            is_sequential: true,
            continuity: Continuity::at(log, segment, ahead.next_offset),
        };
        let data = ahead.data.and_then(|data| data.take());
        return read_from(&source, turn, place, data).await;
    }
    let place_at = |start: IndexStart| Place {
        position: start.position,
        read_size: read_size::at_entry(log, segment, start, request),
        is_sequential: false,
        continuity: Continuity::at_index(log, segment, start),
    };
    let first = index_search::start_of(log, segment, request.offset).await?;
    let mut start = first;
    let mut found = read_from(&source, turn, place_at(start), None).await;
    for _ in 0..MISLEADING_ENTRIES_MAX {
        // Where no batch is that fits its entry, the index may be what is damaged.
        if !is_misled(&found, start) {
            break;
        }
        start = index_search::start_before(log, segment, start.position).await?;
        found = read_from(&source, turn, place_at(start), None).await;
    }
    if start != first && found.is_ok() {
        let path = segment_path(&log.path, segment.base_offset, extension::INDEX);
        let fault = format!(
            "no batch at byte {} matches its index entry",
            first.position
        );
        log.note_corruption(&LogError::corrupt(&path, first.position, fault));
    }
    found
}

/// Whether there is nothing sound where the index leads, while an entry before it may be right.
fn is_misled(found: &Result<Option<ReadBatches>, LogError>, start: IndexStart) -> bool {
    match found {
        Err(LogError::Corrupt { position, .. }) => {
            start.position > 0 && *position <= start.position
        }
        _ => false,
    }
}

/// Reads from a place on, the first of it from what was read ahead.
async fn read_from(
    source: &Source<'_>,
    turn: &mut Turn<'_>,
    mut place: Place,
    mut data: Option<Task<std::io::Result<Bytes>>>,
) -> Result<Option<ReadBatches>, LogError> {
    let (log, segment, request) = (source.log, source.segment, source.request);
    let file = &source.file;
    let path = segment_path(&log.path, segment.base_offset, extension::LOG);
    loop {
        // Only what is written: whole batches if the segment takes no more, or up to the end of
        // what is written of the log.
        let end = segment.written_position.get();
        let is_whole = segment.is_sealed() || request.offset < log.core.borrow().written_end;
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
        let ahead = data.take();
        // What was read ahead may be less than what is wanted now.
        let size_min = if ahead.is_some() { 0 } else { size };
        let read = ahead.unwrap_or_else(|| file.read_at(position, size, IoClass::Background));
        let chunk = read.await.map_err(|error| LogError::io(&path, error))?;
        let found = select(&chunk, source, &mut place.continuity)
            .map_err(|(at, fault)| LogError::corrupt(&path, position + at as u64, fault))?;
        match found {
            Selection::Batches {
                start,
                end,
                next_offset,
            } => {
                place.position += end as u64;
                remember(source, next_offset, &place, chunk.slice(end..));
                return Ok(Some(from_disk(chunk.slice(start..end), next_offset)));
            }
            Selection::BeyondBound { next_offset } => {
                return Ok(Some(ReadBatches::empty(next_offset)));
            }
            Selection::More { at, needed } => {
                place.position += at as u64;
                let rest = end - position;
                // A file that ends before the segment does has been cut off, too.
                let is_all =
                    chunk.len() < size_min || chunk.len() as u64 >= rest.min(needed as u64);
                let is_cut_off = at == 0 && is_all;
                if is_cut_off && !is_whole {
                    return Ok(None);
                }
                // In a cleaned segment, `needed` may include the next batch's header.
                let lookahead_size = segment.manifest.get().map_or(0, |_| HEADER_SIZE);
                let size = (needed - lookahead_size) as u64;
                if is_cut_off
                    || (is_whole && is_too_long(log, (segment, file), place.position, size).await?)
                {
                    let fault = "truncated batch";
                    return Err(LogError::corrupt(&path, place.position, fault));
                }
                let planned = read_size::at_batch(log, segment, place.position, request);
                place.read_size = planned.max(needed as u64);
            }
        }
    }
}

fn from_disk(batches: Bytes, next_offset: Offset) -> ReadBatches {
    ReadBatches {
        size: batches.len(),
        pieces: vec![batches],
        rest: None,
        source: ReadSource::Disk,
        next_offset,
    }
}

/// Whether a batch of this size, all of which is written, would reach into the next one: its length
/// has changed. Nothing is reserved for it.
pub(in crate::log) async fn is_too_long(
    log: &LogInner,
    (segment, file): (&Rc<Segment>, &File),
    position: u64,
    size: u64,
) -> Result<bool, LogError> {
    if size <= READ_SIZE {
        return Ok(false);
    }
    let mut behind = index_search::start_after(log, segment, position).await?;
    for _ in 0..=MISLEADING_ENTRIES_MAX {
        let Some(next) = behind.filter(|next| next.position < position + size) else {
            break;
        };
        if header_at(file, next).await.is_some() {
            return Ok(true);
        }
        behind = index_search::start_after(log, segment, next.position).await?;
    }
    Ok(position + size > segment.written_position.get())
}

/// Returns the header of the batch that an index entry names, if it is there.
pub(super) async fn header_at(file: &File, entry: IndexStart) -> Option<BatchHeader> {
    let read = file.read_at(entry.position, HEADER_SIZE, IoClass::Background);
    let header = BatchHeader::parse(&read.await.ok()?).ok()?;
    (Some(header.last_offset()) == entry.last_offset).then_some(header)
}

/// What a piece of a segment has for a request.
enum Selection {
    /// Whole batches from byte `start` to `end`.
    Batches {
        start: usize,
        end: usize,
        next_offset: Offset,
    },
    /// The first batch for the request ends behind its bound.
    BeyondBound { next_offset: Offset },
    /// Go on at byte `at`, with at least `needed` bytes.
    More { at: usize, needed: usize },
}

/// Looks for the request's batches in `chunk`, which begins with a batch. Ends before the first
/// that is not sound; when that is the first of all, the error is its byte and what is wrong.
fn select(
    chunk: &[u8],
    source: &Source<'_>,
    continuity: &mut Continuity,
) -> Result<Selection, (usize, String)> {
    let request = source.request;
    let note_fault = |_: &String| source.segment.has_failed_read.set(true);
    let mut at = 0;
    let mut found: Option<(usize, Offset)> = None;
    while let Some(rest) = chunk.get(at..).filter(|rest| rest.len() >= HEADER_SIZE) {
        // It counts once the batch is passed: one that is not all there is looked at again.
        let mut behind = *continuity;
        let header = match follow(rest, &mut behind).inspect_err(note_fault) {
            Ok(header) => header,
            Err(_) if found.is_some() => break,
            Err(fault) => return Err((at, fault)),
        };
        let size = header.size_in_bytes();
        if header.last_offset() < request.offset {
            *continuity = behind;
            at += size;
            continue;
        }
        let start = found.map_or(at, |(start, _)| start);
        if header.last_offset() >= request.end_bound {
            if found.is_none() {
                let is_gap = header.base_offset >= request.end_bound;
                let next_offset = if is_gap {
                    request.end_bound
                } else {
                    request.offset
                };
                return Ok(Selection::BeyondBound { next_offset });
            }
            break;
        }
        let is_first = found.is_none();
        let needed = size + behind.lookahead_size();
        let Some(bytes) = rest.get(..needed) else {
            if is_first {
                return Ok(Selection::More { at, needed });
            }
            break;
        };
        if !is_first && at + size - start > request.size_max {
            break;
        }
        match continuity.check_bytes(bytes).inspect_err(note_fault) {
            Ok(()) => {}
            Err(_) if !is_first => break,
            Err(fault) => return Err((at, fault)),
        }
        *continuity = behind;
        at += size;
        found = Some((start, header.last_offset() + 1));
    }
    match found {
        Some((start, next_offset)) => Ok(Selection::Batches {
            start,
            end: at,
            next_offset,
        }),
        None => Ok(Selection::More {
            at,
            needed: HEADER_SIZE,
        }),
    }
}

/// The next header, if it is one and fits.
fn follow(bytes: &[u8], continuity: &mut Continuity) -> Result<BatchHeader, String> {
    let header = BatchHeader::parse(bytes).map_err(|error| error.to_string())?;
    continuity.follow(&header)?;
    Ok(header)
}

/// Returns the position at which a sequential reader continues with `offset`.
pub(super) fn known_position(log: &LogInner, segment: &Segment, offset: Offset) -> Option<u64> {
    let places = log.read_ahead.borrow();
    let is_it = |it: &&ReadAhead| it.next_offset == offset && it.is_of(segment.base_offset);
    places.iter().find(is_it).map(|it| it.position)
}

fn take_read_ahead(log: &LogInner, segment: &Segment, offset: Offset) -> Option<ReadAhead> {
    // The positions would be those of its replacement, which has the same base offset.
    if segment.is_dropped() {
        return None;
    }
    let mut places = log.read_ahead.borrow_mut();
    let at = places.iter().position(|place| {
        place.next_offset == offset && place.segment_base_offset == segment.base_offset
    })?;
    Some(places.remove(at))
}

/// Remembers where a reader will go on; one that has come back to its place before also gets its
/// next bytes read ahead, if so many are written: the disk works while the client takes the last.
fn remember(source: &Source<'_>, next_offset: Offset, place: &Place, unused: Bytes) {
    let (log, segment) = (source.log, source.segment);
    if segment.is_dropped() {
        return;
    }
    // The reader's next request continues after the bound of an announced range.
    let is_kept = next_offset == source.request.end_bound && unused.len() >= COLD_READ_SIZE_MIN;
    let position = place.position;
    let size = read_size::at_batch(log, segment, position, source.request);
    // Not the unit that the next write begins with.
    let is_written = position + size <= align_down(segment.written_position.get());
    let is_worth_it =
        place.is_sequential && (is_written || is_kept) && place.read_size <= READ_SIZE;
    let reads = log.directory.cold_reads();
    let data = is_worth_it.then(|| reads.reserve_ahead()).flatten();
    if let Some(data) = &data {
        let reading = match is_kept {
            true => log.reactor.spawn(std::future::ready(Ok(unused))),
            false => (source.file).read_at(position, size as usize, IoClass::Background),
        };
        data.replace(Some(reading));
    }
    let mut places = log.read_ahead.borrow_mut();
    if places.len() == READ_AHEAD_MAX {
        places.remove(0);
    }
    places.push(ReadAhead {
        next_offset,
        segment_base_offset: segment.base_offset,
        position,
        data,
    });
}

/// The segment's file; sealed ones are opened when they are read.
pub(super) async fn open(log: &LogInner, segment: &Rc<Segment>) -> Result<File, LogError> {
    loop {
        let changed = segment.changed.notified();
        if let Some(file) = segment.open_file() {
            return Ok(file);
        }
        // A truncation may still replace the file of the segment that it cuts.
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

/// The file of a sealed segment, opened for this caller alone: the files that readers want stay
/// open.
pub(in crate::log) async fn open_apart(
    log: &LogInner,
    segment: &Rc<Segment>,
) -> Result<File, LogError> {
    let _names = log.names.acquire(1).await;
    log.check_readable()?;
    open_by_name(log, segment).await
}

/// While names cannot change.
async fn open_by_name(log: &LogInner, segment: &Segment) -> Result<File, LogError> {
    let path = segment_path(&log.path, segment.base_offset, extension::LOG);
    check_in_use(segment, &path)?;
    let disk = log.directory.disk();
    let opened = disk.open(&path, OpenOptions::default()).await;
    let is_missing = matches!(&opened, Err(error) if error.kind() == std::io::ErrorKind::NotFound);
    let is_gone = is_missing && disk.list_dir(&log.path).await.is_ok();
    segment.change(|it| it.set_missing(is_gone));
    if is_gone {
        // Somebody has removed it, and not the whole log: damage as any other, so that retention
        // and readers get past it.
        return Err(LogError::corrupt(&path, 0, "the segment file is missing"));
    }
    opened.map_err(|error| LogError::io(&path, error))
}

/// A dropped segment's name may be another file's by now.
pub(in crate::log) fn check_in_use(
    segment: &Segment,
    path: &std::path::Path,
) -> Result<(), LogError> {
    match segment.is_dropped() {
        true => Err(LogError::io(path, std::io::ErrorKind::NotFound.into())),
        false => Ok(()),
    }
}
