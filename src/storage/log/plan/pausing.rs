//! Decides whether rounds pause for their producers.
//!
//! A pause makes the writes larger, and leaves the disk idle. A cloud volume makes up for that time
//! and a local disk does not, which no completion shows. So the other choice is tried at intervals.

use std::time::Duration;

/// The choices are compared by periods of this length.
const PERIOD: Duration = Duration::from_millis(500);

/// The periods before a trial of the choice that was just left, and after a trial that has lost.
const CONFIRMING_PERIOD_COUNT: u32 = 2;
const SETTLED_PERIOD_COUNT: u32 = 40;

/// The weight of a period in the rate of the current choice.
const PERIOD_WEIGHT: f64 = 0.5;

/// Pausing saves the disk work, so it is kept unless it leaves less than this share of the rate.
/// A period has only about ten rounds, so smaller differences are noise.
const PAUSED_RATE_MIN: f64 = 0.92;

#[derive(Clone, Copy, Debug)]
enum Phase {
    Keeping { period_count: u32 },
    Trying,
}

pub(super) struct Pausing {
    /// The choice, except during a trial.
    is_chosen: bool,
    /// The batch bytes per second that it has had lately.
    rate: Option<f64>,
    phase: Phase,
    period_size: u64,
    period_time: Duration,
}

impl Pausing {
    pub(super) fn new() -> Pausing {
        Pausing {
            is_chosen: false,
            rate: None,
            phase: Phase::Keeping { period_count: 1 },
            period_size: 0,
            period_time: Duration::ZERO,
        }
    }

    pub(super) fn is_on(&self) -> bool {
        self.is_chosen != matches!(self.phase, Phase::Trying)
    }

    /// Adds the batch bytes of a sample with rounds.
    pub(super) fn add(&mut self, size: u64, time: Duration) {
        self.period_size += size;
        self.period_time += time;
        if self.period_time >= PERIOD {
            let time = std::mem::take(&mut self.period_time);
            let size = std::mem::take(&mut self.period_size);
            self.end_period(size as f64 / time.as_secs_f64());
        }
    }

    fn end_period(&mut self, rate: f64) {
        let usual = self.rate.unwrap_or(rate);
        let (paused, unpaused) = if self.is_chosen {
            (usual, rate)
        } else {
            (rate, usual)
        };
        self.phase = match self.phase {
            Phase::Keeping { period_count } => {
                self.rate = Some(usual + PERIOD_WEIGHT * (rate - usual));
                match period_count - 1 {
                    0 => Phase::Trying,
                    period_count => Phase::Keeping { period_count },
                }
            }
            Phase::Trying if self.is_chosen == (paused >= unpaused * PAUSED_RATE_MIN) => {
                Phase::Keeping {
                    period_count: SETTLED_PERIOD_COUNT,
                }
            }
            Phase::Trying => {
                self.is_chosen = !self.is_chosen;
                self.rate = Some(rate);
                Phase::Keeping {
                    period_count: CONFIRMING_PERIOD_COUNT,
                }
            }
        };
    }
}
