//! Limits a connection's waiting Produce requests to what the broker can complete in time.
//!
//! A request's timeout and its followers' lag start when it is appended, so a request that cannot
//! complete soon must stay in the socket. The window is the number of bytes that the connection has
//! had acknowledged recently.

use std::collections::VecDeque;
use std::time::Duration;

use ringlog_protocol::types::{Monotonic, RecentBytes};

/// The window of a new or idle connection. One request is always admitted.
const INITIAL_SIZE: usize = 64 << 10;

/// The horizon, which is the longest intended wait, is this part of a request's timeout.
const HORIZONS_PER_TIMEOUT: u32 = 8;
const HORIZON_MIN: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(in crate::server) struct ProduceWindow {
    /// When each waiting request was admitted, and its size, oldest first.
    waiting: VecDeque<(Monotonic, usize)>,
    waiting_size: usize,
    acknowledged: RecentBytes,
    /// The initial windows of many connections can be too much, so a late one forgoes its own.
    congested_until: Monotonic,
}

impl ProduceWindow {
    /// Returns whether the connection may read another request. Only a completion frees capacity.
    pub(in crate::server) fn has_room(&mut self, now: Monotonic) -> bool {
        let Some(&(oldest, _)) = self.waiting.front() else {
            return true;
        };
        let initial_size = if now < self.congested_until {
            0
        } else {
            INITIAL_SIZE
        };
        let window_size = initial_size + self.acknowledged.get(now);
        self.waiting_size < window_size && now.since(oldest) <= self.acknowledged.horizon
    }

    pub(in crate::server) fn admit(&mut self, now: Monotonic, size: usize, timeout: Duration) {
        self.acknowledged.horizon = (timeout / HORIZONS_PER_TIMEOUT).max(HORIZON_MIN);
        self.waiting.push_back((now, size));
        self.waiting_size += size;
    }

    /// Ends the oldest request. A rejection says nothing about the broker's pace.
    pub(in crate::server) fn complete(&mut self, now: Monotonic, is_acknowledged: bool) {
        let (admitted_at, size) = self.waiting.pop_front().expect("the request was admitted");
        self.waiting_size -= size;
        let horizon = self.acknowledged.horizon;
        if now.since(admitted_at) > horizon {
            self.congested_until = now + horizon * HORIZONS_PER_TIMEOUT;
        }
        if is_acknowledged {
            self.acknowledged.add(admitted_at, now, size);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: usize = 1 << 20;

    /// Admits requests until the window is full, completes them, and returns their number.
    fn round_trip(window: &mut ProduceWindow, at_ms: u64, is_acknowledged: bool) -> usize {
        let now = Monotonic::default() + Duration::from_millis(at_ms);
        while window.has_room(now) {
            window.admit(now, SIZE, Duration::from_secs(30));
        }
        let count = window.waiting.len();
        (0..count).for_each(|_| window.complete(now, is_acknowledged));
        count
    }

    #[test]
    fn the_window_doubles_with_each_round_trip_and_forgets_old_ones() {
        let window = &mut ProduceWindow::default();
        let counts = [0, 1, 2, 3, 2_000, 4_000, 9_000].map(|ms| round_trip(window, ms, true));
        assert_eq!(counts, [1, 2, 4, 8, 16, 17, 1]);
    }

    #[test]
    fn rejections_do_not_open_the_window() {
        let window = &mut ProduceWindow::default();
        assert_eq!([0, 1, 2].map(|ms| round_trip(window, ms, false)), [1; 3]);
    }

    #[test]
    fn a_request_that_has_waited_for_the_horizon_closes_the_window() {
        let (mut window, start) = (ProduceWindow::default(), Monotonic::default());
        window.admit(start, 1, Duration::from_secs(8));
        assert!(window.has_room(start + Duration::from_millis(1_000)));
        assert!(!window.has_room(start + Duration::from_millis(1_001)));
    }
}
