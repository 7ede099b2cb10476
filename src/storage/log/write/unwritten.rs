//! Accounts for the writes that a log directory has pending.
//!
//! Batches that neither a journal nor a segment has yet stay in memory until the disk takes them,
//! even if their requests have timed out, so all shards share a limit for each directory.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ringlog_base::types::Monotonic;
use ringlog_runtime::io::Reactor;

use crate::log::Log;
use crate::log::journal::placement::Stage;
use crate::log::log::Core;

/// A shard publishes its part when it has changed by this many bytes, so that appends on different
/// cores rarely write to the same memory.
const PUBLISHED_STEP: u64 = 64 << 10;

/// The unwritten bytes of one directory, as all shards have published them. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct UnwrittenBytes(Arc<AtomicU64>);

/// What one log adds to its shard's figures.
#[derive(Clone, Copy, Default)]
pub(in crate::log) struct Pending {
    /// Appended bytes that would not survive a kill.
    unwritten: u64,
    /// Bytes whose segment writes are due or in flight.
    due: u64,
}

/// One shard's figures.
pub(in crate::log) struct OwnUnwritten {
    reactor: Reactor,
    sum: Cell<Pending>,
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
            sum: Cell::default(),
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

    /// Returns whether writes are due and the disk has completed nothing for `time`. Its last
    /// operation, at `changed_at`, need not be a write of records: a roll has many others.
    pub(in crate::log) fn is_stuck(&self, time: Duration, changed_at: Monotonic) -> bool {
        let moved_at = self.moved_at.get().max(changed_at);
        self.sum.get().due > 0
            && (self.reactor.recent().since(moved_at) > time
                || self.declared_stuck_at.get() > moved_at)
    }

    /// Applies the changes of a log.
    pub(in crate::log) fn update(&self, core: &mut Core) {
        let due_end = match core.placement.stage {
            Stage::Flowing => core.placement.demanded_bytes.max(core.submitted_bytes),
            Stage::AwaitsRound | Stage::AwaitsRoom | Stage::Due => core.appended_bytes,
        };
        let pending = Pending {
            unwritten: core.appended_bytes - core.placement.written.bytes,
            due: due_end - core.written_bytes,
        };
        self.replace(std::mem::replace(&mut core.pending, pending), pending);
    }

    /// Removes a log's part, which will never be written.
    pub(in crate::log) fn dropped(&self, pending: Pending) {
        self.replace(pending, Pending::default());
    }

    pub(in crate::log) fn write_completed(&self) {
        self.moved_at.set(self.reactor.now());
    }

    pub(in crate::log) fn journal_write_began(&self, due: u64) {
        self.replace(Pending::default(), Pending { unwritten: 0, due });
    }

    pub(in crate::log) fn journal_write_ended(&self, due: u64) {
        self.dropped(Pending { unwritten: 0, due });
    }

    fn replace(&self, before: Pending, after: Pending) {
        let sum = self.sum.get();
        if sum.due == 0 && after.due > 0 {
            self.moved_at.set(self.reactor.now());
        }
        let unwritten = sum.unwritten - before.unwritten + after.unwritten;
        let due = sum.due - before.due + after.due;
        self.sum.set(Pending { unwritten, due });
        if unwritten.abs_diff(self.published.get()) >= PUBLISHED_STEP {
            // A decrease wraps around.
            let change = unwritten.wrapping_sub(self.published.replace(unwritten));
            self.all.0.fetch_add(change, Ordering::Relaxed);
        }
    }
}

impl Log {
    /// Makes [`Log::is_directory_stuck`] hold for any time, until the disk completes an operation.
    #[doc(hidden)]
    pub fn declare_directory_stuck(&self) {
        let own = self.inner.directory.unwritten();
        own.declared_stuck_at.set(own.reactor.recent());
    }
}
