//! The task that enters the ring for all others, and sleeps there when none of them can run.
//!
//! It is always runnable, and the executor's queue is FIFO. So if no task was scheduled between two
//! of its iterations, the queue is empty. One system call then submits, sleeps and collects
//! completions.

use std::cell::{Cell, OnceCell, RefCell};
use std::io::Result;
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use io_uring::opcode;
use io_uring::types::Timespec;
use ringlog_protocol::metrics::{ABSENCE_MIN, Event, EventKind, ShardMetrics};
use ringlog_protocol::types::Monotonic;

use super::idle::{self, SleepRate};
use super::poller::Poller;
use super::polling::Polling;
use super::ring::{Awaited, Operation, Ring};
use super::timers::Timers;
use super::wakes::Wakes;

/// While tasks keep each other runnable, the ring and the timers are served at this interval.
const BUSY_INTERVAL: Duration = Duration::from_micros(200);

/// A timeout in the ring is never cancelled, so this bounds how long an obsolete one stays.
const TIMEOUT_MAX: Duration = Duration::from_secs(30);

pub(super) struct Driver {
    pub(super) ring: Ring,
    pub(super) wakes: Arc<Wakes>,
    pub(super) timers: Timers,
    /// One for all shards that were started together, so that their times compare.
    epoch: Instant,
    /// The last reading of the clock. Each iteration of the driver takes one.
    pub(super) recent: Cell<Monotonic>,
    /// The time of all polls that found no work.
    pub(super) spin_time: Cell<Duration>,
    /// The CPU time of the tasks that serve no client.
    pub(super) background_time: Cell<Duration>,
    /// Whether [`Polling`] decides which waits poll. Otherwise all do.
    pub(super) adapts_polling: Cell<bool>,
    /// Where absences are recorded.
    pub(super) metrics: OnceCell<ShardMetrics>,
    /// The start and the end of the last sleep.
    pub(super) last_sleep: Cell<[Monotonic; 2]>,
    pub(super) sleep_time: Cell<Duration>,
    postponed: RefCell<Vec<Waker>>,
}

/// The events that end a sleep, besides the operations of tasks.
#[derive(Default)]
struct Alarms {
    /// Each is earlier than those before it. One stays across many sleeps, because setting a
    /// hardware timer for each would cost more than the rest of the sleep.
    timeouts: Vec<(Monotonic, Operation<Box<Timespec>>)>,
    other_threads: Option<Operation<()>>,
    sleep_rate: SleepRate,
}

impl Driver {
    pub(super) fn new(ring: Ring, epoch: Instant) -> Result<Driver> {
        Ok(Driver::of(ring, Wakes::of_this_thread()?, epoch))
    }

    pub(super) fn with_epoll(epoch: Instant) -> Result<Driver> {
        let wakes = Wakes::of_this_thread()?;
        let ring = Ring::with_epoll(Poller::new(wakes.event())?);
        Ok(Driver::of(ring, wakes, epoch))
    }

    fn of(ring: Ring, wakes: Arc<Wakes>, epoch: Instant) -> Driver {
        Driver {
            ring,
            wakes,
            timers: Timers::default(),
            epoch,
            recent: Cell::default(),
            spin_time: Cell::default(),
            background_time: Cell::default(),
            adapts_polling: Cell::new(false),
            metrics: OnceCell::new(),
            last_sleep: Cell::default(),
            sleep_time: Cell::default(),
            postponed: RefCell::default(),
        }
    }

    pub(super) fn now(&self) -> Monotonic {
        let nanos = self.epoch.elapsed().as_nanos();
        let now = Monotonic(u64::try_from(nanos).unwrap_or(u64::MAX));
        self.recent.set(now);
        now
    }

    /// Wakes another shard's task after the tasks that are runnable here, which may have more for
    /// it.
    pub(super) fn wake_later(&self, waker: Waker) {
        self.postponed.borrow_mut().push(waker);
    }

