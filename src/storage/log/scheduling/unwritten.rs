//! Accounts for the writes that a log directory has pending.
//!
//! Batches that neither a journal nor a segment has yet stay in memory until the disk takes them,
//! even if their requests have timed out, so all shards share a limit for each directory.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ringlog_io::Reactor;
use ringlog_protocol::types::Monotonic;

use crate::log::schedule::Totals;

/// A shard publishes its part when it has changed by this many bytes, so that appends on different
/// cores rarely write to the same memory. A choice: larger steps make the limit less exact.
const PUBLISHED_STEP: u64 = 64 << 10;

/// The unwritten bytes of one directory, as all shards have published them. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct UnwrittenBytes(Arc<AtomicU64>);

/// The commits that a journal has in flight.
#[derive(Clone, Copy)]
pub(in crate::log) struct RunningCommits {
    /// When one last ended, or the first began.
    pub(in crate::log) moved_at: Monotonic,
    pub(in crate::log) has_own_disk: bool,
}

/// One shard's figures.
pub(in crate::log) struct OwnUnwritten {
    reactor: Reactor,
    /// The scheduler has bytes that wait for the disk.
    is_due: Cell<bool>,
    published: Cell<u64>,
    all: UnwrittenBytes,
    /// When the disk last completed a write, or was given one after none.
    moved_at: Cell<Monotonic>,
    declared_stuck_at: Cell<Monotonic>,
}

impl OwnUnwritten {
    pub(in crate::log) fn new(reactor: Reactor, all: UnwrittenBytes) -> OwnUnwritten {
        OwnUnwritten {
            reactor,
            is_due: Cell::new(false),
            published: Cell::new(0),
            all,
            moved_at: Cell::new(Monotonic(0)),
            declared_stuck_at: Cell::new(Monotonic(0)),
        }
    }

    /// Returns the unwritten bytes of all shards.
    pub(in crate::log) fn total(&self) -> u64 {
        self.all.0.load(Ordering::Relaxed)
    }

    /// Returns whether writes or commits are due and the disk has completed nothing for `time`.
    /// Its last operation, at `changed_at`, need not be a write of records: a roll has many others.
    pub(in crate::log) fn is_stuck(
        &self,
        time: Duration,
        changed_at: Monotonic,
        commits: Option<RunningCommits>,
    ) -> bool {
        let is_old = |at: Monotonic| self.reactor.recent().since(at) > time;
        let committed_at = commits.map(|it| it.moved_at);
        if commits.is_some_and(|it| it.has_own_disk && is_old(it.moved_at)) {
            return true;
        }
        let written_at = self.is_due.get().then(|| self.moved_at.get());
        let moved_at = written_at.into_iter().chain(committed_at).min();
        let moved_at = moved_at.map(|it| it.max(changed_at));
        moved_at.is_some_and(|it| is_old(it) || self.declared_stuck_at.get() > it)
    }

    pub(in crate::log) fn update(&self, Totals { unwritten, due, .. }: Totals) {
        if due > 0 && !self.is_due.get() {
            self.write_completed();
        }
        self.is_due.set(due > 0);
        if unwritten.abs_diff(self.published.get()) >= PUBLISHED_STEP {
            // A decrease wraps around.
            let change = unwritten.wrapping_sub(self.published.get());
            self.published.set(unwritten);
            self.all.0.fetch_add(change, Ordering::Relaxed);
        }
    }

    pub(in crate::log) fn write_completed(&self) {
        self.moved_at.set(self.reactor.now());
    }

    pub(in crate::log) fn declare_stuck(&self) {
        self.declared_stuck_at.set(self.reactor.recent());
    }
}
