//! Durations in an HDR histogram, and what a report says of them.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;

/// Longer ones are counted as this.
const LONGEST_NS: u64 = 3_600_000_000_000;
const SIGNIFICANT_DIGITS: u8 = 3;
/// The length of an interval doubles whenever a run would exceed [`INTERVAL_COUNT_MAX`].
const FIRST_INTERVAL: Duration = Duration::from_millis(250);
const INTERVAL_COUNT_MAX: usize = 512;
/// Points of the percentile curve from one nine to the next.
const POINTS_PER_NINE: u32 = 10;

/// With fewer values, p99.99 would only repeat the maximum.
const P9999_COUNT_MIN: u64 = 10_000;

/// Counts by the lowest value of a histogram bucket. Much smaller than a histogram.
type Counts = BTreeMap<u64, u64>;

/// Durations, kept in nanoseconds, in total and by interval.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(from = "SparseLog", into = "SparseLog")]
pub(crate) struct LatencyLog {
    histogram: Histogram<u64>,
    interval: Duration,
    intervals: Vec<Counts>,
}

/// A [`LatencyLog`] as an agent sends it.
#[derive(serde::Serialize, serde::Deserialize)]
struct SparseLog {
    total: Counts,
    interval: Duration,
    intervals: Vec<Counts>,
}

impl From<LatencyLog> for SparseLog {
    fn from(log: LatencyLog) -> SparseLog {
        let buckets = log.histogram.iter_recorded().map(|bucket| {
            let lowest = log.histogram.lowest_equivalent(bucket.value_iterated_to());
            (lowest, bucket.count_at_value())
        });
        SparseLog {
            total: buckets.collect(),
            interval: log.interval,
            intervals: log.intervals,
        }
    }
}

impl From<SparseLog> for LatencyLog {
    fn from(sparse: SparseLog) -> LatencyLog {
        let mut log = LatencyLog {
            interval: sparse.interval,
            intervals: sparse.intervals,
            ..LatencyLog::new()
        };
        for (ns, count) in sparse.total {
            log.histogram.saturating_record_n(ns, count);
        }
        log
    }
}

/// The durations that ended in one part of a run.
pub(crate) struct Interval {
    /// From the start of the measurement.
    pub(crate) start: Duration,
    pub(crate) length: Duration,
    pub(crate) histogram: Histogram<u64>,
}

fn add(sum: &mut Counts, counts: &Counts) {
    for (ns, count) in counts {
        *sum.entry(*ns).or_default() += count;
    }
}

fn nanoseconds(duration: Duration) -> u64 {
    let ns = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
    ns.clamp(1, LONGEST_NS)
}

/// Microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct LatencySummary {
    pub(crate) count: u64,
    pub(crate) mean: f64,
    pub(crate) p50: f64,
    pub(crate) p90: f64,
    pub(crate) p99: f64,
    pub(crate) p999: f64,
    /// `None` with fewer than [`P9999_COUNT_MIN`] values.
    pub(crate) p9999: Option<f64>,
    pub(crate) max: f64,
}

impl LatencySummary {
    /// Returns p50, p90, p99, p99.9, p99.99 and the maximum.
    pub(crate) fn columns(&self) -> [Option<f64>; 6] {
        let [p50, p90, p99, p999, max] =
            [self.p50, self.p90, self.p99, self.p999, self.max].map(Some);
        [p50, p90, p99, p999, self.p9999, max]
    }

    /// Names the lowest percentile that the values are too few for, if there is one.
    pub(crate) fn shortage(&self) -> Option<String> {
        let needs = [(100, "p99"), (1000, "p99.9"), (P9999_COUNT_MIN, "p99.99")];
        let (_, name) = needs.into_iter().find(|(min, _)| self.count < *min)?;
        Some(format!("too few for {name}"))
    }
}

impl LatencyLog {
    pub(crate) fn new() -> LatencyLog {
        let histogram = Histogram::new_with_bounds(1, LONGEST_NS, SIGNIFICANT_DIGITS);
        LatencyLog {
            histogram: histogram.expect("bounds and digits are valid"),
            interval: FIRST_INTERVAL,
            intervals: Vec::new(),
        }
    }

    /// Records a duration in the total only.
    pub(crate) fn record(&mut self, duration: Duration) {
        self.record_many(duration, 1);
    }

    pub(crate) fn record_many(&mut self, duration: Duration, count: u64) {
        self.histogram
            .saturating_record_n(nanoseconds(duration), count);
    }

    /// Records `count` durations that ended `at` this time after the start of the measurement.
    pub(crate) fn record_at(&mut self, at: Duration, duration: Duration, count: u64) {
        self.record_many(duration, count);
        while at >= self.interval * INTERVAL_COUNT_MAX as u32 {
            self.double_interval();
        }
        let bucket = self.histogram.lowest_equivalent(nanoseconds(duration));
        *self.counts_at(at).entry(bucket).or_default() += count;
    }

    fn counts_at(&mut self, at: Duration) -> &mut Counts {
        let index = (at.as_nanos() / self.interval.as_nanos()) as usize;
        if index >= self.intervals.len() {
            self.intervals.resize_with(index + 1, Counts::new);
        }
        &mut self.intervals[index]
    }

    fn double_interval(&mut self) {
        let (interval, intervals) = (self.interval, std::mem::take(&mut self.intervals));
        self.interval *= 2;
        self.add_intervals(interval, &intervals);
    }

