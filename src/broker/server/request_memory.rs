//! One shard's memory for requests, and as much again for what it takes to decode and answer them.
//!
//! # Non-obvious
//! - Memory is taken for what a request says that it will be, before it has come. Without parts
//!   that only smaller requests may take, a few clients that promise large ones and then say
//!   nothing would keep everybody else waiting.
//! - A smaller request takes of the part for all if nobody waits there, so that its own part is
//!   there when it is needed. When both are used up it waits for whichever has room first; a large
//!   one has only the part for all, where nobody overtakes it.
//! - **Invariant:** who waits for memory to decode a request has that of its frame, and who has
//!   both waits for no more. With one budget for both, two requests could wait for each other.

use futures_lite::future;
use ringlog_runtime::io::{Permit, Semaphore};

/// Requests up to this size, bytes, are small.
pub(super) const SMALL_REQUEST_SIZE_MAX: usize = 64 << 10;

/// Requests up to this size, bytes, are not large: a batch of the usual largest size and what is
/// around it, or a poll of some thousand partitions.
const MEDIUM_REQUEST_SIZE_MAX: usize = (1 << 20) + (64 << 10);

/// The parts for small and for medium requests: one of so many.
const SMALL_SHARE: usize = 8;
const MEDIUM_SHARE: usize = 16;

/// The parts of a [`RequestMemory`], by who may take of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Part {
    #[default]
    All,
    Small,
    Medium,
}

pub(super) const PARTS: [Part; 3] = [Part::All, Part::Small, Part::Medium];

/// Memory of one part, given back when dropped.
pub(super) struct RequestPermit {
    permit: Permit,
    pub(super) part: Part,
}

impl RequestPermit {
    pub(super) fn amount(&self) -> usize {
        self.permit.amount()
    }

    /// Gives back all but `amount`.
    pub(super) fn shrink_to(&mut self, amount: usize) {
        self.permit.shrink_to(amount);
    }
}

/// The bytes of requests that may be read and not yet answered, or what those take beside that.
pub(super) struct RequestMemory {
    /// By [`Part`].
    parts: [Semaphore; PARTS.len()],
}

impl RequestMemory {
    /// `capacity` bytes in all. A request of `request_size_max` fits into the part for all, even if
    /// that leaves nothing for smaller ones alone.
    pub(super) fn new(capacity: usize, request_size_max: usize) -> RequestMemory {
        let spare = capacity.saturating_sub(request_size_max);
        let for_small = (capacity / SMALL_SHARE).min(spare);
        let for_medium = (capacity / MEDIUM_SHARE).min(spare - for_small);
        let for_all = capacity - for_small - for_medium;
        RequestMemory {
            parts: [for_all, for_small, for_medium].map(Semaphore::new),
        }
    }

    /// Takes `size` bytes if they are there and nobody is to be overtaken.
    pub(super) fn try_acquire(&self, size: usize) -> Option<RequestPermit> {
        let free = self.try_acquire_of(Part::All, size);
        free.or_else(|| self.try_acquire_of(self.own_part(size)?, size))
    }

    fn try_acquire_of(&self, part: Part, size: usize) -> Option<RequestPermit> {
        let permit = self.parts[part as usize].try_acquire(size)?;
        Some(RequestPermit { permit, part })
    }

    /// Waits for `size` bytes.
    pub(super) async fn acquire(&self, size: usize) -> RequestPermit {
        let free = self.acquire_of(Part::All, size);
        match self.own_part(size) {
            Some(own) => future::or(self.acquire_of(own, size), free).await,
            None => free.await,
        }
    }

    async fn acquire_of(&self, part: Part, size: usize) -> RequestPermit {
        let permit = self.parts[part as usize].acquire(size).await;
        RequestPermit { permit, part }
    }

    /// The part that larger requests leave alone.
    fn own_part(&self, size: usize) -> Option<Part> {
        let parts = [
            (Part::Small, SMALL_REQUEST_SIZE_MAX),
            (Part::Medium, MEDIUM_REQUEST_SIZE_MAX),
        ];
        let mut fitting = parts.into_iter().filter(|&(part, size_max)| {
            let capacity = self.parts[part as usize].capacity();
            size <= capacity.min(size_max)
        });
        fitting.next().map(|(part, _)| part)
    }

    pub(super) fn capacity(&self) -> usize {
        self.parts.iter().map(Semaphore::capacity).sum()
    }

    /// Bytes taken.
    pub(super) fn used(&self) -> usize {
        let available = self.parts.iter().map(Semaphore::available);
        self.capacity() - available.sum::<usize>()
    }

    /// Who waits does so in the part for all, at least.
    pub(super) fn waiter_count(&self) -> usize {
        self.parts[Part::All as usize].waiter_count()
    }

    /// How many bytes more must be there for somebody who waits; `None` if nobody does.
    pub(super) fn shortage(&self) -> Option<usize> {
        self.parts.iter().filter_map(Semaphore::shortage).min()
    }

    /// Whether somebody waits who could use what is held of a part.
    pub(super) fn is_wanted(&self, part: Part) -> bool {
        self.parts[part as usize].waiter_count() > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn a_large_promise_leaves_room_for_smaller_requests() {
        let memory = RequestMemory::new(64 * MIB, 32 * MIB);
        let promised = [memory.try_acquire(32 * MIB), memory.try_acquire(20 * MIB)];
        assert!(promised.iter().all(Option::is_some));
        assert!(memory.try_acquire(MEDIUM_REQUEST_SIZE_MAX + 1).is_none());
        let as_many_as_fit = |size| -> Vec<_> {
            let permits = std::iter::from_fn(|| memory.try_acquire(size));
            permits.take(1000).collect()
        };
        let medium = as_many_as_fit(MIB);
        assert_eq!(medium.len(), 4);
        let small = as_many_as_fit(SMALL_REQUEST_SIZE_MAX);
        assert_eq!(small.len(), 8 * MIB / SMALL_REQUEST_SIZE_MAX);
        assert_eq!((memory.used(), memory.capacity()), (64 * MIB, 64 * MIB));
        drop((promised, medium, small));
        assert_eq!(memory.used(), 0);
    }

    #[test]
    fn the_largest_request_fits_whatever_is_left_for_small_ones() {
        for (capacity, request_size_max) in [(32 * MIB, 32 * MIB), (33 * MIB, 32 * MIB), (100, 7)] {
            let memory = RequestMemory::new(capacity, request_size_max);
            assert_eq!(memory.capacity(), capacity);
            let largest = memory.try_acquire(request_size_max);
            assert_eq!(
                largest.map(|permit| permit.amount()),
                Some(request_size_max)
            );
        }
    }
}
