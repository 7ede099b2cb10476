//! Rates over the time of a measurement.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use ringlog_node_cli::units::duration;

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

/// The worst figures among ten consecutive parts of a measurement.
#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize)]
pub(crate) struct SlowestTenth {
    /// The lowest rate, and the start of its part.
    mb_per_s: f64,
    from_s: f64,
    /// The highest p99 of any part.
    record_p99_us: f64,
}

impl SlowestTenth {
    /// Returns `None` if the log of record latencies has fewer than ten intervals.
    pub(crate) fn of(log: &LatencyLog, elapsed: Duration, size: usize) -> Option<SlowestTenth> {
        let (count, mut intervals) = (log.interval_count(elapsed), log.intervals(elapsed));
        let mut tenths = Vec::new();
        for index in 0..10 {
            let own = intervals
                .by_ref()
                .take((index + 1) * count / 10 - index * count / 10);
            let part = own.reduce(|mut sum, next| {
                sum.length += next.length;
                sum.histogram += next.histogram;
                sum
            })?;
            tenths.push(SlowestTenth {
                mb_per_s: part.histogram.len() as f64 * size as f64
                    / 1e6
                    / part.length.as_secs_f64(),
                from_s: part.start.as_secs_f64(),
                record_p99_us: part.histogram.value_at_quantile(0.99) as f64 / 1e3,
            });
        }
        Some(SlowestTenth {
            record_p99_us: tenths.iter().map(|it| it.record_p99_us).fold(0.0, f64::max),
            ..*tenths
                .iter()
                .min_by(|a, b| a.mb_per_s.total_cmp(&b.mb_per_s))?
        })
    }
}

impl Display for SlowestTenth {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (rate, start, p99) = (self.mb_per_s, self.from_s, duration(self.record_p99_us));
        write!(
            f,
            "{rate:.1} MB/s from {start:.1} s; the highest record p99 of a tenth is {p99}"
        )
    }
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
    fn a_stall_shows_in_the_slowest_tenth() {
        let (mut log, at) = (LatencyLog::new(), Duration::from_millis);
        for quarter in (0..40).filter(|it| !(13..16).contains(it)) {
            let latency = Duration::from_micros(if quarter == 16 { 2 } else { 1 });
            log.record_at(at(250 * quarter), latency, 1000);
        }
        let it = SlowestTenth::of(&log, at(10_000), 1000).unwrap();
        assert_eq!((it.mb_per_s, it.from_s, it.record_p99_us), (1.0, 3.0, 2.0));
        assert_eq!(SlowestTenth::of(&log, at(2000), 1000), None);
    }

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
