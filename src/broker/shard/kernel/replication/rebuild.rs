//! Leaves part of the disk to producers while a broker copies a backlog, as after a disk's
//! replacement.
//!
//! The copies run at full speed for a short time. If in-sync replicas were slow meanwhile, they
//! then get a fixed share of that speed. So they take less than twice as long on any hardware.

use std::time::Duration;

use ringlog_protocol::types::Monotonic;

const MEASURED_TIME: Duration = Duration::from_secs(2);

/// Meanwhile a response has the bytes of this time, but at least this many.
const RESPONSE_TIME: Duration = Duration::from_millis(200);
const RESPONSE_SIZE_MIN: usize = 1 << 20;

/// The paced time doubles between these, because the first measurements compete with the startup.
const PACED_TIME_MIN: Duration = Duration::from_secs(8);
const PACED_TIME_MAX: Duration = Duration::from_secs(32);

/// Paced copies gain on their leaders at this share of the measured speed.
const SHARE: f64 = 0.6;

/// A write of an in-sync follower that takes this long delays producers.
pub(in crate::shard) const SLOW_WRITE_TIME: Duration = Duration::from_millis(25);

/// One for each broker.
#[derive(Debug, Default)]
pub(in crate::shard) struct Rebuild {
    phase: Phase,
    /// The length of the last paced phase, or zero after a measurement that needed none.
    paced_time: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
enum Phase {
    #[default]
    Idle,
    Measuring(Measurement),
    Paced {
        until: Monotonic,
        bytes_per_second: u64,
    },
}

#[derive(Clone, Copy, Debug, Default)]
struct Measurement {
    began: Monotonic,
    stored_size: u64,
    /// The bytes that the leaders have appended to the same partitions.
    inflow_size: u64,
    delays_producers: bool,
}

impl Phase {
    fn starting(now: Monotonic) -> Phase {
        Phase::Measuring(Measurement {
            began: now,
            ..Measurement::default()
        })
    }
}

impl Measurement {
    /// Returns the bytes per second for the copies, if they need a limit.
    fn paced_rate(self, now: Monotonic) -> Option<u64> {
        let time = now.since(self.began);
        let gain = self.stored_size.saturating_sub(self.inflow_size) as f64;
        let size = self.inflow_size as f64 + gain * SHARE;
        // A longer time means that the copies had stopped.
        let is_needed = self.delays_producers && gain > 0.0 && time < 2 * MEASURED_TIME;
        is_needed.then(|| (size / time.as_secs_f64()).ceil() as u64)
    }
}

impl Rebuild {
    /// Counts the bytes that copies have stored, and those that their leaders have appended.
    pub(super) fn record(&mut self, now: Monotonic, stored_size: u64, inflow_size: u64) {
        match &mut self.phase {
            Phase::Idle if stored_size > 0 => self.phase = Phase::starting(now),
            Phase::Measuring(measurement) => {
                measurement.stored_size += stored_size;
                measurement.inflow_size += inflow_size;
            }
            Phase::Idle | Phase::Paced { .. } => {}
        }
    }

    /// Records that an in-sync follower has needed [`SLOW_WRITE_TIME`] for a write.
    pub(in crate::shard) fn producers_waited(&mut self) {
        if let Phase::Measuring(measurement) = &mut self.phase {
            measurement.delays_producers = true;
        }
    }

    /// Returns the size limit of a response during a measurement that producers notice. Larger ones
    /// would keep the disk busy long after it.
    pub(super) fn response_size_max(&self, now: Monotonic) -> Option<usize> {
        let Phase::Measuring(measurement) = self.phase else {
            return None;
        };
        let time = now.since(measurement.began).max(RESPONSE_TIME);
        let size = measurement.stored_size as f64 * RESPONSE_TIME.div_duration_f64(time);
        let is_noticed = measurement.delays_producers || !self.paced_time.is_zero();
        is_noticed.then_some((size as usize).max(RESPONSE_SIZE_MIN))
    }

    /// Returns the bytes per second that all copies together may take, if they are paced.
    pub(super) fn rate(&mut self, now: Monotonic) -> Option<u64> {
        match self.phase {
            Phase::Measuring(measurement) if now.since(measurement.began) >= MEASURED_TIME => {
                logging::debug!(?measurement, "measured the speed of copies");
                let Some(bytes_per_second) = measurement.paced_rate(now) else {
                    *self = Rebuild::default();
                    return None;
                };
                self.paced_time = (2 * self.paced_time).clamp(PACED_TIME_MIN, PACED_TIME_MAX);
                self.phase = Phase::Paced {
                    until: now + self.paced_time,
                    bytes_per_second,
                };
                Some(bytes_per_second)
            }
            Phase::Paced {
                until,
                bytes_per_second,
            } if now < until => Some(bytes_per_second),
            Phase::Paced { .. } => {
                self.phase = Phase::starting(now);
                None
            }
            Phase::Idle | Phase::Measuring(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds that a disk of 1,000 bytes a second needs to catch up by 100,000 bytes.
    fn copy_seconds(inflow: u64, delays_producers: bool) -> u64 {
        let (mut rebuild, mut lag) = (Rebuild::default(), 1_000_000);
        for tenth in 0..100_000 {
            let now = Monotonic(0) + Duration::from_millis(100 * tenth);
            let rate = rebuild.rate(now).unwrap_or(1_000);
            assert!(rate >= inflow, "{rebuild:?}");
            rebuild.record(now, rate / 10, inflow / 10);
            if delays_producers {
                rebuild.producers_waited();
            }
            lag -= i64::try_from(rate - inflow).unwrap();
            if lag <= 0 {
                return tenth / 10;
            }
        }
        panic!("the copy does not end");
    }

    #[test]
    fn a_copy_that_delays_producers_takes_less_than_twice_as_long() {
        for inflow in [0, 100, 500, 900] {
            let (full, paced) = (copy_seconds(inflow, false), copy_seconds(inflow, true));
            assert!(full.abs_diff(100_000 / (1_000 - inflow)) <= 1, "{full}");
            assert!((full * 5 / 4..full * 2).contains(&paced), "{full} {paced}");
        }
    }
}
