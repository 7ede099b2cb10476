//! Distinguishes a disk that the broker keeps busy from one that is slow, by its operations during
//! a wait.
//!
//! A busy disk has a queue, completes operations steadily, and does more than it does without a
//! queue. A slow disk lacks at least one of these signs.
//!
//! # Non-obvious
//! - A disk can also be full without a queue. A usual rate therefore counts as busy if a slower
//!   disk could not have reached it: the queue's first operation was quick for its size, or the
//!   work is one that waits for its own operations.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use ringlog_protocol::metrics::{Event, EventKind, Work};
use ringlog_protocol::types::Monotonic;

/// Cloud volumes count a larger transfer as several operations.
pub(super) const OPERATION_SIZE_MAX: u32 = 256 << 10;

/// When works are compared, a smaller operation costs as much as one of this size.
const COSTED_SIZE_MIN: u32 = 32 << 10;

/// No working disk is busy below both rates.
const BUSY_RATES_MIN: Rates = Rates {
    bytes: 10e6,
    operations: 400.0,
};

/// Fewer operations show no rate.
const OPERATION_COUNT_MIN: u64 = 5;

/// A busy disk has this many operations in flight on average.
const DEPTH_MIN: f64 = 1.5;

/// A busy disk does this much more than usual, or this much if a slower one could not.
const BUSY_FACTOR_MIN: f64 = 1.3;
const FULL_FACTOR_MIN: f64 = 0.8;

/// After a stall, more operations than this complete together.
const PILED_COUNT_MIN: usize = 4;

/// Other work than the records is named if it is this share of the load.
const OTHER_SHARE_MIN: f64 = 1.0 / 3.0;

/// A transfer has waited in a queue if it took this many round trips, and this much more. A durable
/// write also waits for the file system's log.
const READ_TRIPS_MAX: u32 = 2;
const WRITE_TRIPS_MAX: u32 = 4;
const QUEUE_US_MIN: u32 = 2000;

/// The usual rates are those of periods of this length in which few operations waited.
pub(super) const PERIOD: Duration = Duration::from_millis(100);
const CALM_QUEUED_SHARE_MAX: f64 = 0.1;
const PERIOD_WEIGHT: f64 = 0.25;

/// Per second.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub(super) struct Rates {
    pub(super) bytes: f64,
    pub(super) operations: f64,
}

impl Rates {
    fn exceed(self, other: Rates, factor: f64) -> bool {
        self.bytes > other.bytes * factor || self.operations > other.operations * factor
    }
}

/// What a disk did while it was busy.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Load {
    pub(super) rates: Rates,
    /// The main work, and its share of the load.
    pub(super) work: Work,
    pub(super) share: f64,
    pub(super) is_mostly_reads: bool,
}

/// How a disk behaves without a queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usual {
    /// The time of its shortest write.
    round_trip_us: u32,
    rates: Rates,
}

impl Default for Usual {
    fn default() -> Usual {
        Usual {
            round_trip_us: u32::MAX,
            rates: Rates::default(),
        }
    }
}

fn operation_count(event: &Event) -> u64 {
    event.size.div_ceil(OPERATION_SIZE_MAX).max(1).into()
}

/// The sums of some disk operations.
#[derive(Default)]
struct Totals {
    size: u64,
    read_size: u64,
    operation_count: u64,
    transfer_count: u64,
    queued_count: u64,
}

impl Totals {
    fn rates(&self, time: Duration) -> Rates {
        Rates {
            bytes: self.size as f64 / time.as_secs_f64(),
            operations: self.operation_count as f64 / time.as_secs_f64(),
        }
    }

    fn queued_share(&self) -> f64 {
        self.queued_count as f64 / self.transfer_count.max(1) as f64
    }
}

impl Usual {
    /// Returns by how much an operation took longer than it would without a queue.
    fn excess_us(&self, event: &Event) -> u32 {
        let trip_count = match event.kind {
            EventKind::Read => READ_TRIPS_MAX,
            _ => WRITE_TRIPS_MAX,
        };
        let usual_us = self.round_trip_us.saturating_mul(trip_count);
        event
            .us
            .saturating_sub(usual_us)
            .saturating_sub(QUEUE_US_MIN)
    }

