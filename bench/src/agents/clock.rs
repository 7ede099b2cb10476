//! Estimates how far an agent's monotonic clock is ahead of the driver's, in nanoseconds.
//!
//! The agent reads its clock between the driver's request and the response, so each exchange
//! bounds the offset. Before the start, the estimate is the middle of the narrowest bounds.
//! Afterwards it moves only as far as new bounds require. It therefore follows drift, but not the
//! one-sided queueing of a loaded network.

#[derive(Default)]
pub(super) struct ClockOffset {
    offset: i64,
    at_start: Option<i64>,
    /// The shortest one before the start.
    round_trip: Option<i64>,
}

impl ClockOffset {
    pub(super) fn sample(&mut self, sent: i64, agent: i64, received: i64) {
        let (low, high) = (agent - received, agent - sent);
        self.offset = self.offset.clamp(low, high);
        if self.at_start.is_none() && self.round_trip.is_none_or(|it| high - low < it) {
            (self.offset, self.round_trip) = (low.midpoint(high), Some(high - low));
        }
    }

    /// Converts the start to the agent's clock. Drift counts from the first call.
    pub(super) fn start(&mut self, start: i64) -> i64 {
        start + *self.at_start.get_or_insert(self.offset)
    }

    pub(super) fn drift(&self) -> i64 {
        self.at_start.map_or(0, |it| self.offset - it)
    }

    pub(super) fn round_trip(&self) -> i64 {
        self.round_trip.unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::payload::next_random;

    #[test]
    fn the_estimate_follows_drift_but_not_queueing() {
        const PATH: i64 = 50_000;
        for ppm in [-100, 0, 100] {
            let offset = |time: i64| -7_000_000_000 + time * ppm / 1_000_000;
            let (mut clock, mut random) = (ClockOffset::default(), 1);
            clock.sample(-PATH, offset(0), PATH);
            assert_eq!(clock.start(5), offset(0) + 5);
            for step in 1..10_000 {
                let time = step * 25_000_000;
                let queueing = (step % 8) * (next_random(&mut random) % 2_000_000) as i64;
                clock.sample(time - PATH, time + offset(time), time + PATH + queueing);
                let error = clock.drift() - (offset(time) - offset(0));
                assert!(
                    error.abs() <= 2 * PATH * ppm.signum().abs(),
                    "{ppm} ppm: {error}"
                );
            }
        }
    }
}
