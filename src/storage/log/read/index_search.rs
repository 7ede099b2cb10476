//! Searches the indexes of a segment, and reads only the blocks on the way.
//!
//! Kafka's format has no checksum. Entries that do not increase are noticed when their block is
//! read, and the caller compares the entry that it gets with its batch.
//!
//! # Non-obvious
//! - Only a sealed segment's indexes are rebuilt. Until then, a search passes over corrupt entries
//!   and returns an earlier one, which costs a longer read and changes no result.

use std::io::ErrorKind;
use std::ops::Range;
use std::rc::Rc;

use ringlog_log_state::{OffsetIndexEntry, TimeIndexEntry};
use ringlog_protocol::types::Offset;

use super::{reader, sealed_index};
use crate::log::index::cache::{Block, FileFacts};
use crate::log::index::entries::{
    BLOCK_LENGTH, Entry, IndexStart, IndexedTime, SegmentIndex, before_last_block,
};
use crate::log::index::files::{FILE_SIZE_MAX, read_entries};
use crate::log::log::LogInner;
use crate::log::segment::Segment;
use crate::log::{LogError, segment_path};

const MISSING: &str = "the index file is missing";
const NOT_INCREASING: &str = "index entries are not increasing";

/// The last entry for which a condition holds, and the next one.
#[derive(Clone, Copy)]
pub(in crate::log) struct Neighbours<E> {
    pub(in crate::log) before: Option<E>,
    pub(in crate::log) after: Option<E>,
}

impl<E: Entry> Neighbours<E> {
    pub(in crate::log) fn among(entries: &[E], holds: &dyn Fn(&E) -> bool) -> Neighbours<E> {
        let (before, after) = entries.split_at(entries.partition_point(holds));
        Neighbours {
            before: before.last().copied(),
            after: after.first().copied(),
        }
    }
}

/// Why a search has not ended.
enum Need {
    /// The number of entries in the file, which comes with its last block.
    Count,
    Block(usize),
    Rebuild,
}

/// The condition for entries that begin at or before `position`.
pub(in crate::log) fn up_to_position(position: u64) -> impl Fn(&OffsetIndexEntry) -> bool {
    move |entry| u64::from(entry.position) <= position
}

/// The condition for entries of batches that end at or before `offset`.
pub(in crate::log) fn up_to_offset(
    segment: &Segment,
    offset: Offset,
) -> impl Fn(&OffsetIndexEntry) -> bool + use<> {
    let relative = offset.saturating_sub(segment.base_offset);
    move |entry| i64::from(entry.relative_offset) <= relative
}

/// Returns where a batch begins at or before the one that contains `offset`.
pub(in crate::log) async fn start_of(
    log: &LogInner,
    segment: &Rc<Segment>,
    offset: Offset,
) -> Result<IndexStart, LogError> {
    let found = search(log, segment, &up_to_offset(segment, offset)).await?;
    Ok(IndexStart::of(segment.base_offset, found.before))
}

/// Returns the last start before `position`, or else that of the segment.
pub(super) async fn start_before(
    log: &LogInner,
    segment: &Rc<Segment>,
    position: u64,
) -> Result<IndexStart, LogError> {
    let is_before = |entry: &OffsetIndexEntry| u64::from(entry.position) < position;
    let found = search(log, segment, &is_before).await?;
    Ok(IndexStart::of(segment.base_offset, found.before))
}

/// Returns the first start after `position`.
pub(super) async fn start_after(
    log: &LogInner,
    segment: &Rc<Segment>,
    position: u64,
) -> Result<Option<IndexStart>, LogError> {
    let found = search(log, segment, &up_to_position(position)).await?;
    let start = |entry| IndexStart::of(segment.base_offset, Some(entry));
    Ok(found.after.map(start))
}

/// Returns the last entry of the time index for which a condition holds.
pub(super) async fn last_time(
    log: &LogInner,
    segment: &Rc<Segment>,
    holds: &dyn Fn(IndexedTime) -> bool,
) -> Result<Option<IndexedTime>, LogError> {
    let time = |entry: TimeIndexEntry| IndexedTime::of(segment.base_offset, entry);
    let found = search(log, segment, &|entry| holds(time(*entry))).await?;
    Ok(found.before.map(time))
}

/// Searches without waiting. Returns `None` if a block on the way is not cached.
pub(super) fn search_cached(
    log: &LogInner,
    segment: &Segment,
    holds: &dyn Fn(&OffsetIndexEntry) -> bool,
) -> Option<Neighbours<OffsetIndexEntry>> {
    let (cache, id) = (log.directory.index_cache(), segment.index_facts.get().id);
    try_search(segment, holds, &|number| cache.get(id, number)).ok()
}

