//! Chooses which power-safe batches go through the journals of a disk.
//!
//! The journal acknowledges sooner than an append to a new file does, and writes each byte twice.
//! The choice therefore follows the disk's load. It changes no guarantee.
//!
//! A full queue alone does not show that the disk lacks bandwidth. So bypassing the journal is
//! tried, and kept for as long as it carries more than the journal did.

use std::cell::{Cell, RefCell};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::types::Monotonic;

/// Smaller batches always take the journal, because a segment write is padded to whole units.
pub(super) const MEDIUM_SIZE_MIN: usize = 8 << 10;
const LARGE_SIZE_MIN: usize = 64 << 10;

/// The load is light or heavy if on average fewer or more bytes than these wait for the disk.
const LIGHT_SIZE_MAX: f64 = 192e3;
const HEAVY_SIZE_MIN: f64 = 512e3;

/// A journal that takes more batches in a second is faster than a sync of each one's file.
const SLOW_BATCH_RATE_MAX: f64 = 14e3;

/// How often a shard adds its measurements, and how often their sum is judged.
const REPORT_INTERVAL: Duration = Duration::from_millis(10);
const INTERVAL: Duration = Duration::from_millis(150);

/// An interval also lasts for this many waits for the disk.
const INTERVAL_WAIT_COUNT: u32 = 6;

/// The journal must be the limit in this many consecutive intervals.
const SLOW_INTERVAL_COUNT: u32 = 3;

/// The bounds of a [`Backoff`].
const PAUSE_MIN: Duration = Duration::from_secs(4);
const PAUSE_MAX: Duration = Duration::from_secs(256);

/// The medium and large power-safe batches of some time.
#[derive(Clone, Copy, Default)]
struct Traffic {
    size: u64,
    medium_size: u64,
    batch_count: u32,
    /// The zeros with which rings grew.
    zeroed_size: u64,
    /// The waits of a sample of them.
    wait_sum: Duration,
    /// The part of those waits that the disk's own latency does not explain.
    queued_sum: Duration,
    wait_count: u32,
}

/// What [`Traffic`] amounts to. Rates are per second.
#[derive(Clone, Copy)]
struct Load {
    byte_rate: f64,
    batch_rate: f64,
    waiting_size: f64,
    /// Otherwise the latency is most of a wait, and the disk has bandwidth to spare.
    is_mostly_queued: bool,
    is_mostly_medium: bool,
    /// The journal is slower than it will be once its rings have their size.
    is_growing: bool,
}

impl Traffic {
    fn add(&mut self, other: Traffic) {
        self.size += other.size;
        self.medium_size += other.medium_size;
        self.batch_count = self.batch_count.saturating_add(other.batch_count);
        self.zeroed_size += other.zeroed_size;
        self.wait_sum += other.wait_sum;
        self.queued_sum += other.queued_sum;
        self.wait_count += other.wait_count;
    }

    /// Returns `None` if `time` is too short to judge.
    fn over(&self, time: Duration) -> Option<Load> {
        let wait = self.wait_sum.checked_div(self.wait_count)?;
        let byte_rate = self.size as f64 / time.as_secs_f64();
        (time >= INTERVAL.max(wait * INTERVAL_WAIT_COUNT)).then(|| Load {
            byte_rate,
            batch_rate: f64::from(self.batch_count) / time.as_secs_f64(),
            // Little's law.
            waiting_size: byte_rate * wait.as_secs_f64(),
            is_mostly_queued: self.queued_sum >= self.wait_sum / 2,
            is_mostly_medium: self.medium_size > self.size / 2,
            is_growing: self.zeroed_size > self.size / 4,
        })
    }
}

/// A pause that doubles while its cause recurs.
#[derive(Clone, Copy, Default)]
struct Backoff {
    length: Duration,
    ends_at: Monotonic,
}

impl Backoff {
    fn begin(&mut self, now: Monotonic) {
        let has_recurred = now.since(self.ends_at) < self.length;
        self.length = if has_recurred {
            (self.length * 2).min(PAUSE_MAX)
        } else {
            PAUSE_MIN
        };
        self.ends_at = now + self.length;
    }
}

/// The largest batches that the journal takes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
enum Route {
    Small,
    #[default]
    Medium,
    Large,
}

