//! Estimates how long a producer collects records for a batch, from the batches' timestamps.
//!
//! Of `n` records that arrive at random within that time, the first and the last are on average
//! `(n - 1) / (n + 1)` of it apart.

use std::collections::BTreeMap;

use super::format::FILL_MS_MAX;

/// A span above this many times the p90 is taken for a stall.
const STALL_FACTOR: u64 = 2;

#[derive(Default)]
pub(super) struct FillTime {
    /// By the milliseconds from a batch's first record to its last.
    spans: BTreeMap<u64, Batches>,
}

#[derive(Default)]
struct Batches {
    count: u64,
    /// The sum of their expected spans, as shares of the fill time.
    expected: f64,
}

impl FillTime {
    pub(super) fn add(&mut self, record_count: u64, span_ms: u64) {
        if record_count > 1 {
            let batches = self.spans.entry(span_ms.min(FILL_MS_MAX)).or_default();
            batches.count += 1;
            batches.expected += (record_count - 1) as f64 / (record_count + 1) as f64;
        }
    }

    /// Returns the time to a tenth of a millisecond, or 0 if no batch has several records.
    pub(super) fn estimate_ms(&self) -> f64 {
        let Some(p90_ms) = self.p90_ms() else {
            return 0.0;
        };
        let (mut total_ms, mut expected) = (0, 0.0);
        for (span_ms, batches) in self.spans.range(..=STALL_FACTOR * p90_ms.max(1)) {
            total_ms += span_ms * batches.count;
            expected += batches.expected;
        }
        let estimate_ms = (total_ms as f64 / expected).min(FILL_MS_MAX as f64);
        (10.0 * estimate_ms).round() / 10.0
    }

    fn p90_ms(&self) -> Option<u64> {
        let total: u64 = self.spans.values().map(|it| it.count).sum();
        let mut seen_count = 0;
        for (span_ms, batches) in &self.spans {
            seen_count += batches.count;
            if 10 * seen_count >= 9 * total {
                return Some(*span_ms);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::payload::next_random;

    #[test]
    fn the_estimate_holds_for_any_number_of_records_despite_stalls() {
        let mut state = 1;
        let mut below = |limit_us: u64| (next_random(&mut state) >> 32) % limit_us;
        for (fill_us, record_count) in [(1500, 2), (5800, 2), (5800, 30), (100_000, 3)] {
            let mut fill_time = FillTime::default();
            assert_eq!(fill_time.estimate_ms(), 0.0);
            for index in 0..5000 {
                let start_us = below(1000);
                let times = (0..record_count).map(|_| (start_us + below(fill_us)) / 1000);
                let times = Vec::from_iter(times);
                let span_ms = times.iter().max().unwrap() - times.iter().min().unwrap();
                fill_time.add(record_count, if index % 50 == 0 { 900 } else { span_ms });
                fill_time.add(1, 0);
            }
            let ratio = 1e3 * fill_time.estimate_ms() / fill_us as f64;
            assert!((ratio - 1.0).abs() < 0.07, "{fill_us}: {ratio}");
        }
    }
}
