//! A histogram of latencies with examined examples in each bucket, which explain any percentile.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::blame::WAIT_MIN_US;
use super::report::Percentile;
use super::slowest::{Kept, Reporter};

/// Each power of two has four buckets.
const FRACTION_BITS: u32 = 2;

/// Longer latencies, from 72 minutes, share the last bucket.
const US_MAX: u64 = u32::MAX as u64;

/// A report has at most this many examples for each percentile.
const LISTED_COUNT_MAX: u64 = 12;

/// A percentile needs at least this many requests above it.
const TAIL_COUNT_MIN: u64 = 2;

/// The percentiles in thousandths, each with the ranks from which its examples come.
const LEVELS: [(u64, [u64; 2]); 3] = [(500, [400, 600]), (990, [990, 995]), (999, [999, 1000])];

#[derive(Clone, Default, Debug)]
struct Bucket {
    count: u64,
    total_us: u64,
    /// A uniform sample of its requests, unless they are too short to have causes.
    examples: Vec<Arc<Kept>>,
}

/// The requests of one API in an interval.
#[derive(Clone, Default, Debug)]
pub(crate) struct Latencies(Vec<Bucket>);

#[inline]
fn index_of(us: u64) -> usize {
    let us = us.clamp(1 << FRACTION_BITS, US_MAX);
    let shift = us.ilog2() - FRACTION_BITS;
    ((u64::from(shift) << FRACTION_BITS) + (us >> shift) - (1 << FRACTION_BITS)) as usize
}

/// Stands in for a random number, which would change a simulation's schedule.
#[inline]
fn scramble(value: u64) -> u64 {
    let value = value.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (value ^ (value >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93) >> 16
}

impl Latencies {
    /// Counts a request, and calls `request` if it becomes one of its bucket's `example_count`
    /// examples. That happens ever more rarely.
    #[inline]
    pub(super) fn add(&mut self, us: u64, example_count: u64, request: impl FnOnce() -> Arc<Kept>) {
        let index = index_of(us);
        if index >= self.0.len() {
            self.0.resize_with(index + 1, Bucket::default);
        }
        let bucket = &mut self.0[index];
        bucket.count += 1;
        bucket.total_us += us;
        if us < WAIT_MIN_US {
            return;
        }
        if (bucket.examples.len() as u64) < example_count {
            return bucket.examples.push(request());
        }
        let slot = scramble(bucket.total_us) % bucket.count;
        if let Some(example) = bucket.examples.get_mut(slot as usize) {
            *example = request();
        }
    }
}

/// Returns the median, p99 and p99.9 of all parts together, as far as they have enough requests.
pub(super) fn percentiles(
    api: &str,
    parts: &[&Latencies],
    reporter: &Reporter<'_>,
) -> Vec<Percentile> {
    let mut buckets = BTreeMap::<usize, Vec<&Bucket>>::new();
    for (index, bucket) in parts.iter().flat_map(|it| it.0.iter().enumerate()) {
        buckets.entry(index).or_default().push(bucket);
    }
    let (mut count, mut ranked) = (0, Vec::new());
    for bucket in buckets.values().flatten().filter(|it| it.count > 0) {
        ranked.push((count, *bucket));
        count += bucket.count;
    }
    let find = |rank: u64| ranked[ranked.partition_point(|it| it.0 <= rank) - 1];
    let levels = LEVELS.into_iter();
    let levels = levels.filter(|it| count * (1000 - it.0) >= 1000 * TAIL_COUNT_MIN);
    let percentiles = levels.map(|(thousandths, [low, high])| {
        let (first, end) = (count * low / 1000, count * high / 1000);
        let listed_count = (end - first).min(LISTED_COUNT_MAX);
        let ranks =
            (0..listed_count).map(|it| first + (2 * it + 1) * (end - first) / (2 * listed_count));
        let examples = ranks.filter_map(|rank| {
            let (from, bucket) = find(rank);
            let index = (rank - from) * bucket.examples.len() as u64 / bucket.count;
            Some(bucket.examples.get(index as usize)?.listed(reporter))
        });
        let (_, bucket) = find(count * thousandths / 1000);
        Percentile {
            api: api.to_owned(),
            percentile: thousandths as f64 / 10.0,
            us: bucket.total_us / bucket.count,
            request_count: count,
            examples: examples.collect(),
        }
    });
    percentiles.collect()
}