    fn totals<'a>(&self, events: impl Iterator<Item = &'a Event>) -> Totals {
        let mut totals = Totals::default();
        for event in events {
            let count = operation_count(event);
            totals.size += u64::from(event.size);
            totals.operation_count += count;
            if event.kind == EventKind::Read {
                totals.read_size += u64::from(event.size);
            }
            if event.kind != EventKind::Flush {
                totals.transfer_count += count;
                totals.queued_count += count * u64::from(self.excess_us(event) > 0);
            }
        }
        totals
    }

    /// Learns from the disk's operations that have ended in one [`PERIOD`].
    pub(super) fn add_period<'a>(&mut self, events: impl Iterator<Item = &'a Event> + Clone) {
        let writes = events.clone().filter(|it| it.kind == EventKind::Write);
        self.round_trip_us = writes.fold(self.round_trip_us, |us, it| us.min(it.us));
        let totals = self.totals(events);
        if totals.queued_share() <= CALM_QUEUED_SHARE_MAX {
            let rates = totals.rates(PERIOD);
            self.rates.bytes += PERIOD_WEIGHT * (rates.bytes - self.rates.bytes);
            self.rates.operations += PERIOD_WEIGHT * (rates.operations - self.rates.operations);
        }
    }

    /// Leaves out the first operation if the others take most of `span`, because it began earlier.
    fn steady_rates(&self, ended: &[Event], span: &Range<Monotonic>) -> Rates {
        let (time, later_time) = (span.end.since(span.start), span.end.since(ended[0].end));
        let all = self.totals(ended.iter()).rates(time);
        let later = self.totals(ended[1..].iter()).rates(later_time);
        if later_time >= time / 2 && later.bytes < all.bytes {
            later
        } else {
            all
        }
    }

    /// Returns the load if the disk was busy. `events` are its operations that overlap `span`, in
    /// the order of their ends.
    pub(super) fn judge(&self, events: &[Event], span: &Range<Monotonic>) -> Option<Load> {
        let time = span.end.since(span.start);
        let ended = &events[..events.partition_point(|it| it.end <= span.end)];
        let totals = self.totals(ended.iter());
        let (first, mut rates) = (ended.first()?, totals.rates(time));
        // The disk may have done part of the first operation earlier, so use the lowest rates.
        let earlier = 1.0 - first.overlap_us(span) as f64 / f64::from(first.us.max(1));
        rates.bytes -= earlier * f64::from(first.size) / time.as_secs_f64();
        rates.operations -= earlier * operation_count(first) as f64 / time.as_secs_f64();
        let is_quick =
            f64::from(self.excess_us(first)) * rates.bytes <= 1e6 * f64::from(first.size);
        let (work, share) = main_work(ended)?;
        let is_paced_by_disk = !matches!(work, Work::Records | Work::SecondWrites);
        let is_full =
            (is_quick || is_paced_by_disk) && rates.bytes >= FULL_FACTOR_MIN * self.rates.bytes;
        let flying_us: u64 = events.iter().map(|it| it.overlap_us(span)).sum();
        let is_busy = totals.operation_count >= OPERATION_COUNT_MIN
            && totals.queued_share() >= 0.5
            && flying_us as f64 >= DEPTH_MIN * time.as_micros() as f64
            && rates.exceed(BUSY_RATES_MIN, 1.0)
            && (is_full || rates.exceed(self.rates, BUSY_FACTOR_MIN))
            && !has_stalled(ended, span, totals.size);
        is_busy.then(|| Load {
            rates: self.steady_rates(ended, span),
            work,
            share,
            is_mostly_reads: totals.read_size > 2 * (totals.size - totals.read_size),
        })
    }
}

/// Returns whether operations piled up for half of `span`, and no large one explains that.
fn has_stalled(ended: &[Event], span: &Range<Monotonic>, size: u64) -> bool {
    let time = span.end.since(span.start);
    let previous_ends = [span.start]
        .into_iter()
        .chain(ended.iter().map(|it| it.end));
    let gaps = ended.iter().zip(previous_ends);
    let gaps = gaps.map(|(event, previous)| event.end.since(previous.max(event.start())));
    let Some((gap, index)) = gaps.zip(0..).max() else {
        return false;
    };
    let piled = &ended[index..];
    let largest = piled.iter().map(|it| it.size).max().unwrap_or(0);
    let explained = time.mul_f64(2.0 * f64::from(largest) / size.max(1) as f64);
    gap >= time / 2 && piled.len() > PILED_COUNT_MIN && explained < gap
}

/// Prefers other work to the records, because an operator can change that.
fn main_work(ended: &[Event]) -> Option<(Work, f64)> {
    let mut costs = BTreeMap::<Option<Work>, f64>::new();
    for event in ended {
        *costs.entry(event.work).or_default() += f64::from(event.size.max(COSTED_SIZE_MIN));
    }
    let total: f64 = costs.values().sum();
    let records_share = costs.remove(&Some(Work::Records)).unwrap_or(0.0) / total;
    if 1.0 - records_share < OTHER_SHARE_MIN {
        return Some((Work::Records, records_share));
    }
    let (work, cost) = costs.into_iter().max_by(|a, b| a.1.total_cmp(&b.1))?;
    Some((work?, cost / total))
}
