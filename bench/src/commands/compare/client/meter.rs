//! The rate and the broker's CPU time of an interval.

use std::time::{Duration, Instant};

use serde::Serialize;

use crate::commands::compare::process::total_cpu_time;
use crate::environment::host::StealClock;
use crate::measurement::rate::RateReport;

/// The start of an interval.
pub(super) struct Meter<'a> {
    process_ids: &'a [u32],
    started: Instant,
    cpu: Option<Duration>,
    steal: StealClock,
}

/// A measured interval. The fields have the same names as in the report of `bench produce`.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Interval {
    pub(super) rate: RateReport,
    pub(super) cpu: Cpu,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Cpu {
    pub(super) broker_ms_per_mb: Option<f64>,
    pub(super) steal_percent: f64,
}

/// The result of a producer.
pub(super) struct Produced {
    /// The client's name and version.
    pub(super) client: String,
    /// All acknowledged records, including the warm-up.
    pub(super) record_count: u64,
    pub(super) measured: Interval,
    pub(super) record_us: Option<Percentiles>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct Percentiles {
    pub(super) p50: f64,
    pub(super) p99: f64,
}

impl Meter<'_> {
    pub(super) fn start(process_ids: &[u32]) -> Meter<'_> {
        Meter {
            process_ids,
            started: Instant::now(),
            cpu: total_cpu_time(process_ids),
            steal: StealClock::now(),
        }
    }

    /// Returns the interval from the start until now, in which `record_count` records were moved.
    pub(super) fn read(&self, record_count: u64, record_size: u64) -> Interval {
        let (bytes, elapsed) = (record_count * record_size, self.started.elapsed());
        let cpu = total_cpu_time(self.process_ids).zip(self.cpu);
        let used = cpu.map(|(now, before)| now.saturating_sub(before));
        Interval {
            rate: RateReport::new(record_count, bytes, elapsed.as_secs_f64(), &[]),
            cpu: Cpu {
                broker_ms_per_mb: used.and_then(|used| ms_per_mb(used, bytes)),
                steal_percent: StealClock::now().percent_since(self.steal),
            },
        }
    }
}

pub(super) fn ms_per_mb(cpu: Duration, bytes: u64) -> Option<f64> {
    (bytes > 0).then(|| cpu.as_nanos() as f64 / bytes as f64)
}
