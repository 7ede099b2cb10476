//! Limits a fetcher's responses to what its link delivers in about two seconds. Nothing in a
//! response is acknowledged until all of it has arrived, so a slow link needs small ones.

use std::time::Duration;

use ringlog_protocol::types::{Monotonic, RecentBytes};

/// A response may be this much larger than the recent ones together.
const SIZE_STEP: usize = 16 << 10;

#[derive(Default)]
pub(super) struct ResponseWindow {
    /// Its clock stands still while the fetcher waits for the disk. Otherwise each slow flush would
    /// close the window, and the next one would store a single batch.
    received: RecentBytes,
    disk_time: Duration,
}

impl ResponseWindow {
    pub(super) fn size_max(&mut self, now: Monotonic) -> usize {
        SIZE_STEP + self.received.get(now.before(self.disk_time))
    }

    pub(super) fn received(&mut self, began: Monotonic, now: Monotonic, size: usize) {
        let began = began.before(self.disk_time);
        self.received.add(began, now.before(self.disk_time), size);
    }

    /// Records a time that says nothing about the link.
    pub(super) fn waited_for_disk(&mut self, time: Duration) {
        self.disk_time += time;
    }
}