/// `holds` must be true for the entries up to some point, and false for the others.
async fn search<E: Entry>(
    log: &LogInner,
    segment: &Rc<Segment>,
    holds: &dyn Fn(&E) -> bool,
) -> Result<Neighbours<E>, LogError> {
    let cache = log.directory.index_cache();
    // Other searches could evict these blocks as fast as this one reads them.
    let mut own: Vec<((u64, usize), Block<E>)> = Vec::new();
    loop {
        let id = cache.facts_of(&segment.index_facts).id;
        let get = |number| {
            let kept = own.iter().find(|it| it.0 == (id, number));
            cache
                .get(id, number)
                .or_else(|| kept.map(|it| Rc::clone(&it.1)))
        };
        let number = match try_search(segment, holds, &get) {
            Ok(found) => return Ok(found),
            Err(Need::Count) => None,
            Err(Need::Block(number)) => Some(number),
            Err(Need::Rebuild) => match rebuild::<E>(log, segment, NOT_INCREASING).await? {
                Some(index) => return Ok(Neighbours::among(E::in_memory(&index), holds)),
                None => continue,
            },
        };
        let read = Box::pin(read_block::<E>(log, segment, number)).await?;
        let mut facts = segment.index_facts.get();
        if facts.id != id {
            continue;
        }
        if let Some(fault) = read.fault {
            if may_rebuild(segment) {
                match rebuild::<E>(log, segment, fault).await? {
                    Some(index) => return Ok(Neighbours::among(E::in_memory(&index), holds)),
                    None => continue,
                }
            }
            let path = segment_path(&log.path, segment.base_offset, E::EXTENSION);
            log.record_corruption(&LogError::corrupt(&path, 0, fault));
        }
        if number.is_none() {
            facts.counts[E::KIND] = Some(read.range.end as u32);
            segment.index_facts.set(facts);
        }
        let (number, block) = (read.range.start / BLOCK_LENGTH, Rc::new(read.entries));
        cache.insert(id, number, &block);
        own.push(((id, number), block));
    }
}

fn try_search<E: Entry>(
    segment: &Segment,
    holds: &dyn Fn(&E) -> bool,
    get: &dyn Fn(usize) -> Option<Block<E>>,
) -> Result<Neighbours<E>, Need> {
    let mut found = match &*segment.index.borrow() {
        Some(index) => Neighbours::among(E::in_memory(&index.borrow()), holds),
        None => Neighbours::among(&[], holds),
    };
    if found.before.is_some() {
        return Ok(found);
    }
    let count = stored_count::<E>(segment).ok_or(Need::Count)?;
    let mut numbers = 0..count.div_ceil(BLOCK_LENGTH);
    // The last block is usually cached, and has the latest timestamp.
    let mut number = numbers.end.saturating_sub(1);
    while !numbers.is_empty() {
        let block = get(number).ok_or(Need::Block(number))?;
        let is_in_order = block
            .first()
            .zip(block.last())
            .is_some_and(|(first, last)| {
                first.can_follow(found.before.as_ref())
                    && found.after.is_none_or(|it| it.can_follow(Some(last)))
            });
        if is_in_order {
            let within = Neighbours::among(&block, holds);
            if within.before.is_some() {
                (found.before, numbers.start) = (within.before, number + 1);
            }
            if within.after.is_some() {
                (found.after, numbers.end) = (within.after, number);
            }
        } else if may_rebuild(segment) {
            return Err(Need::Rebuild);
        } else {
            numbers.end = number;
        }
        number = numbers.start.midpoint(numbers.end);
    }
    Ok(found)
}

/// Returns the number of entries that only the file has, if it is known.
fn stored_count<E: Entry>(segment: &Segment) -> Option<usize> {
    match &*segment.index.borrow() {
        Some(index) => Some(index.borrow().stored_counts[E::KIND]),
        None => segment.index_facts.get().counts[E::KIND].map(|it| it as usize),
    }
}

fn may_rebuild(segment: &Segment) -> bool {
    segment.is_sealed() && !segment.index_facts.get().is_beyond_repair
}

/// Rebuilds the indexes because an entry in the file of `E` disagrees with valid batches, or only
/// logs that if they cannot be rebuilt. The caller does not need them, so it gets no error.
pub(super) async fn repair<E: Entry>(log: &LogInner, segment: &Rc<Segment>, fault: &str) {
    if segment.is_dropped() {
        return;
    }
    if !may_rebuild(segment) {
        let path = segment_path(&log.path, segment.base_offset, E::EXTENSION);
        log.record_corruption(&LogError::corrupt(&path, 0, fault));
    } else if let Err(error) = rebuild::<E>(log, segment, fault).await
        && !segment.is_dropped()
    {
        logging::warn!(%error, "failed to rebuild an index; the next lookup will retry");
    }
}

