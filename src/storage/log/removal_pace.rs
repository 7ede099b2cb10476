//! Decides how much of a deleted file is freed at a time.
//!
//! Small steps keep flushes fast, so they stay small while removal keeps up, also with a long
//! backlog. They grow only if more comes due during a removal than that removal frees.

use std::time::Duration;

/// A flush waits for what was freed before it.
pub(super) const STEP_SIZE_MIN: u64 = 1 << 20;

/// The default of `log.segment.delete.step.max.bytes`.
const STEP_SIZE_MAX: u64 = 64 << 20;

/// The shortest pause between two steps. Otherwise a pause is as long as the previous step, so that
/// the device is free half of the time.
const PAUSE_MIN: Duration = Duration::from_micros(600);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Pace {
    pub(super) step_size: u64,
    step_size_max: u64,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace::up_to(STEP_SIZE_MAX)
    }
}

impl Pace {
    pub(super) fn up_to(step_size_max: u64) -> Pace {
        Pace {
            step_size: STEP_SIZE_MIN,
            step_size_max: step_size_max.max(STEP_SIZE_MIN),
        }
    }

    /// The pace while space is low.
    pub(super) fn hurried(self) -> Pace {
        Pace {
            step_size: self.step_size_max,
            ..self
        }
    }

    /// Returns the pause after a step that took `time`. The largest steps have none, unless they
    /// are also the smallest.
    pub(super) fn pause(self, time: Duration) -> Option<Duration> {
        let has_pause = self.step_size < self.step_size_max || self.step_size == STEP_SIZE_MIN;
        has_pause.then(|| time.max(PAUSE_MIN))
    }

    /// Returns the pace after a removal, during which `arrived_size` more bytes came due.
    pub(super) fn after(self, freed_size: u64, arrived_size: u64, has_backlog: bool) -> Pace {
        let step_size = if freed_size > STEP_SIZE_MIN && arrived_size >= freed_size {
            self.step_size * 2
        } else if has_backlog {
            self.step_size
        } else {
            self.step_size / 2
        };
        Pace {
            step_size: step_size.clamp(STEP_SIZE_MIN, self.step_size_max),
            ..self
        }
    }
}
