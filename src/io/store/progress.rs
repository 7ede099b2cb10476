//! When a request last made progress, and whether its caller still waits.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::lanes::locked;

/// When any request of a lane last made progress.
pub(super) type LaneProgress = Arc<Mutex<Option<Instant>>>;

/// Shared by a request's caller and its thread. While the request is queued, the progress of its
/// lane counts as its own.
pub(super) struct Progress {
    submitted_at: Instant,
    /// `None` while the request is queued.
    advanced_at: Mutex<Option<Instant>>,
    lane: LaneProgress,
    is_awaited: AtomicBool,
}

impl Progress {
    pub(super) fn new(lane: LaneProgress) -> Progress {
        Progress {
            submitted_at: Instant::now(),
            advanced_at: Mutex::default(),
            lane,
            is_awaited: AtomicBool::new(true),
        }
    }

    /// Records that the request has left the queue.
    pub(super) fn start(&self) {
        let latest = self.latest();
        *locked(&self.advanced_at) = Some(latest);
    }

    /// Records that bytes were transferred, or that an operation succeeded.
    pub(super) fn advance(&self) {
        let now = Some(Instant::now());
        *locked(&self.advanced_at) = now;
        *locked(&self.lane) = now;
    }

    pub(super) fn idle_time(&self) -> Duration {
        self.latest().elapsed()
    }

    fn latest(&self) -> Instant {
        let own = *locked(&self.advanced_at);
        let latest = own.or_else(|| *locked(&self.lane));
        latest.map_or(self.submitted_at, |at| at.max(self.submitted_at))
    }

    pub(super) fn abandon(&self) {
        self.is_awaited.store(false, Ordering::Relaxed);
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.is_awaited.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_queued_requests_inherit_the_progress_of_their_lane() {
        let lane = LaneProgress::default();
        let [hung, moving, queued] = [(); 3].map(|()| Progress::new(Arc::clone(&lane)));
        hung.start();
        moving.start();
        moving.advance();
        assert_eq!(hung.latest(), hung.submitted_at);
        assert_eq!(queued.latest(), moving.latest());
        queued.start();
        assert_eq!(queued.latest(), moving.latest());
    }
}
