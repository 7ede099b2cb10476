//! Turns each sample of a disk's traffic into the plan for the next one.

use std::ops::AddAssign;
use std::time::Duration;

use ringlog_base::metrics::DiskReport;
use ringlog_runtime::io::Transfers;

use super::estimate::{Estimate, Rates, StatedLimits};
use super::lanes::{LARGE_SIZE_MIN, Plan, RoundPlan, Route};
use super::pausing::Pausing;

/// The shortest sample.
pub(in crate::log) const SAMPLE_TIME: Duration = Duration::from_millis(60);

/// The disk was the limit if it worked for this share of a sample, and this share of the bytes
/// waited in its queue. It had no queue if fewer than the third share did.
const SATURATED_BUSY_MIN: f64 = 0.7;
const SATURATED_QUEUED_MIN: f64 = 0.5;
const UNQUEUED_MAX: f64 = 1.0 / 16.0;

/// Rounds begin when the journal's route would use the first share of the disk. If that route
/// writes bytes twice there, they end only below the second.
const ROUNDS_LOAD_MIN: f64 = 0.85;
const SPARE_LOAD_MAX: f64 = 0.7;

/// A flush is slow if it takes this much longer than a write. A round syncs many files, which takes
/// several flushes in a row, so writing twice is faster then.
const SLOW_FLUSH_MIN: Duration = Duration::from_micros(500);

/// The journal saves a large batch two round trips, and costs it a copy at about this rate.
const COPIED_BYTES_PER_SECOND: f64 = 1e9;

/// So the journal takes large batches while fewer bytes are in flight than that time can copy,
/// within these bounds. It keeps them up to this multiple, because it adds to those bytes.
const LIGHT_SIZE_MIN: f64 = 192e3;
const LIGHT_SIZE_MAX: f64 = 8e6;
const HEAVY_FACTOR: f64 = 2.7;

/// The load must have been light for this long, in at least two samples that could have had a large
/// batch. An idle disk says nothing about the next load.
const LIGHT_TIME_MIN: Duration = Duration::from_millis(300);

/// The weight of a new sample in the averages. One quiet sample may be the pause before a burst.
const SAMPLE_WEIGHT: f64 = 0.25;

/// What shards have appended and what their disk has completed.
#[derive(Clone, Copy, Default, Debug)]
pub(in crate::log) struct Traffic {
    pub(in crate::log) transfers: Transfers,
    pub(in crate::log) batch_size: u64,
    /// The batch bytes that a journal on this disk takes when there are no rounds.
    pub(in crate::log) routed_size: u64,
    /// A batch has found a ring full, so the segment writes are behind.
    pub(in crate::log) is_ring_full: bool,
}

impl AddAssign for Traffic {
    fn add_assign(&mut self, other: Traffic) {
        self.transfers += other.transfers;
        self.batch_size += other.batch_size;
        self.is_ring_full |= other.is_ring_full;
        self.routed_size += other.routed_size;
    }
}

/// Moving averages of figures per second.
#[derive(Clone, Copy, Default)]
struct Averages {
    size: f64,
    operation_count: f64,
    /// The bandwidth that the load would need without rounds.
    demand: f64,
    written_size: f64,
    batch_size: f64,
    /// The mean bytes in flight. It follows a rise at once.
    flying_size: f64,
}

impl Averages {
    fn rates(&self) -> Rates {
        Rates {
            bytes: self.size,
            operations: self.operation_count,
        }
    }

    fn add(&mut self, sample: Averages, time: Duration) {
        let weight = 1.0 - (1.0 - SAMPLE_WEIGHT).powf(time.div_duration_f64(SAMPLE_TIME));
        let mix = |average: f64, value: f64| average + weight * (value - average);
        *self = Averages {
            size: mix(self.size, sample.size),
            operation_count: mix(self.operation_count, sample.operation_count),
            demand: mix(self.demand, sample.demand),
            written_size: mix(self.written_size, sample.written_size),
            batch_size: mix(self.batch_size, sample.batch_size),
            flying_size: mix(self.flying_size, sample.flying_size).max(sample.flying_size),
        };
    }
}

pub(in crate::log) struct Planner {
    estimate: Estimate,
    averages: Averages,
    pausing: Pausing,
    light_time: Duration,
    /// The shortest that was measured before any load.
    flush_time: Option<Duration>,
    plan: Plan,
}

impl Planner {
    /// A disk with a stated bandwidth counts as busy until the first sample, because a restarted
    /// broker meets the load that has waited for it.
    pub(in crate::log) fn new(stated: StatedLimits) -> Planner {
        let mut planner = Planner {
            estimate: Estimate::new(stated),
            averages: Averages::default(),
            pausing: Pausing::new(),
            light_time: Duration::ZERO,
            flush_time: None,
            plan: Plan::default(),
        };
        planner.plan.rounds = planner.rounds(f64::INFINITY, false, Duration::ZERO);
        planner
    }

    pub(in crate::log) fn plan(&self) -> Plan {
        self.plan
    }

    pub(in crate::log) fn add_flush_time(&mut self, time: Duration) {
        self.flush_time = Some(self.flush_time.map_or(time, |it| it.min(time)));
    }

