//! The estimate of a disk's own latency, without the time that writes spend in its queue.
//!
//! A full window inflates every measurement, so the shortest one counts only after the window has
//! been at its floor. All shards forget it at the same moments, and so empty the queue together.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ringlog_base::types::Monotonic;

/// How long a measurement holds at most.
const PERIOD: Duration = Duration::from_secs(30);

/// The disk has become slower if the smallest windows are too large for this many times a write's
/// duration, and for at least this time.
const SHUT_WRITE_COUNT: u32 = 6;
const SHUT_TIME_MIN: Duration = Duration::from_millis(250);

/// Numbers the periods in which a measurement holds, for all shards of a disk.
#[derive(Debug, Default)]
pub(super) struct Periods {
    /// Periods that begin on time have even numbers. Only those can end early, or two brokers on
    /// one disk would take each other's queue for its latency again and again.
    latest_early: AtomicU64,
    /// The [`Monotonic`] time since which all bulk writes were far too late at the floor, or 0.
    shut_since: AtomicU64,
}

impl Periods {
    /// Returns the current period's number, after a bulk write that took `held`.
    pub(super) fn after_write(&self, now: Monotonic, held: Duration, is_shut: bool) -> u64 {
        let on_time = now.0 / PERIOD.as_nanos() as u64 * 2;
        let since = self.shut_since.load(Relaxed);
        let time_max = SHUT_TIME_MIN.max(held * SHUT_WRITE_COUNT);
        if is_shut == (since == 0) {
            let since = if is_shut { now.0 } else { 0 };
            self.shut_since.store(since, Relaxed);
        } else if is_shut && now.since(Monotonic(since)) >= time_max {
            self.shut_since.store(0, Relaxed);
            self.latest_early.store(on_time + 1, Relaxed);
        }
        on_time.max(self.latest_early.load(Relaxed))
    }
}

/// What a write in the window waits for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::log) enum Awaited {
    Device,
    /// Its new blocks also need a commit of the file system, which follows the running one.
    FileSystem,
}

impl Awaited {
    fn round_trip_count(self) -> u32 {
        match self {
            Awaited::Device => 1,
            Awaited::FileSystem => 3,
        }
    }
}

#[derive(Clone, Copy, Default)]
pub(in crate::log) struct DiskEstimate {
    period_number: u64,
    /// The shortest write of any size, which is a lower bound in every period.
    pub(in crate::log) round_trip: Option<Duration>,
    /// Both are indexed by [`Awaited`].
    shortest: [Option<Duration>; 2],
    was_at_floor: [bool; 2],
}

impl DiskEstimate {
    pub(super) fn with_round_trip(self, round_trip: Option<Duration>) -> DiskEstimate {
        DiskEstimate { round_trip, ..self }
    }

    pub(super) fn in_period(self, period_number: u64) -> DiskEstimate {
        if period_number == self.period_number {
            return self;
        }
        DiskEstimate {
            period_number,
            round_trip: self.round_trip,
            ..DiskEstimate::default()
        }
    }

    /// Adds the time for which a bulk write was in the window.
    pub(super) fn with(mut self, awaited: Awaited, held: Duration, is_at_floor: bool) -> Self {
        let shortest = &mut self.shortest[awaited as usize];
        *shortest = Some(shortest.map_or(held, |it| it.min(held)));
        self.was_at_floor[awaited as usize] |= is_at_floor;
        self
    }

    pub(super) fn of(self, awaited: Awaited) -> Option<Duration> {
        let index = awaited as usize;
        let measured = self.shortest[index].filter(|_| self.was_at_floor[index]);
        measured.max(self.round_trip.map(|it| it * awaited.round_trip_count()))
    }

    /// Returns how soon any bulk write is durable.
    pub(super) fn longest(self) -> Option<Duration> {
        self.of(Awaited::Device).max(self.of(Awaited::FileSystem))
    }
}
