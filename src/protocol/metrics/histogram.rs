//! One histogram: HDR, two significant digits, made small.

use hdrhistogram::Histogram;

use super::snapshot::HistogramSnapshot;

/// Two digits: a value is known to better than 1 %.
pub(super) const SIGNIFICANT_DIGITS: u8 = 2;

/// The largest value that is distinguished from larger ones: 2^36, some 68 s in ns, or 64 GiB.
pub(super) const VALUE_MAX: u64 = 1 << 36;

/// A histogram's figures for reports, in the unit of its values; all 0 without values.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Summary {
    pub count: u64,
    pub mean: f64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p999: u64,
    pub max: u64,
}

/// Values that a histogram keeps as they came, before it has counts.
const FIRST_COUNT_MAX: usize = 512;

/// A shard's own histogram: its first values, then some 15 KiB of 32-bit counts, and 64-bit ones
/// once those run full. Most, those of the stages of rare APIs, never need counts.
#[derive(Debug)]
pub(super) struct ShardHistogram {
    first: Vec<u64>,
    later: Option<Box<Counts>>,
    recent_max: u32,
}

#[derive(Debug)]
struct Counts {
    recent: Histogram<u32>,
    older: Option<HistogramSnapshot>,
    /// Values in `recent`; no bucket can hold more, so none saturates below `recent_max`.
    recent_count: u32,
    /// The exact sum of the values in `recent`, not of their buckets.
    recent_sum: u64,
}

impl ShardHistogram {
    pub(super) fn new() -> ShardHistogram {
        ShardHistogram::folding_at(u32::MAX)
    }

    /// Folds into 64 bits after `recent_max` values.
    pub(super) fn folding_at(recent_max: u32) -> ShardHistogram {
        ShardHistogram {
            first: Vec::new(),
            later: None,
            recent_max,
        }
    }

    pub(super) fn record(&mut self, value: u64) {
        if let Some(counts) = &mut self.later {
            return counts.record(value, self.recent_max);
        }
        self.first.push(value);
        if self.first.len() == FIRST_COUNT_MAX {
            let first = std::mem::take(&mut self.first);
            self.later = Some(Box::new(Counts::of(&first, self.recent_max)));
        }
    }

    pub(super) fn snapshot(&self) -> HistogramSnapshot {
        match &self.later {
            Some(counts) => counts.snapshot(),
            None => Counts::of(&self.first, self.recent_max).snapshot(),
        }
    }
}

impl Counts {
    fn of(values: &[u64], recent_max: u32) -> Counts {
        let mut counts = Counts {
            recent: empty(),
            older: None,
            recent_count: 0,
            recent_sum: 0,
        };
        for &value in values {
            counts.record(value, recent_max);
        }
        counts
    }

    fn record(&mut self, value: u64, recent_max: u32) {
        let value = value.min(VALUE_MAX);
        self.recent.saturating_record(value);
        self.recent_sum += value;
        self.recent_count += 1;
        if self.recent_count == recent_max {
            self.older = Some(self.snapshot());
            self.recent.reset();
            self.recent_count = 0;
            self.recent_sum = 0;
        }
    }

    fn snapshot(&self) -> HistogramSnapshot {
        let mut snapshot = self.older.clone().unwrap_or_default();
        snapshot.add(&self.recent, self.recent_sum);
        snapshot
    }
}

/// A histogram of the one shape that all have, so that any two can be merged.
pub(super) fn empty<C: hdrhistogram::Counter>() -> Histogram<C> {
    match Histogram::new_with_bounds(1, VALUE_MAX, SIGNIFICANT_DIGITS) {
        Ok(histogram) => histogram,
        Err(error) => panic!("the constant bounds of histograms are valid: {error}"),
    }
}
