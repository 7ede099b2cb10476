//! Limits the segment files that one shard keeps open for the readers of a log directory.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::{Rc, Weak};

use ringlog_protocol::types::{Lease, LeasePool};

use crate::log::segment::Segment;

/// The file descriptors of one read path.
pub(in crate::log) struct FileBudget {
    count_max: usize,
    lease: RefCell<Lease>,
    on_shortage: RefCell<Rc<dyn Fn()>>,
}

impl FileBudget {
    pub(in crate::log) fn new(count_max: usize) -> FileBudget {
        FileBudget {
            count_max,
            lease: RefCell::new(Lease::fixed(count_max)),
            on_shortage: RefCell::new(Rc::new(|| {})),
        }
    }

    /// Returns how many of `count` files may be open.
    pub(in crate::log) fn resize(&self, count: usize) -> usize {
        let wanted = count.min(self.count_max);
        let granted = self.lease.borrow_mut().resize(wanted);
        if granted < wanted {
            (self.on_shortage.borrow())();
        }
        granted
    }

    /// Leases the files beyond `floor` from `pool`.
    pub(in crate::log) fn share(&self, pool: &LeasePool, floor: usize, on_shortage: &Rc<dyn Fn()>) {
        self.lease.replace(pool.lease(floor, 1));
        self.on_shortage.replace(Rc::clone(on_shortage));
    }

    pub(in crate::log) fn floor(&self) -> usize {
        self.lease.borrow().floor()
    }
}

/// The sealed segments that are open for direct reads.
pub(in crate::log) struct DirectFiles {
    pub(in crate::log) budget: FileBudget,
    /// Oldest first.
    segments: RefCell<VecDeque<Weak<Segment>>>,
}

impl DirectFiles {
    pub(in crate::log) fn new(count_max: usize) -> DirectFiles {
        DirectFiles {
            budget: FileBudget::new(count_max),
            segments: RefCell::default(),
        }
    }

    /// Keeps a segment's file open, in place of the oldest one if the budget is exhausted.
    pub(in crate::log) fn keep(&self, segment: &Rc<Segment>) {
        self.segments.borrow_mut().push_back(Rc::downgrade(segment));
        self.close_beyond(usize::MAX);
    }

    /// Closes the leased files.
    pub(in crate::log) fn release(&self) {
        self.close_beyond(self.budget.floor());
    }

    fn close_beyond(&self, count_max: usize) {
        let mut segments = self.segments.borrow_mut();
        // A truncation can make a segment active again, and its file must then stay open.
        segments.retain(|it| it.upgrade().is_some_and(|it| it.is_sealed()));
        let surplus = segments.len() - self.budget.resize(segments.len().min(count_max));
        for segment in segments.drain(..surplus).filter_map(|it| it.upgrade()) {
            segment.file.replace(None);
        }
    }
}
