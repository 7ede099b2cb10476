//! The segments of a log directory that one shard has open for zero-copy reads.

use std::cell::{Cell, RefCell, RefMut};
use std::rc::{Rc, Weak};
use std::time::Duration;

use ringlog_base::types::{LeasePool, Monotonic};
use ringlog_runtime::io::{CachedFile, FileStamp, Semaphore};

use super::runs::VerifiedRuns;
use crate::log::LogDirectory;
use crate::log::log::LogInner;
use crate::log::read::open_files::FileBudget;
use crate::log::segment::{Segment, extension, segment_path};

/// Verified runs that are remembered per directory and shard: about 16 MiB for 32 GiB of records.
const RUN_COUNT_MAX: usize = 256 << 10;

/// A file that was read this recently is not closed for another one, unless it was read to its end.
/// With more readers than files, some then read directly instead of all reopening in turn.
const IN_USE_TIME: Duration = Duration::from_secs(5);

/// A segment that is open for zero-copy reads.
pub(in crate::log) struct CachedSegment {
    pub(super) file: CachedFile,
    /// One load at a time, so that readers of the same range verify it once.
    pub(super) loading: Semaphore,
    pub(super) is_prefetching: Cell<bool>,
    runs: RefCell<VerifiedRuns>,
    /// The state of the file that `runs` belongs to.
    version: Cell<Option<Version>>,
    /// `None` after a read that reached the end of a sealed segment.
    pub(super) read_at: Cell<Option<Monotonic>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Version {
    /// Changes with the broker's own writes.
    written_position: u64,
    stamp: Option<FileStamp>,
}

impl CachedSegment {
    /// Returns the verified runs, after discarding them if another program may have modified the
    /// file. While the broker itself writes to the file, such a change cannot be seen.
    pub(super) fn current_runs(&self, segment: &Segment) -> RefMut<'_, VerifiedRuns> {
        let written_position = segment.written_position.get();
        let before = self.version.get();
        let is_idle = segment.is_all_written()
            && before.is_none_or(|before| before.written_position == written_position);
        let is_sealed = segment.is_sealed();
        let stamp = (is_idle || is_sealed).then(|| self.file.stamp()).flatten();
        let is_changed = match before.and_then(|before| before.stamp) {
            Some(earlier) => is_idle && stamp != Some(earlier),
            None => is_sealed,
        };
        self.version.set(Some(Version {
            written_position,
            stamp,
        }));
        if is_changed {
            self.runs.take();
        }
        self.runs.borrow_mut()
    }

    /// Returns the verified runs as of the last [`CachedSegment::current_runs`].
    pub(super) fn runs(&self) -> RefMut<'_, VerifiedRuns> {
        self.runs.borrow_mut()
    }

    fn may_close(self: &Rc<CachedSegment>, now: Monotonic) -> bool {
        let is_recent = self
            .read_at
            .get()
            .is_some_and(|at| now.since(at) < IN_USE_TIME);
        Rc::strong_count(self) == 1 && !self.file.has_slices() && !is_recent
    }
}

/// Bounds the open files and the verified runs of one directory on one shard.
pub(in crate::log) struct CachedFiles {
    budget: FileBudget,
    /// Oldest first.
    segments: RefCell<Vec<Weak<Segment>>>,
    opening_count: Cell<usize>,
}

impl CachedFiles {
    pub(in crate::log) fn new(count_max: usize) -> CachedFiles {
        CachedFiles {
            budget: FileBudget::new(count_max),
            segments: RefCell::default(),
            opening_count: Cell::new(0),
        }
    }

    fn open_segments(&self) -> Vec<Rc<Segment>> {
        let mut segments = self.segments.borrow_mut();
        let is_open = |segment: Rc<Segment>| segment.cached.borrow().is_some();
        segments.retain(|segment| segment.upgrade().is_some_and(is_open));
        segments.iter().filter_map(Weak::upgrade).collect()
    }

    /// Returns whether one more file may be opened, after closing an unused one if necessary.
    fn make_room(&self, now: Monotonic) -> bool {
        let segments = self.open_segments();
        let count = segments.len() + self.opening_count.get();
        self.budget.resize(count + 1) > count || segments.iter().any(|it| close_unused(it, now))
    }

