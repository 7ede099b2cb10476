//! Budgets shared by the cleaners of all shards and log directories.
//!
//! Each shard cleans one log per directory at a time, so that a hung disk stops no other. An eighth
//! of the key map budget is divided evenly among these cleaners, and they borrow from the rest. A
//! smaller map costs further passes, so a pass that others crowd out queues for memory instead.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The part of the key map budget that is divided evenly.
const OWN_DIVISOR: usize = 8;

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
    /// Counts the steps of the passes that have borrowed.
    progress: AtomicU64,
    loans: Mutex<Loans>,
}

/// The common part of the key map budget.
#[derive(Debug, Default)]
struct Loans {
    borrowed_size: usize,
    /// The queued tickets, at most one for each cleaner. Only their passes may borrow.
    queue: BTreeSet<u64>,
    next_number: u64,
}

impl Usage {
    fn loans(&self) -> MutexGuard<'_, Loans> {
        self.loans.lock().unwrap_or_else(PoisonError::into_inner)
    }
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
    pub(super) fn begin_pass(&self, total_size: usize, ticket: Option<&QueueTicket>) -> PassShare {
        self.usage.running_count.fetch_add(1, Relaxed);
        let own_size = total_size / OWN_DIVISOR / self.cleaner_count;
        PassShare {
            usage: Arc::clone(&self.usage),
            own_size,
            common_size: total_size - own_size * self.cleaner_count,
            used_size: 0,
            borrowed_size: 0,
            has_ticket: ticket.is_some(),
            is_crowded: false,
        }
    }

    /// Queues for the whole common part.
    pub(super) fn take_turn(&self) -> QueueTicket {
        let mut loans = self.usage.loans();
        let number = loans.next_number;
        loans.next_number += 1;
        loans.queue.insert(number);
        QueueTicket {
            usage: Arc::clone(&self.usage),
            number,
        }
    }
}

/// A position in the queue, held until this is dropped.
pub(super) struct QueueTicket {
    usage: Arc<Usage>,
    number: u64,
}

impl QueueTicket {
    pub(super) fn is_due(&self) -> bool {
        let loans = self.usage.loans();
        loans.borrowed_size == 0 && loans.queue.first() == Some(&self.number)
    }

    /// Returns a number that changes while a pass that has borrowed is working.
    pub(super) fn progress(&self) -> u64 {
        self.usage.progress.load(Relaxed)
    }
}

impl Drop for QueueTicket {
    fn drop(&mut self) {
        self.usage.loans().queue.remove(&self.number);
    }
}

/// One pass's share of the [`CleanerResources`].
pub(super) struct PassShare {
    usage: Arc<Usage>,
    own_size: usize,
    common_size: usize,
    used_size: usize,
    borrowed_size: usize,
    has_ticket: bool,
    /// The pass was denied memory that it would have got if it ran alone.
    pub(super) is_crowded: bool,
}

impl PassShare {
    /// Returns the bytes that this pass can get if no other is running.
    pub(super) fn size_max(&self) -> usize {
        self.own_size + self.common_size
    }

    /// Reserves `size` more bytes, if the budget has them.
    pub(super) fn reserve(&mut self, size: usize) -> bool {
        let missing = (self.used_size + size).saturating_sub(self.own_size + self.borrowed_size);
        if missing > 0 {
            let mut loans = self.usage.loans();
            let may_borrow = self.has_ticket || loans.queue.is_empty();
            if !may_borrow || loans.borrowed_size + missing > self.common_size {
                self.is_crowded = self.used_size + size <= self.size_max();
                return false;
            }
            loans.borrowed_size += missing;
        }
        self.used_size += size;
        self.borrowed_size += missing;
        true
    }

    /// Signals to queued passes that this pass is making progress.
    pub(super) fn record_progress(&self) {
        if self.borrowed_size > 0 {
            self.usage.progress.fetch_add(1, Relaxed);
        }
    }
}

impl Drop for PassShare {
    fn drop(&mut self) {
        self.usage.running_count.fetch_sub(1, Relaxed);
        self.usage.loans().borrowed_size -= self.borrowed_size;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_greedy_pass_leaves_the_others_their_own_share() {
        let resources = CleanerResources::new(2);
        let [mut greedy, mut other] = [(); 2].map(|()| resources.begin_pass(1600, None));
        assert_eq!(resources.running_count(), 2);
        assert!(greedy.reserve(1500) && !greedy.reserve(1) && !greedy.is_crowded);
        assert!(other.reserve(100) && !other.reserve(1) && other.is_crowded);
        drop(greedy);
        assert!(other.reserve(1400) && !other.reserve(1));
    }

    #[test]
    fn turns_come_in_order_and_nobody_overtakes_them() {
        let resources = CleanerResources::new(4);
        let mut running = resources.begin_pass(3200, None);
        assert!(running.reserve(200));
        let [first, second] = [(); 2].map(|()| resources.take_turn());
        assert!(!first.is_due() && !running.reserve(1) && running.is_crowded);
        drop(running);
        assert!(first.is_due() && !second.is_due());
        let mut large = resources.begin_pass(3200, Some(&first));
        assert!(large.reserve(2900));
        drop(first);
        assert!(!second.is_due());
        drop(large);
        assert!(second.is_due());
    }
}
