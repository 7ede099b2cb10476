//! Finds where a truncation ends a log, and the log's state and index at that point.
//!
//! A follower that truncates holds back its leader's high watermark, so the search reads as little
//! as it can. Producers that lose no batch keep their state. For the others it replays growing
//! stretches of the active segment until it has their last five batches, and falls back on the
//! newest snapshot.
//!
//! It settles for fewer than five after [`HISTORY_SIZE_MAX`] bytes. That still recognizes every
//! possible retry: a producer has at most five batches in flight to each leader, so those are
//! among the batches that the log knew before the truncation.

use std::path::Path;
use std::rc::Rc;

use ringlog_io::{File, IoClass, OpenOptions};
use ringlog_log_state::{
    LogState, OffsetIndexEntry, ProducerState, RecoveryCheckpoint, SNAPSHOT_SIZE_MAX,
};
use ringlog_protocol::batch::{BatchHeader, HEADER_SIZE};
use ringlog_protocol::types::{Offset, ProducerId};

use super::truncation::TruncationPoint;
use crate::log::abort_index::AbortIndex;
use crate::log::aborts::aborted;
use crate::log::index::entries::{IndexStart, NO_TIMESTAMP, SegmentIndex};
use crate::log::log::LogInner;
use crate::log::read::index_search::{self, Neighbours};
use crate::log::read::sealed_index;
use crate::log::replay::batches::SegmentScan;
use crate::log::segment::{Segment, align_down};
use crate::log::{LogError, extension, segment_path};

/// The first stretch that is replayed. Each further one is four times as long.
const STRETCH_SIZE_MIN: u64 = 64 << 10;

/// Bytes that are read for the older batches of producers whose last batch is known.
const HISTORY_SIZE_MAX: u64 = 16 << 20;

/// The result of a replay up to the truncation point.
struct Replayed {
    state: LogState,
    index: SegmentIndex,
    position: u64,
}

/// Returns the truncation point before the batch that contains `offset`, and a checkpoint from
/// which recovery reaches the same state.
pub(in crate::log) async fn find_truncation(
    log: &Rc<LogInner>,
    offset: Offset,
) -> Result<(RecoveryCheckpoint, TruncationPoint), LogError> {
    let segments: Vec<_> = {
        let core = log.core.borrow();
        let until = core.segments.range(..=offset);
        until.map(|(_, segment)| Rc::clone(segment)).collect()
    };
    let last = segments.last().expect("the offset is in the log");
    let (from, snapshot) = newest_snapshot(log, &segments).await?;
    let mut producers = log.state.borrow().producers.clone();
    let ids = producers.truncate_to(offset);
    let replayed = match replay_stretches(log, last, offset, (&ids, &producers)).await? {
        Some(replayed) => replayed,
        None => {
            let mut replayed = replay(log, &segments[from..], snapshot.clone(), offset).await?;
            add_history(log, &segments[..from], &ids, &mut replayed.state.producers).await;
            replayed
        }
    };
    producers.restore(&ids, &replayed.state.producers);
    let (end, position) = (replayed.state.log_end_offset, replayed.position);
    let mut state = log.state.borrow().clone();
    producers.extend_history(&state.producers);
    let transactions = &mut producers.transactions;
    transactions.rewind_from(&state.producers.transactions, end);
    transactions.start_all_ages(log.reactor.now());
    state.producers = producers;
    state.epochs.truncate_from_end(end);
    state.log_end_offset = end;
    state.log_start_offset = state.log_start_offset.min(end);
    let base_offset = segments[from].base_offset;
    let mut lowered = RecoveryCheckpoint {
        number: log.checkpoint.next_number(),
        state: state.clone(),
        gaps_end: log.checkpoint.gaps_end().min(offset),
        ..SegmentIndex::new(base_offset).checkpoint()
    };
    lowered.state.producers = snapshot;
    lowered.state.producers.extend_history(&state.producers);
    let transactions = &mut lowered.state.producers.transactions;
    transactions.rewind_from(&state.producers.transactions, base_offset);
    transactions.summaries = aborted::summaries(segments[..from].iter());
    lowered.state.epochs.truncate_from_end(base_offset);
    lowered.state.log_end_offset = base_offset;
    let path = segment_path(&log.path, last.base_offset, extension::LOG);
    let file = open_to_read(log, last, &path).await?;
    let unit_start = align_down(position);
    let size = (position - unit_start) as usize;
    let read = file.read_at(unit_start, size, IoClass::Background).await;
    let partial_unit = read.map_err(|error| LogError::io(&path, error))?.to_vec();
    let segment = Segment::sealed(last.base_offset, position, end, log.reactor.wall_clock());
    segment
        .aborted
        .replace(aborts_before(log, last, end).await?);
    let cut = TruncationPoint {
        segment,
        state,
        index: replayed.index,
        partial_unit,
    };
    Ok((lowered, cut))
}

/// Returns the abort index of a segment that is truncated at `end`.
async fn aborts_before(
    log: &Rc<LogInner>,
    segment: &Rc<Segment>,
    end: Offset,
) -> Result<AbortIndex, LogError> {
    let entries = aborted::load(log, segment).await?.ok_or(LogError::Closed)?;
    let kept = entries[..entries.partition_point(|it| it.last_offset < end)].to_vec();
    let has_file = segment.aborted.borrow().may_have_file();
    Ok(AbortIndex::in_memory(segment.base_offset, kept, has_file))
}

