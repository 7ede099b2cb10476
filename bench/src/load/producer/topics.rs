//! What the producers of a replay measure for each topic.

use std::collections::BTreeMap;
use std::time::Duration;

/// The leading bits that a latency keeps, which makes it accurate to 2 %.
const SIGNIFICANT_BITS: u32 = 7;

/// The acknowledged records of one topic after the warm-up.
#[derive(Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct TopicProduced {
    pub(crate) batches: u64,
    pub(crate) records: u64,
    /// Of the batches as sent.
    pub(crate) batch_bytes: u64,
    /// Records by their rounded microseconds. A histogram for each topic of each thread would take
    /// a gigabyte.
    latencies: BTreeMap<u64, u64>,
}

impl TopicProduced {
    pub(super) fn add_batch(&mut self, record_count: u64, size: u64) {
        self.batches += 1;
        self.records += record_count;
        self.batch_bytes += size;
    }

    pub(super) fn add_latency(&mut self, latency: Duration, count: u64) {
        let us = latency.as_micros() as u64;
        let shift = (u64::BITS - us.leading_zeros()).saturating_sub(SIGNIFICANT_BITS);
        *self.latencies.entry(us >> shift << shift).or_default() += count;
    }

    pub(super) fn merge(&mut self, other: TopicProduced) {
        self.batches += other.batches;
        self.records += other.records;
        self.batch_bytes += other.batch_bytes;
        for (us, count) in other.latencies {
            *self.latencies.entry(us).or_default() += count;
        }
    }

    /// Returns `None` without records.
    pub(crate) fn latency_us(&self, quantile: f64) -> Option<f64> {
        let rank = quantile * self.latencies.values().sum::<u64>() as f64;
        let mut counted = 0;
        for (us, count) in &self.latencies {
            counted += count;
            if counted as f64 >= rank {
                return Some(*us as f64);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_latencies_keep_their_percentiles() {
        let mut parts = [TopicProduced::default(), TopicProduced::default()];
        assert_eq!(parts[0].latency_us(0.5), None);
        for ms in 1..=1000 {
            parts[usize::from(ms > 100)].add_latency(Duration::from_millis(ms), 3);
        }
        let [mut all, rest] = parts;
        all.merge(rest);
        for quantile in [0.05, 0.5, 0.99] {
            let ratio = all.latency_us(quantile).unwrap() / (quantile * 1e6);
            assert!((0.98..=1.0).contains(&ratio), "{quantile}: {ratio}");
        }
    }
}
