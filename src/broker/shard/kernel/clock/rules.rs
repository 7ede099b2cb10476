//! Decides whether data may be deleted for its age. These functions have no I/O and no clock.
//!
//! Every reference is a [`ClockReading`], which the monotonic clock carries forward. A decision
//! therefore sees a jump in the very reading that it judges, and no detector can lag behind it.

use std::time::Duration;

use ringlog_config::Settings;
use ringlog_controller::quorum::VoterClocks;
use ringlog_protocol::types::{ClockReading, Timestamp};

/// Forward steps within this time add up to one jump.
const STEP_WINDOW: Duration = Duration::from_hours(24);

/// The longest plausible stop: longer than a holiday weekend, and shorter than the default
/// retention of seven days. Any time beyond it counts as a jump.
const STOP_MS_MAX: i64 = 5 * 24 * 3_600_000;

/// A pause is saved in this many steps, and at least this often. A crash repeats at most one step.
const SAVE_STEP_COUNT: u32 = 100;
const SAVE_STEP_MAX: Duration = Duration::from_mins(1);

/// The `log.retention.clock.*` settings.
#[derive(Clone, Copy)]
pub(super) struct ClockSettings {
    pub(super) is_enabled: bool,
    pub(super) jump_pause: Duration,
}

impl ClockSettings {
    pub(super) fn of(broker: &Settings) -> ClockSettings {
        let pause_ms = broker.number("log.retention.clock.jump.pause.ms");
        ClockSettings {
            is_enabled: broker.boolean("log.retention.clock.check.enable"),
            jump_pause: Duration::from_millis(pause_ms.unsigned_abs()),
        }
    }
}

/// Only `Trusted` allows deletion by time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Trusted,
    /// The node is starting, and has yet to load its settings or to hear from the voters.
    Unchecked,
    /// The clock is at least `lead_ms` ahead of most voters' clocks.
    Ahead {
        lead_ms: i64,
    },
    /// The clock has jumped forward, and the pause lasts for `left`.
    Jumped {
        lead_ms: i64,
        left: Duration,
    },
}

/// The state that outlives the process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SavedClock {
    pub(super) wall: Timestamp,
    pub(super) pause: Option<SavedPause>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct SavedPause {
    /// How far the clock is ahead of the last trusted one.
    pub(super) lead_ms: i64,
    /// The running time since the latest jump.
    pub(super) elapsed: Duration,
}

impl SavedClock {
    /// Stands for a corrupt file, and makes any clock implausible.
    pub(super) const UNKNOWN: SavedClock = SavedClock {
        wall: 0,
        pause: None,
    };

    /// Returns whether `current` must replace it. A pause is saved after each `step`.
    pub(super) fn is_outdated(self, current: SavedClock, step: Duration) -> bool {
        let has_pause_changed = match (self.pause, current.pause) {
            (Some(old), Some(new)) => old.elapsed.abs_diff(new.elapsed) > step,
            (old, new) => old != new,
        };
        let distance_ms = self.wall.abs_diff(current.wall);
        has_pause_changed || distance_ms > ClockReading::TOLERANCE_MS.unsigned_abs()
    }
}

/// The latest jump, while its pause lasts.
#[derive(Clone, Copy)]
struct Jump {
    /// The first reading after it in this process.
    first: ClockReading,
    /// How long earlier processes have paused for it.
    earlier: Duration,
}

impl Jump {
    fn new(first: ClockReading) -> Jump {
        let earlier = Duration::ZERO;
        Jump { first, earlier }
    }

    fn elapsed(self, now: ClockReading) -> Duration {
        self.earlier.saturating_add(now.at.since(self.first.at))
    }
}

#[derive(Default)]
pub(super) struct ClockCheck {
    /// `None` until the dynamic settings are loaded. The static ones must not end a pause.
    pub(super) settings: Option<ClockSettings>,
    pub(super) voters: VoterClocks,
    /// The trusted reading against which jumps are measured.
    baseline: Option<ClockReading>,
    jump: Option<Jump>,
}

