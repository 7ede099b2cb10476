//! The segments of a log directory that one shard has open for zero-copy reads.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::{Rc, Weak};

use ringlog_io::{CachedFile, Disk};
use ringlog_protocol::types::Monotonic;

use super::open_files::FileBudget;
use crate::log::segment::Segment;
use crate::log::segment::cached::CachedSegment;
use crate::log::segment::runs::VerifiedRuns;

/// Verified runs that are remembered per directory and shard: about 16 MiB for 32 GiB of records.
const RUN_COUNT_MAX: usize = 256 << 10;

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
    pub(in crate::log) fn make_room(&self, now: Monotonic) -> bool {
        let segments = self.open_segments();
        let count = segments.len() + self.opening_count.get();
        self.budget.resize(count + 1) > count || segments.iter().any(|it| it.close_if_unused(now))
    }

    /// Closes the unused files beyond the floor, and returns their lease.
    pub(in crate::log) fn release(&self, now: Monotonic) {
        let segments = self.open_segments();
        let mut count = segments.len() + self.opening_count.get();
        for segment in &segments {
            count -= usize::from(count > self.budget.floor() && segment.close_if_unused(now));
        }
        self.budget.resize(count);
    }

    /// Forgets the verified runs of the oldest files beyond [`RUN_COUNT_MAX`].
    pub(in crate::log) fn limit_runs(&self) {
        let mut count = 0;
        for segment in self.segments.borrow().iter().rev() {
            let Some(cached) = segment.upgrade().and_then(|segment| segment.cached()) else {
                continue;
            };
            let own_count = cached.runs().count();
            if count + own_count > RUN_COUNT_MAX {
                *cached.runs() = VerifiedRuns::default()
            } else {
                count += own_count
            }
        }
    }

    pub(in crate::log) fn budget(&self) -> &FileBudget {
        &self.budget
    }

    /// Opens a file, which counts against the budget meanwhile.
    pub(in crate::log) async fn open(&self, disk: &Disk, path: &Path) -> Option<CachedFile> {
        self.opening_count.update(|count| count + 1);
        let opened = disk.open_cached(path).await;
        self.opening_count.update(|count| count - 1);
        opened.ok()
    }

    /// Makes `file` the one that serves a segment's zero-copy reads.
    pub(in crate::log) fn adopt(
        &self,
        segment: &Rc<Segment>,
        file: CachedFile,
        now: Monotonic,
    ) -> Rc<CachedSegment> {
        let cached = Rc::new(CachedSegment::new(file, now));
        // Entries of an earlier opening of this segment must not count twice.
        self.open_segments();
        self.segments.borrow_mut().push(Rc::downgrade(segment));
        segment.cached.replace(Some(Rc::clone(&cached)));
        cached
    }
}
