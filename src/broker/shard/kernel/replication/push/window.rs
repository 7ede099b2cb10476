//! Leases the windows of a follower's streams from one pool.
//!
//! A stream always has its minimum window, so no stream waits for a lease. The leader requests more
//! as it needs it, and renews the lease in each heartbeat interval. A renewal can shrink the
//! window.
//!
//! **Invariant:** bytes return to the pool only when the leader has confirmed that it no longer
//! uses them, or the stream has ended.

use std::sync::{Arc, Mutex, MutexGuard};

use ringlog_protocol::replication_stream::WindowRequest;

/// The minimum windows share the budget divided by this, and the pool has the rest.
pub(super) const FLOOR_DIVISOR: u32 = 4;

/// A leader wants this many times its unstored bytes, because a lane may use only half of a window.
const HEADROOM_FACTOR: usize = 4;

/// Shared by the shards of a node.
#[derive(Clone, Default)]
pub(in crate::shard) struct WindowPool(Arc<Mutex<Leased>>);

#[derive(Default)]
struct Leased {
    size: usize,
    /// The streams that want more than their minimum window.
    borrower_count: usize,
}

/// The bounds of one stream's window, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct WindowLimits {
    pub(super) floor: u32,
    pub(super) size_max: u32,
    pub(super) pool_size: usize,
}

/// The follower's account of one window.
pub(super) struct Lease {
    pool: WindowPool,
    limits: WindowLimits,
    /// Bytes above the minimum window.
    size: usize,
    is_borrower: bool,
}

impl WindowPool {
    fn lock(&self) -> MutexGuard<'_, Leased> {
        self.0.lock().expect("no panic under this lock")
    }

    pub(in crate::shard) fn leased_size(&self) -> usize {
        self.lock().size
    }

    /// Records the window of a new stream. A fixed window is charged even if the pool is empty.
    pub(super) fn lease(&self, limits: WindowLimits, window_size: u32) -> Lease {
        let size = (window_size - limits.floor) as usize;
        let mut leased = self.lock();
        leased.size += size;
        leased.borrower_count += usize::from(size > 0);
        Lease {
            pool: self.clone(),
            limits,
            size,
            is_borrower: size > 0,
        }
    }
}

impl Lease {
    /// Returns the new window. Each borrower gets at most an equal share of the pool.
    pub(super) fn renew(&mut self, request: WindowRequest) -> u32 {
        let limits = self.limits;
        let above_floor = |size: u32| size.saturating_sub(limits.floor) as usize;
        let wanted = above_floor(request.wanted_size.min(limits.size_max));
        let held = above_floor(request.held_size).min(self.size);
        let mut leased = self.pool.lock();
        leased.size -= self.size;
        leased.borrower_count -= usize::from(self.is_borrower);
        let granted = wanted
            .min(limits.pool_size / (leased.borrower_count + 1))
            .min(limits.pool_size.saturating_sub(leased.size));
        (self.size, self.is_borrower) = (granted.max(held), wanted > 0);
        leased.size += self.size;
        leased.borrower_count += usize::from(self.is_borrower);
        limits.floor + granted as u32
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.renew(WindowRequest::default());
    }
}

/// The leader's account of an adaptive window. One request is in flight at a time.
pub(super) struct Demand {
    floor: u32,
    window_size: u32,
    /// The most unstored bytes since the last renewal.
    peak_size: usize,
    last: WindowRequest,
    is_waiting: bool,
}

impl Demand {
    pub(super) fn new(floor: u32) -> Demand {
        Demand {
            floor,
            window_size: floor,
            peak_size: 0,
            last: WindowRequest {
                wanted_size: floor,
                held_size: floor,
            },
            is_waiting: false,
        }
    }

    /// Returns whether the follower has nothing leased to this stream.
    pub(super) fn is_idle(&self) -> bool {
        !self.is_waiting && self.last.wanted_size.max(self.last.held_size) <= self.floor
    }

    /// Returns a request if the stream needs more than it has last requested.
    pub(super) fn grow(&mut self, unstored_size: usize) -> Option<WindowRequest> {
        self.peak_size = self.peak_size.max(unstored_size);
        let needs_more = !self.is_waiting && self.wanted_size() > self.last.wanted_size;
        needs_more.then(|| self.request(unstored_size))
    }

    /// Returns the request of a heartbeat interval, if there is a lease.
    pub(super) fn renew(&mut self, unstored_size: usize) -> Option<WindowRequest> {
        let request = (!self.is_waiting && !self.is_idle()).then(|| self.request(unstored_size));
        self.peak_size = unstored_size;
        request
    }

    /// Takes the follower's response, and returns whether it is valid.
    pub(super) fn granted(&mut self, window_size: u32) -> bool {
        self.window_size = window_size;
        std::mem::take(&mut self.is_waiting) && window_size >= self.floor
    }

    fn wanted_size(&self) -> u32 {
        saturated((self.peak_size * HEADROOM_FACTOR).next_power_of_two()).max(self.floor)
    }

    fn request(&mut self, unstored_size: usize) -> WindowRequest {
        self.is_waiting = true;
        self.last = WindowRequest {
            wanted_size: self.wanted_size(),
            held_size: self.window_size.max(saturated(unstored_size)),
        };
        self.last
    }
}

fn saturated(size: usize) -> u32 {
    u32::try_from(size).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: WindowLimits = WindowLimits {
        floor: 100,
        size_max: 1_000,
        pool_size: 1_200,
    };

    /// Runs one heartbeat interval in which the leader fills its window, up to `load` bytes.
    fn run((lease, demand): &mut (Lease, Demand), load: u32) -> u32 {
        for step in [Demand::grow, Demand::grow, Demand::renew] {
            let unstored_size = load.min(demand.window_size) as usize;
            if let Some(request) = step(demand, unstored_size) {
                assert!(demand.granted(lease.renew(request)));
            }
        }
        assert!(lease.size >= (demand.window_size - LIMITS.floor) as usize);
        assert!(lease.pool.leased_size() <= LIMITS.pool_size);
        demand.window_size
    }

    #[test]
    fn busy_streams_share_the_pool_and_idle_ones_return_their_leases() {
        let pool = WindowPool::default();
        let mut streams = [(); 3].map(|()| (pool.lease(LIMITS, 100), Demand::new(100)));
        for (loads, expected) in [
            ([9_000, 10, 0], [1_000, 100, 100]),
            ([9_000; 3], [500; 3]),
            ([0, 9_000, 9_000], [100, 700, 700]),
            ([0; 3], [100; 3]),
        ] {
            let rounds = [(); 4].map(|()| [0, 1, 2].map(|it| run(&mut streams[it], loads[it])));
            assert_eq!(rounds[3], expected);
        }
        assert!(streams.iter().all(|it| it.1.is_idle()));
        assert_eq!(pool.leased_size(), 0);
    }

    #[test]
    fn a_fixed_window_is_charged_until_its_stream_ends() {
        let pool = WindowPool::default();
        let fixed = pool.lease(LIMITS, 1_000);
        let stream = &mut (pool.lease(LIMITS, 100), Demand::new(100));
        assert_eq!(run(stream, 9_000), 400);
        drop(fixed);
        assert_eq!(run(stream, 9_000), 1_000);
    }
}
