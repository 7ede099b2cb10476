//! What a log directory owes: appended bytes that its disk has not taken yet.
//!
//! They stay in memory until then, whoever still waits for them, so there is a limit to what all
//! shards together may leave to one directory.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::io::Reactor;
use crate::types::Monotonic;

/// A shard tells the others of its part when that has changed by so many bytes: every append of
/// every core would else write to the same place in memory.
const TOLD_STEP: u64 = 64 << 10;

/// The unwritten bytes of one directory, as all shards have told of them. Clones are the same.
#[derive(Clone, Debug, Default)]
pub struct UnwrittenBytes(Arc<AtomicU64>);

/// One shard's part of them.
pub(in crate::log) struct OwnUnwritten {
    reactor: Reactor,
    bytes: Cell<u64>,
    told: Cell<u64>,
    all: UnwrittenBytes,
    /// When the disk last took some of them, or was given the first.
    moved_at: Cell<Monotonic>,
}

impl OwnUnwritten {
    pub(in crate::log) fn new(reactor: Reactor, all: UnwrittenBytes) -> OwnUnwritten {
        OwnUnwritten {
            reactor,
            bytes: Cell::new(0),
            told: Cell::new(0),
            all,
            moved_at: Cell::new(Monotonic(0)),
        }
    }

    /// Of all shards.
    pub(in crate::log) fn total(&self) -> u64 {
        self.all.0.load(Ordering::Relaxed)
    }

    /// Whether the disk has taken nothing of this shard for so long, and owes it something. What
    /// last ended there, at `changed_at`, may be no write of records: between two segments a slow
    /// disk has much else to do.
    pub(in crate::log) fn is_stuck(&self, time: Duration, changed_at: Monotonic) -> bool {
        let moved_at = self.moved_at.get().max(changed_at);
        self.bytes.get() > 0 && self.reactor.now().since(moved_at) > time
    }

    pub(in crate::log) fn appended(&self, size: u64) {
        if self.bytes.get() == 0 {
            self.moved_at.set(self.reactor.now());
        }
        self.set(self.bytes.get() + size);
    }

    pub(in crate::log) fn written(&self, size: u64) {
        self.moved_at.set(self.reactor.now());
        self.dropped(size);
    }

    /// So many bytes will never be written.
    pub(in crate::log) fn dropped(&self, size: u64) {
        self.set(self.bytes.get() - size);
    }

    fn set(&self, bytes: u64) {
        self.bytes.set(bytes);
        let told = self.told.get();
        if bytes.abs_diff(told) < TOLD_STEP {
            return;
        }
        // Less is more that wraps around.
        let change = bytes.wrapping_sub(told);
        self.all.0.fetch_add(change, Ordering::Relaxed);
        self.told.set(bytes);
    }
}