/// Replays stretches of the active segment before the truncation point. Returns `None` if none of
/// them has enough information about the producers `ids`, of which `kept` has the remaining
/// batches.
async fn replay_stretches(
    log: &Rc<LogInner>,
    segment: &Rc<Segment>,
    offset: Offset,
    (ids, kept): (&[ProducerId], &ProducerState),
) -> Result<Option<Replayed>, LogError> {
    let Some(file) = segment.open_file().filter(|_| !segment.is_sealed()) else {
        return Ok(None);
    };
    if kept.may_have_transactions_from(offset) || ids.iter().any(|&id| kept.is_transactional(id)) {
        return Ok(None);
    }
    let path = segment_path(&log.path, segment.base_offset, extension::LOG);
    let Some(whole) = index_search::read_whole(log, segment).await? else {
        return Ok(None);
    };
    let last_start = |holds: &dyn Fn(&OffsetIndexEntry) -> bool| {
        let found = Neighbours::among(&whole.offsets, holds);
        IndexStart::of(segment.base_offset, found.before)
    };
    let near = last_start(&index_search::up_to_offset(segment, offset - 1)).position;
    let mut size = STRETCH_SIZE_MIN;
    while size < near {
        let start = last_start(&index_search::up_to_position(near - size - 1));
        let read = file.read_at(start.position, HEADER_SIZE, IoClass::Background);
        let bytes = read.await.map_err(|error| LogError::io(&path, error))?;
        let header = BatchHeader::parse(&bytes).ok();
        let Some(first) = header.filter(|it| Some(it.last_offset()) == start.last_offset) else {
            break;
        };
        let (mut state, mut index) = (LogState::default(), whole.up_to(start.position));
        // Retention will rely on this timestamp, which may come from the file.
        let latest = index.latest();
        if latest.timestamp != NO_TIMESTAMP && !sealed_index::is_true(log, segment, latest).await? {
            break;
        }
        let scan = SegmentScan::of(log, segment, (&file, &path), offset);
        let stop = scan.replay(&mut state, &mut index, start.position, 0, first.base_offset);
        let stop = stop.await?;
        if !stop.fault.is_empty() {
            return Err(LogError::corrupt(&path, stop.position, stop.fault));
        }
        let found = &state.producers;
        let is_enough = |&id: &ProducerId| {
            if size < HISTORY_SIZE_MAX {
                found.has_recent_batches(id)
            } else {
                found.get(id).or(kept.get(id)).is_some()
            }
        };
        if ids.iter().all(is_enough) {
            return Ok(Some(Replayed {
                state,
                index,
                position: stop.position,
            }));
        }
        size *= 4;
    }
    Ok(None)
}

/// Replays `segments` up to `offset`. `producers` are those at the start of the first.
async fn replay(
    log: &LogInner,
    segments: &[Rc<Segment>],
    producers: ProducerState,
    offset: Offset,
) -> Result<Replayed, LogError> {
    let mut state = LogState {
        producers,
        ..LogState::default()
    };
    let mut end = None;
    for segment in segments {
        let base_offset = segment.base_offset;
        let path = segment_path(&log.path, base_offset, extension::LOG);
        let file = open_to_read(log, segment, &path).await?;
        let scan = SegmentScan::of(log, segment, (&file, &path), offset);
        let mut index = SegmentIndex::new(base_offset);
        state.log_end_offset = base_offset;
        let stop = scan.replay(&mut state, &mut index, 0, 0, base_offset);
        let stop = stop.await?;
        if !stop.fault.is_empty() {
            return Err(LogError::corrupt(&path, stop.position, stop.fault));
        }
        end = Some((index, stop.position));
    }
    let (index, position) = end.expect("there is a segment to replay");
    Ok(Replayed {
        state,
        index,
        position,
    })
}

/// Adds batches from `older` segments, because a snapshot has only one for each producer.
async fn add_history(
    log: &LogInner,
    mut older: &[Rc<Segment>],
    ids: &[ProducerId],
    producers: &mut ProducerState,
) {
    let mut size = 0;
    while let Some((segment, rest)) = older.split_last() {
        size += segment.size.get();
        let is_done =
            |&id: &ProducerId| producers.get(id).is_none() || producers.has_recent_batches(id);
        if size > HISTORY_SIZE_MAX || ids.iter().all(is_done) {
            return;
        }
        let one = std::slice::from_ref(segment);
        // The truncation does not depend on these segments, so their errors only end the search.
        let Ok((_, snapshot)) = newest_snapshot(log, one).await else {
            return;
        };
        let Ok(replayed) = replay(log, one, snapshot, Offset::MAX).await else {
            return;
        };
        // A mirror's source may have had producers with the same IDs.
        let reset = log.replication.producer_reset.get();
        if reset.is_some_and(|it| it.is_pending(&replayed.state)) {
            return;
        }
        producers.extend_history(&replayed.state.producers);
        older = rest;
    }
}

/// Returns the newest segment that has a snapshot at its start, or else the first one.
async fn newest_snapshot(
    log: &LogInner,
    segments: &[Rc<Segment>],
) -> Result<(usize, ProducerState), LogError> {
    for (at, segment) in segments.iter().enumerate().rev() {
        let path = segment_path(&log.path, segment.base_offset, extension::SNAPSHOT);
        let disk = log.directory.disk();
        match disk.read_file(&path, SNAPSHOT_SIZE_MAX).await {
            Ok(bytes) => {
                let producers = ProducerState::decode_snapshot(&bytes);
                let failed = |error| LogError::corrupt(&path, 0, format!("{error}"));
                return Ok((at, producers.map_err(failed)?));
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(LogError::io(&path, error)),
        }
    }
    Ok((0, ProducerState::default()))
}

async fn open_to_read(log: &LogInner, segment: &Segment, path: &Path) -> Result<File, LogError> {
    if let Some(file) = segment.open_file() {
        return Ok(file);
    }
    let opened = log.directory.disk().open(path, OpenOptions::default());
    opened.await.map_err(|error| LogError::io(path, error))
}
