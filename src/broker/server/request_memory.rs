//! One shard's memory budget for request frames, and an equal one for decoding and responding.
//!
//! # Non-obvious
//! - Memory is reserved for a request's declared size before the request arrives. Parts of the
//!   budget are therefore restricted to smaller requests. Otherwise a few clients that declare
//!   large requests and then send nothing would block all others.
//! - A smaller request uses the common part if no request waits there, which keeps its own part
//!   free for when it is needed. If both are exhausted, it waits for whichever has space first. A
//!   large request can use only the common part, where it is never overtaken.
//! - **Invariant:** a request that waits for decoding memory already has its frame's memory, and
//!   one that has both waits for no more. With a single budget, two requests could deadlock.

pub(super) mod followers;

use futures_lite::future;
use ringlog_io::{Permit, Semaphore};

/// The largest small request, in bytes.
pub(super) const SMALL_REQUEST_SIZE_MAX: usize = 64 << 10;

/// The largest medium request, in bytes. It fits a batch of the usual maximum size with its
/// overhead, or a fetch of a few thousand partitions.
const MEDIUM_REQUEST_SIZE_MAX: usize = (1 << 20) + (64 << 10);

/// The capacity is divided by these to size the parts for small and for medium requests.
const SMALL_SHARE: usize = 8;
const MEDIUM_SHARE: usize = 16;

/// The parts of a [`RequestMemory`], named after the requests that may use them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Part {
    #[default]
    All,
    Small,
    Medium,
}

pub(super) const PARTS: [Part; 3] = [Part::All, Part::Small, Part::Medium];

/// Memory of one part, released when dropped.
pub(super) struct RequestPermit {
    permit: Permit,
    pub(super) part: Part,
}

impl RequestPermit {
    pub(super) fn amount(&self) -> usize {
        self.permit.amount()
    }

    /// Releases all but `amount` bytes.
    pub(super) fn shrink_to(&mut self, amount: usize) {
        self.permit.shrink_to(amount);
    }
}

/// A budget for the frames of pending requests, or for the further memory that they need.
pub(super) struct RequestMemory {
    /// Indexed by [`Part`].
    parts: [Semaphore; PARTS.len()],
}

impl RequestMemory {
    /// Creates a budget of `capacity` bytes. A request of `request_size_max` fits into the common
    /// part, even if that leaves nothing to reserve for smaller ones.
    pub(super) fn new(capacity: usize, request_size_max: usize) -> RequestMemory {
        let spare = capacity.saturating_sub(request_size_max);
        let for_small = (capacity / SMALL_SHARE).min(spare);
        let for_medium = (capacity / MEDIUM_SHARE).min(spare - for_small);
        let for_all = capacity - for_small - for_medium;
        RequestMemory {
            parts: [for_all, for_small, for_medium].map(Semaphore::new),
        }
    }

    /// Takes `size` bytes if they are available without overtaking a waiting request.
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

    /// Returns the part that is reserved for requests of this size, if any.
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

    /// Returns the bytes in use.
    pub(super) fn used(&self) -> usize {
        let available = self.parts.iter().map(Semaphore::available);
        self.capacity() - available.sum::<usize>()
    }

    /// Counts the waiters of the common part, which include every waiting request.
    pub(super) fn waiter_count(&self) -> usize {
        self.parts[Part::All as usize].waiter_count()
    }

    /// Returns the fewest additional bytes that would let a waiter proceed, or `None` without
    /// waiters.
    pub(super) fn shortage(&self) -> Option<usize> {
        self.parts.iter().filter_map(Semaphore::shortage).min()
    }

    /// Returns whether a waiting request could use memory of this part.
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
