//! When a producer's records are due at a fixed rate.
//!
//! The producers take turns, so together they send on the schedule of a single one.

use std::time::Duration;

/// Due times are rounded up to a tick, because waiting for each record of a fast load would cost
/// more than sending it.
const TICK_US: u128 = 250;
const TICKS_PER_SECOND: u128 = 1_000_000 / TICK_US;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    /// Records per second of all producers.
    pub(crate) rate: u64,
    pub(crate) producer: usize,
    pub(crate) producer_count: usize,
}

/// The records of one producer that are due at the same tick. There is at least one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Burst {
    /// From the start of the load.
    pub(crate) at: Duration,
    /// The number of the producer's records that are due by then.
    pub(crate) due_count: u64,
}

impl Schedule {
    pub(crate) fn burst_after(&self, sent_count: u64) -> Burst {
        let (rate, producer) = (u128::from(self.rate), self.producer as u128);
        let producer_count = self.producer_count as u128;
        let rank = u128::from(sent_count) * producer_count + producer + 1;
        let tick = (rank * TICKS_PER_SECOND).div_ceil(rate);
        let total = tick * rate / TICKS_PER_SECOND;
        Burst {
            at: Duration::from_micros((tick * TICK_US) as u64),
            due_count: (total - producer).div_ceil(producer_count) as u64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the due times of all producers' records in the first second.
    fn due_times(rate: u64, producer_count: usize) -> Vec<Duration> {
        let mut times = Vec::new();
        for producer in 0..producer_count {
            let schedule = Schedule {
                rate,
                producer,
                producer_count,
            };
            let (mut burst, mut sent_count) = (schedule.burst_after(0), 0);
            while burst.at <= Duration::from_secs(1) {
                assert!(burst.due_count > sent_count, "a wake-up without a record");
                times.extend((sent_count..burst.due_count).map(|_| burst.at));
                (sent_count, burst) = (burst.due_count, schedule.burst_after(burst.due_count));
            }
        }
        times.sort();
        times
    }

    #[test]
    fn any_number_of_producers_has_the_schedule_of_one() {
        let even = Vec::from_iter((1..=40).map(|it| Duration::from_millis(25 * it)));
        assert_eq!(due_times(40, 20), even);
        for rate in [1, 5000, 19_532] {
            let alone = due_times(rate, 1);
            assert_eq!(alone.len() as u64, rate);
            for count in [2, 50, 1000] {
                assert_eq!(due_times(rate, count), alone);
            }
        }
    }

    #[test]
    fn the_schedule_is_exact_after_a_month() {
        let (rate, seconds) = (10_000_000, 30 * 86_400);
        let burst = Schedule {
            rate,
            producer: 0,
            producer_count: 1,
        }
        .burst_after(rate * seconds - 1);
        assert_eq!(
            (burst.at, burst.due_count),
            (Duration::from_secs(seconds), rate * seconds)
        );
    }
}
