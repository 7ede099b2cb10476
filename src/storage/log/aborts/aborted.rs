//! The aborted transactions of a log, which `read_committed` consumers skip.
//!
//! Each segment lists those whose markers it contains. The checkpoint's [`AbortSummary`] identifies
//! that list, and the `.txnindex` file only saves reading the segment: one that does not match is
//! rebuilt. Checkpoints write the files, so no commit waits for them.

use std::ops::Range;
use std::rc::Rc;

use ringlog_log_state::{AbortSummary, AbortedTransaction};
use ringlog_protocol::types::Offset;

use super::aborted_files;
use crate::log::abort_index::{AbortIndex, Entries};
use crate::log::log::LogInner;
use crate::log::segment::Segment;
use crate::log::{Log, LogError};

/// A segment rolls at this many aborted transactions, which take 2 MiB of memory.
pub(in crate::log) const ABORTED_PER_SEGMENT_MAX: usize = 1 << 16;

/// Adds a transaction whose marker goes into the active segment.
pub(in crate::log) fn append(log: &LogInner, entry: AbortedTransaction) {
    let core = log.core.borrow();
    core.active().aborted.borrow_mut().add(entry);
    let end = &log.transactions.aborted_end;
    end.update(|end| end.max(entry.last_offset + 1));
}

/// Returns the summaries of those `segments` that have abort markers.
pub(in crate::log) fn summaries<'a>(
    segments: impl Iterator<Item = &'a Rc<Segment>>,
) -> Vec<AbortSummary> {
    let all = segments.map(|segment| segment.aborted.borrow().summary);
    all.filter(|summary| summary.count > 0).collect()
}

/// The segments whose entries are held in memory, and how many each had at a checkpoint.
pub(in crate::log) struct Unsaved(Vec<(Rc<Segment>, usize)>);

impl Unsaved {
    pub(in crate::log) fn of(log: &LogInner) -> Unsaved {
        let core = log.core.borrow();
        let held = core.segments.values().filter_map(|segment| {
            let count = segment.aborted.borrow().held_count()?;
            Some((Rc::clone(segment), count))
        });
        Unsaved(held.collect())
    }

    /// Writes the outdated files, once the checkpoint's batches are durable. The entries of sealed
    /// segments then move to the cache.
    pub(in crate::log) async fn save(self, log: &LogInner) -> Result<(), LogError> {
        for (segment, count) in self.0 {
            if segment.aborted.borrow().is_file_outdated() {
                let _names = log.names.acquire(1).await;
                if segment.is_dropped() {
                    continue;
                }
                let entries = segment.aborted.borrow().loaded().unwrap_or_default();
                let bytes = AbortedTransaction::encode_all(&entries[..count]);
                drop(entries);
                let place = (log.directory.disk(), log.path.as_path());
                let is_written = aborted_files::write(place, segment.base_offset, bytes).await?;
                segment.aborted.borrow_mut().saved(count, is_written);
            }
            if segment.is_sealed() {
                let mut index = segment.aborted.borrow_mut();
                log.directory.abort_cache().take_if_saved(&mut index);
            }
        }
        Ok(())
    }
}

/// Returns a segment's entries, or `None` if the segment has been deleted or replaced.
pub(in crate::log) async fn load(
    log: &Rc<LogInner>,
    segment: &Rc<Segment>,
) -> Result<Option<Entries>, LogError> {
    let known = || {
        let index = segment.aborted.borrow();
        (index.loaded()).or_else(|| (index.count() == 0).then(Entries::default))
    };
    if let Some(entries) = known() {
        return Ok(Some(entries));
    }
    let _permit = log.transactions.loading.acquire(1).await;
    let _read = log.directory.cold_reads().begin();
    if let Some(entries) = known() {
        return Ok(Some(entries));
    }
    let names = log.names.acquire(1).await;
    log.check_readable()?;
    if segment.is_dropped() {
        return Ok(None);
    }
    let place = (log.directory.disk(), log.path.as_path());
    let file = aborted_files::read(place, segment.base_offset).await?;
    drop(names);
    let verified = segment.aborted.borrow().summary.verify(&file);
    let Some(entries) = verified.map(Rc::new) else {
        return rebuild(log, segment).await;
    };
    let (cache, mut index) = (log.directory.abort_cache(), segment.aborted.borrow_mut());
    cache.keep(&mut index, Rc::clone(&entries));
    Ok(Some(entries))
}

