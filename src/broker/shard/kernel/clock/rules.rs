//! Decides whether data may be deleted for its age. These functions have no I/O and no clock.
//!
//! Every reference is a [`ClockReading`], which the monotonic clock carries forward. A decision
//! therefore sees a jump in the very reading that it judges, and no detector can lag behind it.

use std::time::Duration;

use ringlog_base::types::ClockReading;
use ringlog_control::quorum::VoterClocks;
use ringlog_settings::config::Settings;

/// Forward steps within this time add up to one jump.
const STEP_WINDOW: Duration = Duration::from_hours(24);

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
    /// The node is starting, and has yet to hear from the voters.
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

pub(super) struct ClockCheck {
    pub(super) settings: ClockSettings,
    pub(super) voters: VoterClocks,
    /// The own reading against which jumps are measured.
    baseline: Option<ClockReading>,
    /// The first reading after the latest jump, while its pause lasts.
    jump: Option<ClockReading>,
}

impl ClockCheck {
    pub(super) fn new(settings: ClockSettings) -> ClockCheck {
        ClockCheck {
            settings,
            voters: VoterClocks::default(),
            baseline: None,
            jump: None,
        }
    }

    /// Decides whether ages may be measured against `now`.
    pub(super) fn decide(&mut self, now: ClockReading) -> Verdict {
        let majority = (self.voters.others.len() + usize::from(self.voters.is_voter)) / 2 + 1;
        let known = self.voters.others.iter().flatten();
        let (mut behind, agreeing): (Vec<_>, Vec<_>) = known
            .map(|voter| now.lead_ms(*voter))
            .partition(|lead_ms| *lead_ms > ClockReading::TOLERANCE_MS);
        // A sole voter is a majority, but cannot confirm its own clock.
        let is_confirmed =
            !agreeing.is_empty() && agreeing.len() + usize::from(self.voters.is_voter) >= majority;
        if is_confirmed || !self.settings.is_enabled {
            self.accept(now);
            return Verdict::Trusted;
        }
        let jumped = self.track_jump(now);
        if behind.len() >= majority {
            behind.sort_unstable();
            let lead_ms = behind[behind.len() - majority];
            return Verdict::Ahead { lead_ms };
        }
        match jumped {
            Some(verdict) => verdict,
            None if self.voters.is_complete => Verdict::Trusted,
            None => Verdict::Unchecked,
        }
    }

    /// Returns [`Verdict::Jumped`] until the pause after the latest forward jump has passed.
    fn track_jump(&mut self, now: ClockReading) -> Option<Verdict> {
        let baseline = *self.baseline.get_or_insert(now);
        let lead_ms = now.lead_ms(baseline);
        if lead_ms <= ClockReading::TOLERANCE_MS {
            self.jump = None;
            if lead_ms < 0 || now.at.since(baseline.at) >= STEP_WINDOW {
                self.accept(now);
            }
            return None;
        }
        let is_latest = |jump: &ClockReading| now.lead_ms(*jump) <= ClockReading::TOLERANCE_MS;
        let jump = self.jump.filter(is_latest).unwrap_or(now);
        let left = (self.settings.jump_pause).saturating_sub(now.at.since(jump.at));
        if left.is_zero() {
            self.accept(now);
            return None;
        }
        self.jump = Some(jump);
        Some(Verdict::Jumped { lead_ms, left })
    }

    fn accept(&mut self, now: ClockReading) {
        self.baseline = Some(now);
        self.jump = None;
    }
}