#[derive(Default)]
struct Choice {
    route: Route,
    /// One light interval may be only the pause before a burst.
    was_light: bool,
    /// The consecutive intervals in which the journal was the limit, and its mean rate in them.
    slow_count: u32,
    journal_rate: f64,
    /// The smoothed rate of [`Route::Small`].
    bypass_rate: Option<f64>,
    /// Until it ends, no other trial of [`Route::Small`] begins, and the running one may last.
    bypass: Backoff,
    /// Follows a load that was too heavy for [`Route::Large`].
    overload: Backoff,
}

impl Choice {
    fn step(&mut self, now: Monotonic, load: Load) {
        let is_light = load.waiting_size < LIGHT_SIZE_MAX;
        let stays_light = std::mem::replace(&mut self.was_light, is_light) && is_light;
        let is_heavy = load.waiting_size >= HEAVY_SIZE_MIN;
        let is_queued = is_heavy && load.is_mostly_queued;
        let is_slow = is_queued && load.is_mostly_medium && load.batch_rate < SLOW_BATCH_RATE_MAX;
        match self.route {
            Route::Large if is_heavy => {
                self.overload.begin(now);
                self.route = Route::Medium;
            }
            Route::Large => {}
            Route::Medium if is_slow && load.is_growing => {}
            Route::Medium if is_slow && now >= self.bypass.ends_at => {
                self.slow_count += 1;
                self.journal_rate += load.byte_rate / f64::from(SLOW_INTERVAL_COUNT);
                if self.slow_count == SLOW_INTERVAL_COUNT {
                    self.bypass.begin(now);
                    (self.route, self.bypass_rate) = (Route::Small, None);
                }
            }
            Route::Medium => {
                (self.slow_count, self.journal_rate) = (0, 0.0);
                if stays_light && now >= self.overload.ends_at {
                    self.route = Route::Large;
                }
            }
            Route::Small => {
                // In the first interval, the segments also get what the journal had taken.
                let rate = self
                    .bypass_rate
                    .map_or(self.journal_rate, |it| it.midpoint(load.byte_rate));
                self.bypass_rate = Some(rate);
                if rate < self.journal_rate || now >= self.bypass.ends_at {
                    (self.route, self.slow_count, self.journal_rate) = (Route::Medium, 0, 0.0);
                }
            }
        }
    }
}

/// The route of one disk. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct DiskRoute(Arc<Mutex<Shared>>);

#[derive(Default)]
struct Shared {
    choice: Choice,
    traffic: Traffic,
    since: Option<Monotonic>,
}

impl DiskRoute {
    fn report(&self, now: Monotonic, traffic: Traffic) -> Route {
        let shared = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        shared.traffic.add(traffic);
        if let Some(load) = shared
            .traffic
            .over(now.since(*shared.since.get_or_insert(now)))
        {
            shared.choice.step(now, load);
            (shared.traffic, shared.since) = (Traffic::default(), Some(now));
        }
        shared.choice.route
    }
}

/// One shard's view of a [`DiskRoute`].
#[derive(Default)]
pub(super) struct Router {
    pub(super) disk: RefCell<DiskRoute>,
    route: Cell<Route>,
    unreported: RefCell<Traffic>,
    reported_at: Cell<Monotonic>,
    /// The disk's own latency. It is never measured again, because a lasting queue would hide it.
    shortest_wait: Cell<Option<Duration>>,
}

impl Router {
    /// Counts a medium or large batch, and returns whether the journal should take it. A large one
    /// gains nothing if its segment's blocks are written.
    pub(super) fn wants_journal(&self, size: usize, is_overwrite: bool) -> bool {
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
            Route::Large => is_medium || !is_overwrite,
        }
    }

    /// Notes that the direct ring has grown by `size` bytes.
    pub(super) fn ring_grew(&self, size: u64) {
        self.unreported.borrow_mut().zeroed_size += size;
    }

    /// Notes that such a batch has become durable after `wait`.
    pub(super) fn waited(&self, now: Monotonic, wait: Duration) {
        let shortest = self.shortest_wait.get().map_or(wait, |it| it.min(wait));
        self.shortest_wait.set(Some(shortest));
        self.unreported.borrow_mut().add(Traffic {
            wait_sum: wait,
            queued_sum: wait - shortest,
            wait_count: 1,
            ..Traffic::default()
        });
        if now.since(self.reported_at.get()) >= REPORT_INTERVAL {
            self.reported_at.set(now);
            self.route
                .set(self.disk.borrow().report(now, self.unreported.take()));
        }
    }
}

#[cfg(test)]
mod tests;
