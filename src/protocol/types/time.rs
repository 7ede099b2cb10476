//! The two kinds of time: wall clock and monotonic.

use std::ops::{Add, Sub};
use std::time::Duration;

/// Milliseconds since the Unix epoch, as in a record batch. -1 is "none". May jump.
pub type Timestamp = i64;

/// Nanoseconds since the reactor started. Never goes back; the only time that timers use.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Monotonic(pub u64);

impl Monotonic {
    /// Never.
    pub const MAX: Monotonic = Monotonic(u64::MAX);

    /// Returns the instant that lies `time` earlier, or the reactor's start.
    #[doc(hidden)]
    pub fn before(self, time: Duration) -> Monotonic {
        Monotonic(
            self.0
                .saturating_sub(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)),
        )
    }

    /// Time from `earlier` to `self`; zero when `earlier` is later.
    pub fn since(self, earlier: Monotonic) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Monotonic {
    type Output = Monotonic;
    fn add(self, rhs: Duration) -> Monotonic {
        Monotonic(
            self.0
                .saturating_add(u64::try_from(rhs.as_nanos()).unwrap_or(u64::MAX)),
        )
    }
}

impl Sub<Monotonic> for Monotonic {
    type Output = Duration;
    fn sub(self, rhs: Monotonic) -> Duration {
        self.since(rhs)
    }
}

/// A wall clock reading at a monotonic time of this process. The clock may be another node's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClockReading {
    pub wall: Timestamp,
    pub at: Monotonic,
}

impl ClockReading {
    /// A smaller difference between two clocks is no fault. It equals the default of
    /// `message.timestamp.after.max.ms`.
    pub const TOLERANCE_MS: i64 = 3_600_000;

    /// Returns by how much this clock is ahead of the other one, if that has run steadily since.
    pub fn lead_ms(self, other: ClockReading) -> i64 {
        let origin = |it: ClockReading| it.wall.saturating_sub((it.at.0 / 1_000_000) as i64);
        origin(self).saturating_sub(origin(other))
    }
}