    fn add_intervals(&mut self, interval: Duration, intervals: &[Counts]) {
        for (index, counts) in (0..).zip(intervals) {
            add(self.counts_at(interval * index), counts);
        }
    }

    pub(crate) fn merge(&mut self, other: &LatencyLog) {
        let added = self.histogram.add(&other.histogram);
        added.expect("all logs have the same bounds");
        while self.interval < other.interval {
            self.double_interval();
        }
        self.add_intervals(other.interval, &other.intervals);
    }

    pub(crate) fn interval_count(&self, elapsed: Duration) -> usize {
        let count = elapsed.div_duration_f64(self.interval).round().max(1.0) as usize;
        count.min(self.intervals.len())
    }

    /// Returns the intervals of a measurement that lasted `elapsed`. A last interval of less than
    /// half the length joins the one before it, because its rate would be mostly noise.
    pub(crate) fn intervals(&self, elapsed: Duration) -> impl Iterator<Item = Interval> + '_ {
        let count = self.interval_count(elapsed);
        (0..count).map(move |index| {
            let start = self.interval * index as u32;
            let (end, length) = if index + 1 == count {
                (self.intervals.len(), elapsed.saturating_sub(start))
            } else {
                (index + 1, self.interval)
            };
            let mut histogram = Histogram::new_from(&self.histogram);
            for (ns, count) in self.intervals[index..end].iter().flatten() {
                histogram.saturating_record_n(*ns, *count);
            }
            Interval {
                start,
                length,
                histogram,
            }
        })
    }

    pub(crate) fn percentile_curve(&self) -> Vec<[f64; 2]> {
        percentile_curve(self.histogram.len(), |it| {
            self.histogram.value_at_quantile(it)
        })
    }

    pub(crate) fn summary(&self) -> LatencySummary {
        let us = |ns: u64| ns as f64 / 1e3;
        let at = |quantile| us(self.histogram.value_at_quantile(quantile));
        LatencySummary {
            count: self.histogram.len(),
            mean: self.histogram.mean() / 1e3,
            p50: at(0.5),
            p90: at(0.9),
            p99: at(0.99),
            p999: at(0.999),
            p9999: (self.histogram.len() >= P9999_COUNT_MIN).then(|| at(0.9999)),
            max: us(self.histogram.max()),
        }
    }
}

/// Returns `[percentile, microseconds]` from the minimum to the highest percentile that `count`
/// values resolve. `value_at` maps a quantile to nanoseconds.
pub(crate) fn percentile_curve(count: u64, value_at: impl Fn(f64) -> u64) -> Vec<[f64; 2]> {
    let nines = (0..).map(|step| f64::from(step) / f64::from(POINTS_PER_NINE));
    let resolved = nines.take_while(|nines| *nines <= (count as f64).log10() + 1e-9);
    let point = |nines: f64| {
        let percentile = (1e8 * (100.0 - 10_f64.powf(2.0 - nines))).round() / 1e8;
        [percentile, value_at(percentile / 100.0) as f64 / 1e3]
    };
    resolved.map(point).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_in_microseconds() {
        let mut log = LatencyLog::new();
        for us in 1..=1000 {
            log.record(Duration::from_micros(us));
        }
        let mut other = LatencyLog::new();
        other.record_many(Duration::MAX, 1);
        log.merge(&other);
        let summary = log.summary();
        let near = |value: f64, expected: f64| (value / expected - 1.0).abs() < 0.01;
        assert_eq!(summary.count, 1001);
        assert!(near(summary.p50, 501.0), "{summary:?}");
        assert!(near(summary.p99, 991.0), "{summary:?}");
        assert!(near(summary.max, LONGEST_NS as f64 / 1e3), "{summary:?}");
        let curve = log.percentile_curve();
        assert_eq!((curve.len(), curve[20]), (31, [99.0, summary.p99]));
        assert!(LatencyLog::new().percentile_curve().is_empty());
    }

    #[test]
    fn a_percentile_needs_enough_values() {
        let mut log = LatencyLog::new();
        for (added, shortage) in [(99, "p99"), (1, "p99.9"), (9899, "p99.99")] {
            log.record_many(Duration::from_micros(1), added);
            let expected = Some(format!("too few for {shortage}"));
            assert_eq!(
                (log.summary().p9999, log.summary().shortage()),
                (None, expected)
            );
        }
        log.record_many(Duration::from_micros(2), 2);
        assert_eq!(
            (log.summary().p9999, log.summary().shortage()),
            (Some(2.0), None)
        );
    }

    #[test]
    fn a_long_run_has_longer_intervals_and_loses_no_value() {
        let (second, ms) = (Duration::from_secs(1), Duration::from_millis(1));
        let (mut short, mut long) = (LatencyLog::new(), LatencyLog::new());
        short.record_at(1300 * ms, 7 * ms, 5);
        for index in 0..=1000 {
            long.record_at(index * second, ms, 1);
        }
        short.merge(&long);
        let sent = serde_json::to_vec(&short).unwrap();
        assert!(serde_json::from_slice::<LatencyLog>(&sent).unwrap() == short);
        let intervals: Vec<Interval> = short.intervals(1000 * second + ms).collect();
        assert_eq!((intervals.len(), intervals[0].length), (500, 2 * second));
        let counts: Vec<u64> = intervals.iter().map(|it| it.histogram.len()).collect();
        assert_eq!((counts[0], counts[1], counts[499]), (7, 2, 3));
        assert_eq!(intervals[499].length, 2 * second + ms);
        assert_eq!(intervals[0].histogram.max(), short.histogram.max());
    }
}