async fn rebuild(log: &Rc<LogInner>, segment: &Rc<Segment>) -> Result<Option<Entries>, LogError> {
    while !segment.is_dropped() {
        let segments: Vec<_> = {
            let core = log.core.borrow();
            let until = core.segments.range(..=segment.base_offset);
            until.map(|(_, segment)| Rc::clone(segment)).collect()
        };
        let sizes = segments.iter().map(|it| (it.base_offset, it.size.get()));
        let sizes: Vec<_> = sizes.collect();
        let place = (log.directory.disk(), log.path.as_path());
        let (first, rebuilt) = aborted_files::rebuild(place, &sizes).await;
        // The files were opened by name. A swap holds this lock until its inputs are dropped.
        let _names = log.names.acquire(1).await;
        log.check_readable()?;
        if segments[first..].iter().any(|it| it.is_dropped()) {
            continue;
        }
        let entries = rebuilt.inspect_err(|error| log.record_corruption(error))?;
        let index = AbortIndex::in_memory(segment.base_offset, entries, true);
        let entries = index.loaded();
        segment.aborted.replace(index);
        log.directory.checkpoints().want(log);
        return Ok(entries);
    }
    Ok(None)
}

/// Adds the entries that overlap `offsets`.
fn collect(
    entries: &[AbortedTransaction],
    offsets: &Range<Offset>,
    found: &mut Vec<AbortedTransaction>,
) {
    let first = entries.partition_point(|entry| entry.last_offset < offsets.start);
    for entry in &entries[first..] {
        if entry.first_offset < offsets.end {
            found.push(*entry);
        }
        // Every later transaction began at or after this offset.
        if entry.last_stable_offset >= offsets.end {
            break;
        }
    }
}

impl Log {
    /// Returns the segments that list a transaction which may overlap `offsets`.
    fn segments_with_aborts(&self, offsets: &Range<Offset>) -> Vec<Rc<Segment>> {
        if offsets.is_empty() || offsets.start >= self.inner.transactions.aborted_end.get() {
            return Vec::new();
        }
        let core = self.inner.core.borrow();
        let first = core.segment_of(offsets.start);
        let later = core.segments.range(first.map_or(0, |it| it.base_offset)..);
        let found = later.filter(|(_, segment)| segment.aborted.borrow().overlaps(offsets));
        found.map(|(_, segment)| Rc::clone(segment)).collect()
    }

    /// Returns the aborted transactions that overlap `offsets`, in the order of their markers, or
    /// `None` if that needs a read from disk.
    pub fn loaded_aborts(&self, offsets: &Range<Offset>) -> Option<Vec<AbortedTransaction>> {
        let mut found = Vec::new();
        for segment in self.segments_with_aborts(offsets) {
            collect(&segment.aborted.borrow().loaded()?, offsets, &mut found);
        }
        Some(found)
    }

    /// As [`Log::loaded_aborts`], reading from disk if necessary. The result fits batches that were
    /// read earlier only if [`Log::has_same_batches`] holds afterwards.
    ///
    /// **Invariant:** the caller awaits it to its end.
    pub async fn aborts(
        &self,
        offsets: &Range<Offset>,
    ) -> Result<Vec<AbortedTransaction>, LogError> {
        'lookup: loop {
            let mut found = Vec::new();
            for segment in self.segments_with_aborts(offsets) {
                let Some(entries) = load(&self.inner, &segment).await? else {
                    continue 'lookup;
                };
                collect(&entries, offsets, &mut found);
            }
            return Ok(found);
        }
    }

    /// Returns whether the log still has the batches that it had in `offsets` in `generation`.
    pub fn has_same_batches(&self, generation: u64, offsets: &Range<Offset>) -> bool {
        offsets.start >= self.inner.state.borrow().log_start_offset
            && self.is_unchanged_since(generation, offsets.clone())
    }
}