impl ClockCheck {
    /// Continues from the last run. It must precede the settings.
    ///
    /// The stop is assumed to have lasted as long as the clock says, within the plausible range. A
    /// clock that was set back meanwhile ends a pause only if it is near the last trusted time.
    pub(super) fn restore(&mut self, saved: SavedClock, now: ClockReading) {
        assert!(
            self.settings.is_none(),
            "the clock has been trusted already"
        );
        let start = self.baseline.unwrap_or(now);
        let stop_ms = start.wall.saturating_sub(saved.wall).clamp(0, STOP_MS_MAX);
        let expected = ClockReading {
            wall: saved.wall.saturating_add(stop_ms),
            ..start
        };
        let lead_ms = saved.pause.unwrap_or_default().lead_ms;
        self.baseline = Some(set_back(expected, lead_ms));
        self.jump = saved.pause.map(|pause| Jump {
            first: expected,
            earlier: pause.elapsed,
        });
    }

    /// Returns the state to save. `now` is the reading of the latest decision.
    pub(super) fn to_save(&self, now: ClockReading) -> SavedClock {
        let pause = self.jump.map(|jump| SavedPause {
            lead_ms: now.lead_ms(self.baseline.unwrap_or(now)),
            elapsed: jump.elapsed(now),
        });
        SavedClock {
            wall: now.wall,
            pause,
        }
    }

    /// Returns the running time after which a pause is saved again.
    pub(super) fn save_step(&self) -> Duration {
        let step = self.settings.map(|it| it.jump_pause / SAVE_STEP_COUNT);
        step.unwrap_or(SAVE_STEP_MAX).min(SAVE_STEP_MAX)
    }

    /// Decides whether ages may be measured against `now`.
    pub(super) fn decide(&mut self, now: ClockReading) -> Verdict {
        let baseline = *self.baseline.get_or_insert(now);
        let Some(settings) = self.settings else {
            return Verdict::Unchecked;
        };
        let majority = (self.voters.others.len() + usize::from(self.voters.is_voter)) / 2 + 1;
        let known = self.voters.others.iter().flatten();
        let (mut behind, agreeing): (Vec<_>, Vec<_>) = known
            .map(|voter| now.lead_ms(*voter))
            .partition(|lead_ms| *lead_ms > ClockReading::TOLERANCE_MS);
        // A sole voter is a majority, but cannot confirm its own clock.
        let is_confirmed =
            !agreeing.is_empty() && agreeing.len() + usize::from(self.voters.is_voter) >= majority;
        if is_confirmed || !settings.is_enabled {
            self.accept(now);
            return Verdict::Trusted;
        }
        if behind.len() >= majority {
            behind.sort_unstable();
            let lead_ms = behind[behind.len() - majority];
            // A whole pause follows if the node restarts and cannot reach these voters.
            self.baseline = Some(set_back(now, lead_ms));
            self.jump = Some(Jump::new(now));
            return Verdict::Ahead { lead_ms };
        }
        let verdict = self.track_jump(now, baseline, settings.jump_pause);
        if self.voters.is_complete {
            verdict
        } else {
            Verdict::Unchecked
        }
    }

    /// Returns [`Verdict::Jumped`] until `pause` has passed after the latest forward jump.
    fn track_jump(
        &mut self,
        now: ClockReading,
        baseline: ClockReading,
        pause: Duration,
    ) -> Verdict {
        let lead_ms = now.lead_ms(baseline);
        if lead_ms <= ClockReading::TOLERANCE_MS {
            self.jump = None;
            if lead_ms < 0 || now.at.since(baseline.at) >= STEP_WINDOW {
                self.accept(now);
            }
            return Verdict::Trusted;
        }
        let is_latest = |jump: &Jump| now.lead_ms(jump.first) <= ClockReading::TOLERANCE_MS;
        let jump = self.jump.filter(is_latest).unwrap_or(Jump::new(now));
        let left = pause.saturating_sub(jump.elapsed(now));
        if left.is_zero() {
            self.accept(now);
            return Verdict::Trusted;
        }
        self.jump = Some(jump);
        Verdict::Jumped { lead_ms, left }
    }

    fn accept(&mut self, now: ClockReading) {
        self.baseline = Some(now);
        self.jump = None;
    }
}

fn set_back(reading: ClockReading, lead_ms: i64) -> ClockReading {
    ClockReading {
        wall: reading.wall.saturating_sub(lead_ms),
        ..reading
    }
}
