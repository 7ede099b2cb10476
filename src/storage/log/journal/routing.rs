//! Measures the load that decides which power-safe batches go through the journals of a disk.
//!
//! The journal acknowledges sooner than an append to a new file does, and writes each byte twice.
//! The choice therefore follows the disk's load. It changes no guarantee.

use std::cell::{Cell, RefCell};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ringlog_base::types::Monotonic;

pub use crate::log::write::policy::route::Route;
use crate::log::write::policy::route::{Choice, Load};

/// Smaller batches always take the journal, because a segment write is padded to whole units.
pub(super) const MEDIUM_SIZE_MIN: usize = 8 << 10;
pub(super) const LARGE_SIZE_MIN: usize = 64 << 10;

/// A log with more bytes waiting for a flush bypasses the journal, because they make a large write
/// anyway.
pub(super) const BACKLOG_SIZE_MAX: u64 = 256 << 10;

/// How often a shard adds its measurements, and how often their sum is judged.
const REPORT_INTERVAL: Duration = Duration::from_millis(10);
const INTERVAL: Duration = Duration::from_millis(150);

/// An interval also lasts for this many waits for the disk.
const INTERVAL_WAIT_COUNT: u32 = 6;

/// The medium and large power-safe batches of some time.
#[derive(Clone, Copy, Default)]
struct Traffic {
    size: u64,
    medium_size: u64,
    batch_count: u32,
    /// The zeros with which rings grew.
    zeroed_size: u64,
    rings_size: u64,
    /// The waits of a sample of them.
    wait_sum: Duration,
    wait_count: u32,
}

impl Traffic {
    fn add(&mut self, other: Traffic) {
        self.size += other.size;
        self.medium_size += other.medium_size;
        self.batch_count = self.batch_count.saturating_add(other.batch_count);
        self.zeroed_size += other.zeroed_size;
        self.rings_size += other.rings_size;
        self.wait_sum += other.wait_sum;
        self.wait_count += other.wait_count;
    }

    /// Returns `None` if `time` is too short to judge.
    fn over(&self, time: Duration, round_trip: Duration) -> Option<Load> {
        let wait = self.wait_sum.checked_div(self.wait_count)?;
        let byte_rate = self.size as f64 / time.as_secs_f64();
        (time >= INTERVAL.max(wait * INTERVAL_WAIT_COUNT)).then(|| Load {
            byte_rate,
            batch_rate: f64::from(self.batch_count) / time.as_secs_f64(),
            wait: wait.as_secs_f64(),
            rings_size: self.rings_size as f64,
            round_trip_count: wait.div_duration_f64(round_trip),
            is_mostly_medium: self.medium_size > self.size / 2,
            is_growing: self.zeroed_size > self.size / 4,
        })
    }
}

/// The route of one disk. Clones share it.
#[derive(Clone, Default)]
pub struct DiskRoute(Arc<Mutex<Shared>>);

#[derive(Default)]
struct Shared {
    choice: Choice,
    traffic: Traffic,
    since: Option<Monotonic>,
    /// The shortest that any shard has measured.
    round_trip: Option<Duration>,
}

impl Shared {
    fn add(&mut self, now: Monotonic, traffic: Traffic, round_trip: Option<Duration>) {
        self.traffic.add(traffic);
        self.round_trip = round_trip.into_iter().chain(self.round_trip).min();
        let time = now.since(*self.since.get_or_insert(now));
        if let Some(load) = self.traffic.over(time, self.round_trip.unwrap_or_default()) {
            let before = self.choice.route();
            self.choice.step(now, load);
            let (route, bytes_per_second) = (self.choice.route(), load.byte_rate as u64);
            if route != before {
                logging::debug!(?route, bytes_per_second, "the journal changes its route");
            }
            (self.traffic, self.since) = (Traffic::default(), Some(now));
        }
    }
}

/// One shard's view of a [`DiskRoute`].
#[derive(Default)]
pub(super) struct Router {
    pub(super) disk: RefCell<DiskRoute>,
    pub(super) route: Cell<Route>,
    unreported: RefCell<Traffic>,
    reported_at: Cell<Monotonic>,
    /// The size of the direct ring, or 0 without a journal.
    pub(super) ring_size: Cell<u64>,
    /// The start of the last interval that has counted that ring.
    counted_since: Cell<Option<Monotonic>>,
}

impl Router {
    /// Returns a router that keeps `route`, because its next report is never due.
    pub(super) fn pinned(route: Route) -> Router {
        Router {
            route: Cell::new(route),
            reported_at: Cell::new(Monotonic::MAX),
            ..Router::default()
        }
    }

    /// Counts a medium or large batch, and returns whether the journal should take it.
    pub(super) fn wants_journal(&self, size: usize) -> bool {
        let is_medium = size < LARGE_SIZE_MIN;
        self.unreported.borrow_mut().add(Traffic {
            size: size as u64,
            medium_size: if is_medium { size as u64 } else { 0 },
            batch_count: 1,
            ..Traffic::default()
        });
        match self.route.get() {
            Route::Small => false,
            Route::Medium => is_medium,
            Route::Large | Route::All => true,
        }
    }

    /// Returns whether a log may use the journal while `size` of its bytes wait for a flush.
    pub(super) fn allows_backlog(&self, size: u64) -> bool {
        size <= BACKLOG_SIZE_MAX || self.route.get() == Route::All
    }

    /// Notes that the direct ring has grown by `size` bytes.
    pub(super) fn ring_grew(&self, size: u64) {
        self.unreported.borrow_mut().zeroed_size += size;
    }

    /// Notes that such a batch has become durable after `wait`.
    pub(super) fn waited(&self, now: Monotonic, wait: Duration, round_trip: Option<Duration>) {
        self.unreported.borrow_mut().add(Traffic {
            wait_sum: wait,
            wait_count: 1,
            ..Traffic::default()
        });
        if now.since(self.reported_at.get()) >= REPORT_INTERVAL {
            self.report(now, round_trip);
        }
    }

    fn report(&self, now: Monotonic, round_trip: Option<Duration>) {
        let (disk, mut traffic) = (self.disk.borrow(), self.unreported.take());
        let mut shared = disk.0.lock().unwrap_or_else(PoisonError::into_inner);
        if self.counted_since.replace(shared.since) != shared.since {
            traffic.rings_size = self.ring_size.get();
        }
        shared.add(now, traffic, round_trip);
        self.route.set(shared.choice.route());
        self.reported_at.set(now);
    }
}

#[cfg(test)]
mod tests;
