//! The file through which zero-copy reads use a segment.

use std::cell::{Cell, RefCell, RefMut};
use std::rc::Rc;
use std::time::Duration;

use ringlog_io::{CachedFile, FileStamp, Semaphore};
use ringlog_protocol::types::Monotonic;

use super::Segment;
use super::runs::VerifiedRuns;

/// A file that was read this recently is not closed for another one, unless it was read to its end.
/// With more readers than files, some then read directly instead of all reopening in turn.
const IN_USE_TIME: Duration = Duration::from_secs(5);

/// A segment that is open for zero-copy reads.
pub(in crate::log) struct CachedSegment {
    pub(in crate::log) file: CachedFile,
    /// One load at a time, so that readers of the same range verify it once.
    pub(in crate::log) loading: Semaphore,
    pub(in crate::log) is_prefetching: Cell<bool>,
    runs: RefCell<VerifiedRuns>,
    /// The state of the file that `runs` belongs to.
    version: Cell<Option<Version>>,
    /// `None` after a read that reached the end of a sealed segment.
    pub(in crate::log) read_at: Cell<Option<Monotonic>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Version {
    /// Changes with the broker's own writes.
    written_position: u64,
    stamp: Option<FileStamp>,
}

impl CachedSegment {
    pub(in crate::log) fn new(file: CachedFile, now: Monotonic) -> CachedSegment {
        CachedSegment {
            file,
            loading: Semaphore::new(1),
            is_prefetching: Cell::new(false),
            runs: RefCell::default(),
            version: Cell::new(None),
            read_at: Cell::new(Some(now)),
        }
    }

    /// Returns the verified runs, after discarding them if another program may have modified the
    /// file. While the broker itself writes to the file, such a change cannot be seen.
    pub(in crate::log) fn current_runs(&self, segment: &Segment) -> RefMut<'_, VerifiedRuns> {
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
    pub(in crate::log) fn runs(&self) -> RefMut<'_, VerifiedRuns> {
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

impl Segment {
    pub(in crate::log) fn close_if_unused(&self, now: Monotonic) -> bool {
        let mut cached = self.cached.borrow_mut();
        cached.take_if(|cached| cached.may_close(now)).is_some()
    }

    /// Takes the file out of a segment that no task reads, and closes it unless responses need it.
    pub(in crate::log) fn take_if_being_sent(&self) -> Option<CachedFile> {
        let cached = Rc::into_inner(self.cached.take()?).expect("a read holds its log");
        Some(cached.file).filter(CachedFile::has_slices)
    }

    /// Returns whether a response has a slice of the segment that it has not sent yet.
    pub(in crate::log) fn is_being_sent(&self) -> bool {
        let cached = self.cached.borrow();
        cached.as_ref().is_some_and(|it| it.file.has_slices())
    }

    /// Ends zero-copy reads of a segment that is out of use and that no read leases any more.
    /// Responses that have not sent their part of it yet fail.
    pub(in crate::log) async fn revoke_reads(&self) {
        if let Some(cached) = self.cached.take() {
            cached.file.revoke().await;
        }
    }
}
