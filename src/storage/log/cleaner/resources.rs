//! What the cleanings of all shards and log directories share.
//!
//! Each shard cleans one log per directory at a time, so that a hung disk stops no other. Half of
//! the key map budget is divided evenly among these cleaners, and the other half goes to whichever
//! needs it first.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// A rule of compaction that a simulation breaks, to show that its checks notice. No configuration
/// key or command sets one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BrokenCleaning {
    /// The first record of each key is kept instead of the last.
    KeepsFirstValues,
    /// A cleaned segment replaces its originals without having been synced.
    SwapsUnsynced,
}

/// The shared budgets of a broker's cleaners. Clones share them.
#[derive(Clone, Debug)]
pub struct CleanerResources {
    usage: Arc<Usage>,
    cleaner_count: usize,
    pub broken: Option<BrokenCleaning>,
}

#[derive(Debug, Default)]
struct Usage {
    running_count: AtomicUsize,
    /// Bytes taken from the common half of the key map budget.
    borrowed_size: AtomicUsize,
}

impl CleanerResources {
    /// Creates the budgets for at most `cleaner_count` concurrent passes.
    pub fn new(cleaner_count: usize) -> CleanerResources {
        CleanerResources {
            usage: Arc::default(),
            cleaner_count: cleaner_count.max(1),
            broken: None,
        }
    }

    /// Returns the number of passes that share the I/O rate now, at least 1.
    pub(super) fn running_count(&self) -> usize {
        self.usage.running_count.load(Relaxed).max(1)
    }

    /// Registers a pass until the result is dropped. `total_size` is the broker's key map budget.
    pub(super) fn begin_pass(&self, total_size: usize) -> PassShare {
        self.usage.running_count.fetch_add(1, Relaxed);
        PassShare {
            usage: Arc::clone(&self.usage),
            own_size: total_size / 2 / self.cleaner_count,
            common_size: total_size / 2,
            used_size: 0,
            borrowed_size: 0,
        }
    }
}

/// One pass's share of the [`CleanerResources`].
pub(super) struct PassShare {
    usage: Arc<Usage>,
    own_size: usize,
    common_size: usize,
    used_size: usize,
    borrowed_size: usize,
}

impl PassShare {
    /// Returns the bytes that this pass can get if no other is running.
    pub(super) fn size_max(&self) -> usize {
        self.own_size + self.common_size
    }

    /// Reserves `size` more bytes, if the budget has them.
    pub(super) fn reserve(&mut self, size: usize) -> bool {
        let missing = (self.used_size + size).saturating_sub(self.own_size + self.borrowed_size);
        let borrow = |sum: usize| Some(sum + missing).filter(|&sum| sum <= self.common_size);
        let shared = &self.usage.borrowed_size;
        if missing > 0 && shared.fetch_update(Relaxed, Relaxed, borrow).is_err() {
            return false;
        }
        self.used_size += size;
        self.borrowed_size += missing;
        true
    }
}

impl Drop for PassShare {
    fn drop(&mut self) {
        self.usage.running_count.fetch_sub(1, Relaxed);
        self.usage
            .borrowed_size
            .fetch_sub(self.borrowed_size, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_greedy_pass_leaves_the_others_their_own_share() {
        let resources = CleanerResources::new(2);
        let (mut greedy, mut other) = (resources.begin_pass(1000), resources.begin_pass(1000));
        assert_eq!(resources.running_count(), 2);
        assert!(greedy.reserve(750) && !greedy.reserve(1));
        assert!(other.reserve(250) && !other.reserve(1));
        drop(greedy);
        assert!(other.reserve(500) && !other.reserve(1));
    }
}
