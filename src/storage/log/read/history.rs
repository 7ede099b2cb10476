//! Finds the batches that a log had in an earlier generation, also in deleted or replaced segments
//! whose files still exist. A Fetch response that has begun can then send its deferred records.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};
use std::rc::Rc;

use ringlog_base::types::{Monotonic, Offset};
use ringlog_formats::log_state::SegmentManifest;
use ringlog_runtime::io::OpenOptions;

use crate::log::Log;
use crate::log::index::entries::SegmentIndex;
use crate::log::index::files::FILE_SIZE_MAX;
use crate::log::log::LogInner;
use crate::log::segment::{Segment, extension, segment_path};
use crate::log::segment_state::{Phase, Presence};

/// Swaps whose offset ranges are remembered. A response older than these counts as changed.
const SWAP_COUNT_MAX: usize = 256;

/// Belongs to an open log, and follows it to another shard.
#[derive(Default)]
pub(in crate::log) struct History {
    /// The generation that each recent swap ended, and the offsets that it changed.
    swaps: VecDeque<(u64, Range<Offset>)>,
    /// Oldest first.
    retired: Vec<Retired>,
    /// After a move between log directories: the source's last generation, and this log's first.
    moved: Option<(u64, u64)>,
}

/// A segment that the log no longer has.
#[derive(Clone)]
struct Retired {
    /// The last generation in which the log had it.
    generation: u64,
    offsets: Range<Offset>,
    size: u64,
    manifest: Option<SegmentManifest>,
    /// The suffix that was added to the names of its files.
    suffix: String,
    /// When their removal is due.
    removed_at: Monotonic,
}

/// Records segments whose files get `suffix`. The caller holds the log's `names` until then.
pub(in crate::log) fn retire(log: &LogInner, segments: &[Rc<Segment>], suffix: &str) {
    let (retired, now) = (&mut log.history.borrow_mut().retired, log.reactor.now());
    retired.retain(|it| now < it.removed_at);
    for segment in segments {
        (log.read_ahead.borrow_mut()).retain(|it| it.segment_base_offset != segment.base_offset);
        retired.push(Retired {
            generation: log.generation.get(),
            offsets: segment.base_offset..segment.end_offset.get(),
            size: segment.size.get(),
            manifest: segment.manifest.get(),
            suffix: suffix.to_owned(),
            removed_at: now + log.config.borrow().file_delete_delay,
        });
    }
}

/// Starts a new generation in which only the batches in `offsets` differ.
pub(in crate::log) fn next_generation(log: &LogInner, offsets: Range<Offset>) {
    let swaps = &mut log.history.borrow_mut().swaps;
    if swaps.len() == SWAP_COUNT_MAX {
        swaps.pop_front();
    }
    swaps.push_back((log.generation.get(), offsets));
    log.generation.update(|generation| generation + 1);
}

/// Returns the generations from `first` on that have its batches in `offsets`, or `None` if the log
/// was truncated since.
fn same_since(log: &LogInner, first: u64, offsets: Range<Offset>) -> Option<RangeInclusive<u64>> {
    let (history, current) = (log.history.borrow(), log.generation.get());
    let moved = history.moved.filter(|it| it.0 == first);
    let first = moved.map_or(first, |it| it.1);
    let later = (history.swaps).range(history.swaps.partition_point(|it| it.0 < first)..);
    // Truncations also raise the generation.
    if current.checked_sub(first)? != later.len() as u64 {
        return None;
    }
    let mut changes = later.filter(|(_, it)| it.start < offsets.end && offsets.start < it.end);
    Some(first..=changes.next().map_or(current, |it| it.0))
}

/// See [`Log::is_unchanged_since`].
pub(super) fn is_unchanged(log: &LogInner, generation: u64, offsets: Range<Offset>) -> bool {
    same_since(log, generation, offsets).is_some_and(|it| *it.end() == log.generation.get())
}

/// Opens the retired segment that held `offset` in `generation`. If free space is low, its file can
/// shrink early, and a read then fails its checks.
pub(super) async fn open(log: &LogInner, generation: u64, offset: Offset) -> Option<Rc<Segment>> {
    // The files have their new names once the lock is free.
    drop(log.names.acquire(1).await);
    let generations = same_since(log, generation, offset..offset + 1)?;
    let is_it =
        |it: &&Retired| it.offsets.contains(&offset) && generations.contains(&it.generation);
    let old = log.history.borrow().retired.iter().find(is_it).cloned();
    let old = old.filter(|it| log.reactor.now() < it.removed_at)?;
    let (base_offset, disk) = (old.offsets.start, log.directory.disk());
    let [log_path, index_path] = [extension::LOG, extension::INDEX]
        .map(|it| segment_path(&log.path, base_offset, it).with_added_extension(&old.suffix));
    let file = disk.open(&log_path, OpenOptions::default()).await.ok()?;
    // Without an index, a read begins at the start of the segment.
    let entries = disk.read_file(&index_path, FILE_SIZE_MAX).await;
    let index = SegmentIndex::decode(base_offset, &entries.unwrap_or_default(), &[]);
    let segment = Segment::sealed(base_offset, old.size, old.offsets.end, 0);
    segment.activate(file, index, 0);
    segment.change(|it| (it.phase, it.presence) = (Phase::Sealed, Presence::Dropped));
    segment.manifest.set(old.manifest);
    Some(segment)
}

impl Log {
    /// Returns whether the batches in `offsets` are still those of `generation`, unless retention
    /// has deleted them.
    pub fn is_unchanged_since(&self, generation: u64, offsets: Range<Offset>) -> bool {
        is_unchanged(&self.inner, generation, offsets)
    }

    /// Records that this log was just opened from a complete copy of `source`, which has stopped.
    pub fn succeed(&self, source: &Log) {
        self.inner.history.borrow_mut().moved = Some((source.generation(), self.generation()));
    }
}