    /// Returns the time of a flush if it rules out rounds. A stated bandwidth asks for them anyway.
    pub(in crate::log) fn slow_flush_time(&self, round_trip: Duration) -> Option<Duration> {
        let is_slow = |time: &Duration| *time > round_trip + SLOW_FLUSH_MIN;
        let flush_time = self.flush_time.filter(is_slow);
        flush_time.filter(|_| !self.estimate.is_bandwidth_stated())
    }

    /// Adds a sample of length `time`, in which the busiest shard used the disk for `busy_time`.
    pub(in crate::log) fn step(
        &mut self,
        traffic: Traffic,
        time: Duration,
        busy_time: Duration,
        round_trip: Duration,
    ) {
        let transfers = traffic.transfers;
        let queued = transfers.queued_size as f64 / transfers.size.max(1) as f64;
        let is_busy = busy_time.div_duration_f64(time) >= SATURATED_BUSY_MIN;
        let is_saturated = is_busy && queued >= SATURATED_QUEUED_MIN;
        if is_saturated {
            if self.plan.rounds.is_none() && traffic.routed_size > 0 {
                self.estimate.withdraw_raises(transfers, time);
            }
            self.estimate.add_saturated(transfers, time);
        } else {
            let is_too_low = self.plan.rounds.is_some() && queued < UNQUEUED_MAX;
            self.estimate.add_unsaturated(transfers, time, is_too_low);
        }
        let rate = |size: u64| size as f64 / time.as_secs_f64();
        let mut demand = rate(traffic.batch_size + traffic.routed_size + transfers.read_size);
        // Producers that wait for a long round send nothing for several samples.
        if traffic.is_ring_full || (is_saturated && self.plan.rounds.is_some()) {
            demand = demand.max(self.estimate.bandwidth().unwrap_or_default());
        }
        let sample = Averages {
            size: rate(transfers.size),
            operation_count: rate(transfers.operation_count),
            demand,
            written_size: rate(transfers.size - transfers.read_size),
            batch_size: rate(traffic.batch_size),
            flying_size: transfers.size_seconds / time.as_secs_f64(),
        };
        self.averages.add(sample, time);
        if self.plan.rounds.is_some() {
            self.pausing.add(traffic.batch_size, time);
        }
        if traffic.batch_size >= LARGE_SIZE_MIN as u64 {
            self.light_time += time.min(LIGHT_TIME_MIN / 2);
        }
        let is_routed = traffic.routed_size > 0 || traffic.batch_size == 0;
        self.plan = Plan {
            route: self.route(round_trip),
            rounds: self.rounds(demand, is_routed, round_trip),
        };
    }

    fn route(&mut self, round_trip: Duration) -> Route {
        let copied_size = 2.0 * round_trip.as_secs_f64() * COPIED_BYTES_PER_SECOND;
        let light_size = copied_size.clamp(LIGHT_SIZE_MIN, LIGHT_SIZE_MAX);
        let size_max = if self.plan.route == Route::Medium {
            light_size
        } else {
            light_size * HEAVY_FACTOR
        };
        if self.averages.flying_size >= size_max {
            self.light_time = Duration::ZERO;
        }
        if self.light_time < LIGHT_TIME_MIN {
            Route::Medium
        } else if light_size < LIGHT_SIZE_MIN * HEAVY_FACTOR {
            Route::Large
        } else {
            Route::All
        }
    }

    fn rounds(&self, demand: f64, is_routed: bool, round_trip: Duration) -> Option<RoundPlan> {
        let bandwidth = self.estimate.bandwidth()?;
        if self.slow_flush_time(round_trip).is_some() {
            return None;
        }
        let spare_load = if is_routed {
            SPARE_LOAD_MAX
        } else {
            ROUNDS_LOAD_MIN
        };
        let is_limit = if self.plan.rounds.is_some() {
            self.averages.demand.max(demand) >= bandwidth * spare_load
        } else {
            demand >= bandwidth * ROUNDS_LOAD_MIN
        };
        let break_even_size = self.estimate.break_even_size();
        // Without pauses, many writes are smaller than the mean.
        let plentiful_size = break_even_size * if self.pausing.is_on() { 1.0 } else { 2.0 };
        is_limit.then(|| RoundPlan {
            bandwidth,
            break_even_size: break_even_size as u64,
            lacks_operations: self.averages.rates().mean_size() < plentiful_size,
            has_pauses: self.pausing.is_on(),
            round_trip,
        })
    }

    pub(in crate::log) fn report(&self) -> DiskReport {
        let (averages, bandwidth) = (self.averages, self.estimate.bandwidth());
        let cost = averages.rates().cost(self.estimate.break_even_size());
        DiskReport {
            bytes_per_second: bandwidth.unwrap_or_default(),
            operations_per_second: bandwidth.unwrap_or_default() / self.estimate.break_even_size(),
            busy_ratio: bandwidth.map_or(0.0, |it| (cost / it).min(1.0)),
            write_amplification: if averages.batch_size >= 1.0 {
                averages.written_size / averages.batch_size
            } else {
                0.0
            },
        }
    }
}
