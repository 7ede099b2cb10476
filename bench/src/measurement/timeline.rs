//! Rates over the time of a measurement.

use std::time::Duration;

use crate::measurement::latency_log::LatencyLog;

/// A [`Sampler`] halves its resolution when it has this many samples.
const SAMPLE_COUNT_MAX: usize = 512;

/// The rates of one interval.
#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize)]
pub(crate) struct TimelinePoint {
    /// The end of the interval, in seconds from the end of the warm-up.
    pub(crate) t_s: f64,
    pub(crate) records_per_s: f64,
    pub(crate) mb_per_s: f64,
}

impl TimelinePoint {
    fn new(start: Duration, length: Duration, records: u64, bytes: u64) -> TimelinePoint {
        let seconds = length.as_secs_f64().max(1e-9);
        TimelinePoint {
            t_s: (start + length).as_secs_f64(),
            records_per_s: records as f64 / seconds,
            mb_per_s: bytes as f64 / 1e6 / seconds,
        }
    }
}

/// Returns the rates of a log that has one latency for each record.
pub(crate) fn of_records(log: &LatencyLog, elapsed: Duration, size: usize) -> Vec<TimelinePoint> {
    let points = log.intervals(elapsed).map(|interval| {
        let count = interval.histogram.len();
        TimelinePoint::new(interval.start, interval.length, count, count * size as u64)
    });
    points.collect()
}

/// Derives rates from running totals, for loads that record no latencies.
#[derive(Default)]
pub(crate) struct Sampler {
    samples: Vec<Sample>,
    /// How often the resolution was halved.
    halvings: u32,
    call_count: u64,
}

#[derive(Clone, Copy, Default)]
struct Sample {
    at: Duration,
    records: u64,
    bytes: u64,
}

impl Sampler {
    /// Takes the totals since the start of the measurement. Call it at regular intervals.
    pub(crate) fn sample(&mut self, at: Duration, records: u64, bytes: u64) {
        self.call_count += 1;
        if self.call_count.is_multiple_of(1 << self.halvings) {
            self.samples.push(Sample { at, records, bytes });
        }
        if self.samples.len() == SAMPLE_COUNT_MAX {
            self.samples = self.samples.iter().skip(1).step_by(2).copied().collect();
            self.halvings += 1;
        }
    }

    pub(crate) fn points(&self) -> Vec<TimelinePoint> {
        let mut previous = Sample::default();
        let points = self.samples.iter().map(|to| {
            let from = std::mem::replace(&mut previous, *to);
            let (records, bytes) = (to.records - from.records, to.bytes - from.bytes);
            TimelinePoint::new(from.at, to.at - from.at, records, bytes)
        });
        points.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_run_keeps_its_rate_in_a_bounded_number_of_points() {
        let mut sampler = Sampler::default();
        for second in 1..=4000 {
            sampler.sample(Duration::from_secs(second), 10 * second, 2_000_000 * second);
        }
        let points = sampler.points();
        assert_eq!(
            (points.len(), points[0].t_s, points[499].t_s),
            (500, 8.0, 4000.0)
        );
        assert!(
            points
                .iter()
                .all(|it| (it.records_per_s, it.mb_per_s) == (10.0, 2.0))
        );
    }
}
