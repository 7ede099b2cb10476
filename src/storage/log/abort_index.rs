//! The list of aborted transactions of one segment, and the cache of such lists.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::{Rc, Weak};

use ringlog_log_state::{AbortSummary, AbortedTransaction};
use ringlog_protocol::types::Offset;

/// Entries of sealed segments that a shard caches for each log directory: 16 MiB.
const CACHED_COUNT_MAX: usize = 1 << 19;

/// Ordered by the offset of the marker.
pub(super) type Entries = Rc<Vec<AbortedTransaction>>;

/// The aborted transactions of one segment.
pub(super) struct AbortIndex {
    pub(super) summary: AbortSummary,
    /// Present while the segment may get more entries or its file is outdated, unless both are
    /// empty.
    held: Option<Entries>,
    cached: Weak<Vec<AbortedTransaction>>,
    is_file_outdated: bool,
}

impl AbortIndex {
    /// Returns an index whose entries are loaded when they are needed.
    pub(super) fn on_disk(summary: AbortSummary) -> AbortIndex {
        AbortIndex {
            summary,
            held: None,
            cached: Weak::new(),
            is_file_outdated: false,
        }
    }

    pub(super) fn in_memory(
        base_offset: Offset,
        entries: Vec<AbortedTransaction>,
        is_file_outdated: bool,
    ) -> AbortIndex {
        AbortIndex {
            summary: AbortSummary::of(base_offset, &entries),
            held: (is_file_outdated || !entries.is_empty()).then(|| Rc::new(entries)),
            cached: Weak::new(),
            is_file_outdated,
        }
    }

    pub(super) fn count(&self) -> usize {
        self.summary.count as usize
    }

    pub(super) fn may_have_file(&self) -> bool {
        self.summary.count > 0 || self.is_file_outdated
    }

    pub(super) fn loaded(&self) -> Option<Entries> {
        self.held.clone().or_else(|| self.cached.upgrade())
    }

    pub(super) fn overlaps(&self, offsets: &Range<Offset>) -> bool {
        self.summary.first_offset < offsets.end && self.summary.last_offset >= offsets.start
    }

    pub(super) fn add(&mut self, entry: AbortedTransaction) {
        self.summary.add(&entry);
        self.is_file_outdated = true;
        Rc::make_mut(self.held.get_or_insert_default()).push(entry);
    }

    /// Returns the number of entries, if they are held in memory.
    pub(super) fn held_count(&self) -> Option<usize> {
        Some(self.held.as_ref()?.len())
    }

    pub(super) fn is_file_outdated(&self) -> bool {
        self.is_file_outdated
    }

    /// Records an attempt to write the first `count` entries to the file.
    pub(super) fn saved(&mut self, count: usize, is_written: bool) {
        self.is_file_outdated = !is_written || self.count() > count;
    }
}

/// An [`AbortIndex`] between two shards.
pub(super) struct DetachedAborts {
    summary: AbortSummary,
    held: Option<Vec<AbortedTransaction>>,
    is_file_outdated: bool,
}

impl DetachedAborts {
    pub(super) fn take(index: &mut AbortIndex) -> DetachedAborts {
        DetachedAborts {
            summary: index.summary,
            held: index.held.take().map(Rc::unwrap_or_clone),
            is_file_outdated: index.is_file_outdated,
        }
    }

    pub(super) fn attach(self) -> AbortIndex {
        AbortIndex {
            summary: self.summary,
            held: self.held.map(Rc::new),
            cached: Weak::new(),
            is_file_outdated: self.is_file_outdated,
        }
    }
}

/// The most recently loaded lists of a directory's sealed segments.
#[derive(Default)]
pub(super) struct AbortCache {
    lists: RefCell<VecDeque<Entries>>,
    count: Cell<usize>,
}

impl AbortCache {
    pub(super) fn keep(&self, index: &mut AbortIndex, entries: Entries) {
        index.cached = Rc::downgrade(&entries);
        let mut lists = self.lists.borrow_mut();
        self.count.update(|count| count + entries.capacity() + 1);
        lists.push_back(entries);
        while self.count.get() > CACHED_COUNT_MAX
            && lists.len() > 1
            && let Some(oldest) = lists.pop_front()
        {
            self.count.update(|count| count - oldest.capacity() - 1);
        }
    }

    /// Takes the entries of a sealed segment, if its file has them all.
    pub(super) fn take_if_saved(&self, index: &mut AbortIndex) {
        if !index.is_file_outdated
            && let Some(entries) = index.held.take()
        {
            self.keep(index, entries);
        }
    }
}