    /// Drives the shard until `has_ended` is set. It polls for at most `spin` before a sleep.
    pub(super) async fn run(&self, spin: Duration, has_ended: &Cell<bool>) {
        let (mut alarms, mut served_at) = (Alarms::default(), self.now());
        let mut polling = Polling::default();
        while !has_ended.get() {
            self.postponed.borrow_mut().drain(..).for_each(Waker::wake);
            if !self.wakes.take_scheduled() {
                let allowed = if self.adapts_polling.get() {
                    polling.duration(spin)
                } else {
                    spin
                };
                let before = self.spin_time.get();
                served_at = self.wait(&mut alarms, allowed, served_at);
                polling.record(allowed, self.spin_time.get() - before);
            } else if self.now().since(served_at) >= BUSY_INTERVAL {
                self.ring.enter(false);
                served_at = self.record_absence(served_at);
                self.timers.fire(served_at);
            }
            futures_lite::future::yield_now().await;
        }
        // Submits the last cancellations, which release their sockets.
        self.ring.enter(false);
    }

    /// Returns the time, and records an absence if the ring was last served long before.
    #[inline]
    fn record_absence(&self, served_at: Monotonic) -> Monotonic {
        let now = self.now();
        if now.since(served_at) >= ABSENCE_MIN
            && let Some(metrics) = self.metrics.get()
        {
            let absence = Event::new(EventKind::Absent, None, served_at..now);
            metrics.events().record(absence);
        }
        now
    }

    /// Waits until a task is runnable, and returns the time.
    fn wait(&self, alarms: &mut Alarms, spin: Duration, served_at: Monotonic) -> Monotonic {
        let mut now = self.record_absence(served_at);
        let began = now;
        loop {
            let deadline = self.timers.earliest();
            let (polled_at, is_spinning) = (now, now.since(began) < spin);
            if is_spinning || deadline.is_some_and(|it| it <= now) {
                self.ring.enter(false);
                now = self.record_absence(polled_at);
            } else {
                if let Some(deadline) = deadline {
                    self.set_timeout(alarms, now, deadline);
                }
                let is_outside = self.ring.always_counts_iowait() && alarms.sleep_rate.record(now);
                if self.ring.always_counts_iowait() && !is_outside {
                    // If the load has ended, no timer may be left to end this iowait.
                    self.set_timeout(alarms, now, now + idle::WINDOW);
                }
                let timeout = || deadline.map_or(TIMEOUT_MAX, |it| it.since(now).min(TIMEOUT_MAX));
                let outside = is_outside.then(timeout);
                self.wakes
                    .sleep(&self.ring, &mut alarms.other_threads, outside);
                now = self.now();
                self.last_sleep.set([polled_at, now]);
                self.sleep_time.update(|it| it + now.since(polled_at));
            }
            self.timers.fire(now);
            if self.wakes.take_scheduled() {
                return now;
            }
            if is_spinning {
                self.spin_time.update(|it| it + now.since(polled_at));
            }
        }
    }

    fn set_timeout(&self, alarms: &mut Alarms, now: Monotonic, deadline: Monotonic) {
        if !self.ring.has_io_uring() {
            let instant = |time: Monotonic| self.epoch + Duration::from_nanos(time.0);
            return self.ring.wake_by(instant(now), instant(deadline));
        }
        let timeouts = &mut alarms.timeouts;
        timeouts.retain(|(_, timeout)| !timeout.has_completed());
        if timeouts.last().is_some_and(|(at, _)| *at <= deadline) {
            return;
        }
        let duration = deadline.since(now).min(TIMEOUT_MAX);
        let time = Box::new(Timespec::from(duration));
        let entry = opcode::Timeout::new(&raw const *time).build();
        // SAFETY: the operation owns the time, which is on the heap.
        let timeout = unsafe { self.ring.start_for(Awaited::Time, entry, time) };
        timeouts.push((now + duration, timeout));
    }
}