    /// Closes the unused files beyond the floor, and returns their lease.
    fn release(&self, now: Monotonic) {
        let segments = self.open_segments();
        let mut count = segments.len() + self.opening_count.get();
        for segment in &segments {
            count -= usize::from(count > self.budget.floor() && close_unused(segment, now));
        }
        self.budget.resize(count);
    }

    /// Forgets the verified runs of the oldest files beyond [`RUN_COUNT_MAX`].
    pub(super) fn limit_runs(&self) {
        let mut count = 0;
        for segment in self.segments.borrow().iter().rev() {
            let Some(cached) = segment.upgrade().and_then(|segment| segment.cached()) else {
                continue;
            };
            let own_count = cached.runs().count();
            match count + own_count > RUN_COUNT_MAX {
                true => drop(cached.runs.take()),
                false => count += own_count,
            }
        }
    }
}

impl LogDirectory {
    /// Makes each read path lease its files beyond `floor` from `pool`. `on_shortage` must ask all
    /// shards, by message, to call [`LogDirectory::release_files`].
    pub fn share_files(&self, pool: &LeasePool, floor: usize, on_shortage: &Rc<dyn Fn()>) {
        let direct = self.cold_reads().direct_files();
        direct.budget.share(pool, floor, on_shortage);
        self.cached_files().budget.share(pool, floor, on_shortage);
    }

    /// Closes the leased files, except those that zero-copy readers are using.
    pub fn release_files(&self) {
        self.cold_reads().direct_files().release();
        self.cached_files().release(self.reactor().now());
    }
}

fn close_unused(segment: &Segment, now: Monotonic) -> bool {
    let mut cached = segment.cached.borrow_mut();
    cached.take_if(|cached| cached.may_close(now)).is_some()
}

/// Opens a segment for zero-copy reads, unless it is open. Returns `None` if that fails or the
/// directory has too many open files in use.
pub(super) async fn open(log: &LogInner, segment: &Rc<Segment>) -> Option<Rc<CachedSegment>> {
    if let Some(cached) = segment.cached() {
        return Some(cached);
    }
    let _names = log.names.acquire(1).await;
    if let Some(cached) = segment.cached() {
        return Some(cached);
    }
    let files = log.directory.cached_files();
    let is_readable = log.check_readable().is_ok() && !segment.is_dropped();
    // A truncation may still replace the file of the segment that it shortens.
    if !is_readable || log.is_truncating.get() || !files.make_room(log.reactor.now()) {
        return None;
    }
    let path = segment_path(&log.path, segment.base_offset, extension::LOG);
    files.opening_count.update(|count| count + 1);
    let opened = log.directory.disk().open_cached(&path).await;
    files.opening_count.update(|count| count - 1);
    Some(adopt(&log.directory, segment, opened.ok()?))
}

/// Makes `file` the one that serves a segment's zero-copy reads.
pub(in crate::log) fn adopt(
    directory: &LogDirectory,
    segment: &Rc<Segment>,
    file: CachedFile,
) -> Rc<CachedSegment> {
    let files = directory.cached_files();
    let cached = Rc::new(CachedSegment {
        file,
        loading: Semaphore::new(1),
        is_prefetching: Cell::new(false),
        runs: RefCell::default(),
        version: Cell::new(None),
        read_at: Cell::new(Some(directory.reactor().now())),
    });
    // Entries of an earlier opening of this segment must not count twice.
    files.open_segments();
    files.segments.borrow_mut().push(Rc::downgrade(segment));
    segment.cached.replace(Some(Rc::clone(&cached)));
    cached
}

/// Takes the file out of a segment that no task reads, and closes it unless responses need it.
pub(in crate::log) fn take_if_being_sent(segment: &Segment) -> Option<CachedFile> {
    let cached = Rc::into_inner(segment.cached.take()?).expect("a read holds its log");
    Some(cached.file).filter(CachedFile::has_slices)
}

/// Returns whether a response has a slice of the segment that it has not sent yet.
pub(in crate::log) fn is_being_sent(segment: &Segment) -> bool {
    let cached = segment.cached.borrow();
    cached.as_ref().is_some_and(|it| it.file.has_slices())
}

/// Ends zero-copy reads of a segment that is out of use and that no read leases any more.
/// Responses that have not sent their part of it yet fail.
pub(in crate::log) async fn revoke(segment: &Segment) {
    if let Some(cached) = segment.cached.take() {
        cached.file.revoke().await;
    }
}