/// Returns `None` if the segment is corrupt too. Its valid entries then still lead to the intact
/// batches.
async fn rebuild<E: Entry>(
    log: &LogInner,
    segment: &Rc<Segment>,
    fault: &str,
) -> Result<Option<SegmentIndex>, LogError> {
    match Box::pin(sealed_index::make_anew(log, segment, E::EXTENSION, fault)).await {
        Err(error @ LogError::Corrupt { .. }) => {
            log.record_corruption(&error);
            segment.index_facts.update(|facts| FileFacts {
                is_beyond_repair: true,
                ..facts
            });
            Ok(None)
        }
        made => made.map(Some),
    }
}

/// A part of an index file.
struct Read<E> {
    range: Range<usize>,
    /// They end before the first corrupt one.
    entries: Vec<E>,
    fault: Option<&'static str>,
}

/// Reads a block, or else the last one of the file.
async fn read_block<E: Entry>(
    log: &LogInner,
    segment: &Segment,
    number: Option<usize>,
) -> Result<Read<E>, LogError> {
    let known_count = stored_count::<E>(segment);
    let choose = |count: usize| match number.zip(known_count) {
        Some((number, count)) => number * BLOCK_LENGTH..count.min((number + 1) * BLOCK_LENGTH),
        None => before_last_block(count)..count,
    };
    read(log, segment, &choose).await
}

/// Reads the entries that `choose` selects, given how many the file has.
async fn read<E: Entry>(
    log: &LogInner,
    segment: &Segment,
    choose: &dyn Fn(usize) -> Range<usize>,
) -> Result<Read<E>, LogError> {
    let path = segment_path(&log.path, segment.base_offset, E::EXTENSION);
    let names = log.names.acquire(1).await;
    log.check_readable()?;
    reader::check_in_use(segment, &path)?;
    // Until then, the file ends with zeros.
    let is_complete = segment.is_sealed();
    let opened = log.directory.disk().open(&path, Default::default()).await;
    drop(names);
    let read = match opened {
        Err(error) if error.kind() == ErrorKind::NotFound => Read {
            range: choose(0),
            entries: Vec::new(),
            fault: Some(MISSING),
        },
        opened => {
            let failed = |error| LogError::io(&path, error);
            let file = opened.map_err(failed)?;
            let size = file.size().min(FILE_SIZE_MAX as u64) as usize;
            let range = choose(size / E::ENCODED_SIZE);
            let entries = read_entries(&file, range.clone()).await.map_err(failed)?;
            let is_cut = is_complete && !size.is_multiple_of(E::ENCODED_SIZE);
            Read {
                fault: (is_cut || entries.len() < range.len()).then_some(NOT_INCREASING),
                range,
                entries,
            }
        }
    };
    // The file of a dropped segment shrinks.
    reader::check_in_use(segment, &path)?;
    Ok(read)
}

/// Reads both files of a sealed segment to their ends, and rebuilds them if one is corrupt.
pub(super) async fn verify(log: &LogInner, segment: &Rc<Segment>) -> Result<(), LogError> {
    verify_file::<OffsetIndexEntry>(log, segment).await?;
    verify_file::<TimeIndexEntry>(log, segment).await
}

/// Reads one file of a sealed segment to its end, and rebuilds both if it is corrupt.
pub(super) async fn verify_file<E: Entry>(
    log: &LogInner,
    segment: &Rc<Segment>,
) -> Result<(), LogError> {
    let fault = read::<E>(log, segment, &|count| 0..count).await?.fault;
    if let Some(fault) = fault.filter(|_| may_rebuild(segment)) {
        rebuild::<E>(log, segment, fault).await?;
    }
    Ok(())
}

/// Returns all entries of an active segment that takes no appends, or `None` if some are corrupt.
pub(in crate::log) async fn read_whole(
    log: &LogInner,
    segment: &Segment,
) -> Result<Option<SegmentIndex>, LogError> {
    let Some(mut index) = segment.loaded_index().map(|it| it.borrow().clone()) else {
        return Ok(None);
    };
    let [offset_count, time_count] = std::mem::take(&mut index.stored_counts);
    let is_whole = prepend(log, segment, offset_count, &mut index.offsets).await?
        && prepend(log, segment, time_count, &mut index.times).await?;
    Ok((is_whole && index.is_growing()).then_some(index))
}

/// Puts the first `count` entries of the file before `entries`. Returns whether they are valid.
async fn prepend<E: Entry>(
    log: &LogInner,
    segment: &Segment,
    count: usize,
    entries: &mut Vec<E>,
) -> Result<bool, LogError> {
    if count == 0 {
        return Ok(true);
    }
    let stored = read(log, segment, &|_| 0..count).await?;
    entries.splice(..0, stored.entries);
    Ok(stored.fault.is_none())
}
