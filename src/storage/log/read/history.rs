//! Finds the batches that a log had in an earlier generation, also in deleted or replaced segments
//! whose files still exist. A Fetch response that has begun can then send its deferred records.

use std::ops::Range;
use std::rc::Rc;

use ringlog_io::OpenOptions;
use ringlog_protocol::types::Offset;

use crate::log::index::entries::SegmentIndex;
use crate::log::index::files::FILE_SIZE_MAX;
use crate::log::log::LogInner;
use crate::log::segment::Segment;
use crate::log::segment_state::{Phase, Presence};
use crate::log::state::history::Retired;
use crate::log::{Log, extension, segment_path};

/// Records segments whose files get `suffix`. The caller holds the log's `names` until then.
pub(in crate::log) fn retire(log: &LogInner, segments: &[Rc<Segment>], suffix: &str) {
    let now = log.reactor.now();
    for segment in segments {
        (log.read_ahead.borrow_mut()).retain(|it| it.segment_base_offset != segment.base_offset);
    }
    let retired = segments.iter().map(|segment| Retired {
        generation: log.generation.get(),
        offsets: segment.base_offset..segment.end_offset.get(),
        size: segment.size.get(),
        manifest: segment.manifest.get(),
        suffix: suffix.to_owned(),
        removed_at: now + log.config.borrow().file_delete_delay,
    });
    log.history.borrow_mut().retire(retired, now);
}

/// Starts a new generation in which only the batches in `offsets` differ.
pub(in crate::log) fn next_generation(log: &LogInner, offsets: Range<Offset>) {
    log.history
        .borrow_mut()
        .swapped(log.generation.get(), offsets);
    log.generation.update(|generation| generation + 1);
}

/// See [`Log::is_unchanged_since`].
pub(super) fn is_unchanged(log: &LogInner, generation: u64, offsets: Range<Offset>) -> bool {
    let current = log.generation.get();
    let same = log
        .history
        .borrow()
        .same_since(generation, current, offsets);
    same.is_some_and(|it| *it.end() == current)
}

/// Opens the retired segment that held `offset` in `generation`. If free space is low, its file can
/// shrink early, and a read then fails its checks.
pub(super) async fn open(log: &LogInner, generation: u64, offset: Offset) -> Option<Rc<Segment>> {
    // The files have their new names once the lock is free.
    drop(log.names.acquire(1).await);
    let current = log.generation.get();
    let generations = log
        .history
        .borrow()
        .same_since(generation, current, offset..offset + 1)?;
    let old = log.history.borrow().find(offset, generations);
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
        self.inner
            .history
            .borrow_mut()
            .moved(source.generation(), self.generation());
    }
}
