//! Judges whether a copy will end, or a replica catch up, from how it and its source grow.

use std::time::Duration;

use ringlog_protocol::types::Monotonic;

/// The sizes of a log and of its copy, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sizes {
    pub(super) source: u64,
    pub(super) copy: u64,
}

impl Sizes {
    pub(super) fn remaining(self) -> u64 {
        self.source.saturating_sub(self.copy)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stall {
    Stopped,
    /// The source grows at least as fast as the copy.
    Outpaced,
}

impl Stall {
    pub(super) fn cause(self) -> &'static str {
        match self {
            Stall::Stopped => "the copy is not growing; check the throttles and the brokers' logs",
            Stall::Outpaced => "it is written faster than it is copied; raise the throttle",
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    pub(super) updated_at: Monotonic,
    began_at: Monotonic,
    grew_at: Monotonic,
    /// At the start of the period.
    first: Sizes,
    latest: Sizes,
    /// In the last whole period.
    was_outpaced: bool,
}

impl Progress {
    pub(super) fn new(now: Monotonic, sizes: Sizes) -> Progress {
        Progress {
            updated_at: now,
            began_at: now,
            first: sizes,
            latest: sizes,
            grew_at: now,
            was_outpaced: false,
        }
    }

    /// Takes the sizes, if they were reported, and returns whether the copy has stalled for a
    /// period.
    pub(super) fn update(
        &mut self,
        now: Monotonic,
        sizes: Option<Sizes>,
        period: Duration,
    ) -> Option<Stall> {
        if sizes.is_some_and(|it| it.copy > self.latest.copy) {
            self.grew_at = now;
        }
        (self.updated_at, self.latest) = (now, sizes.unwrap_or(self.latest));
        let copied = self.latest.copy.saturating_sub(self.first.copy);
        let written = self.latest.source.saturating_sub(self.first.source);
        if self.first.source == 0 && written > 0 {
            // The source's first report is no growth.
            *self = Progress::new(now, self.latest);
        } else if now.since(self.began_at) >= period {
            (self.began_at, self.first) = (now, self.latest);
            self.was_outpaced = written > 0 && copied <= written;
        }
        if now.since(self.grew_at) >= period {
            return Some(Stall::Stopped);
        }
        self.was_outpaced.then_some(Stall::Outpaced)
    }
}

/// The periods of a window. A lag begins near 0, so its growth in the first one says little.
const TREND_PERIOD_COUNT: u32 = 2;

/// The lag of a replica that has been behind in every round.
#[derive(Clone, Copy, Debug)]
pub(super) struct LagTrend {
    pub(super) updated_at: Monotonic,
    began_at: Monotonic,
    /// The bytes that it lacked at the start of the period.
    first_size: u64,
    /// The latest periods in a row in which it has not shrunk.
    losing_count: u32,
}

impl LagTrend {
    pub(super) fn new(now: Monotonic, size: u64) -> LagTrend {
        LagTrend {
            updated_at: now,
            began_at: now,
            first_size: size,
            losing_count: 0,
        }
    }

    /// Returns whether the lag has shrunk in no period of the last window, nor since.
    pub(super) fn update(&mut self, now: Monotonic, size: u64, window: Duration) -> bool {
        self.updated_at = now;
        let has_shrunk = size < self.first_size;
        if now.since(self.began_at) >= window / TREND_PERIOD_COUNT {
            let earlier_count = self.losing_count;
            *self = LagTrend::new(now, size);
            if !has_shrunk {
                self.losing_count = earlier_count.saturating_add(1);
            }
        }
        self.losing_count >= TREND_PERIOD_COUNT && !has_shrunk
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_stalls_unless_it_gains_on_its_source_in_each_period() {
        let mut progress = Progress::new(Monotonic(0), Sizes::default());
        for (second, sizes, expected) in [
            (1, Some((100, 0)), None),
            (10, Some((100, 10)), None),
            (11, None, None),
            (19, Some((100, 10)), None),
            (20, Some((100, 10)), Some(Stall::Stopped)),
            (21, Some((90, 10)), Some(Stall::Stopped)),
            (22, Some((90, 11)), None),
            (31, Some((120, 40)), Some(Stall::Outpaced)),
            (32, Some((120, 45)), Some(Stall::Outpaced)),
            (41, Some((130, 51)), None),
            (51, None, Some(Stall::Stopped)),
        ] {
            let now = Monotonic(0) + Duration::from_secs(second);
            let sizes = sizes.map(|(source, copy)| Sizes { source, copy });
            assert_eq!(
                progress.update(now, sizes, Duration::from_secs(10)),
                expected,
                "{second}"
            );
        }
    }
}
