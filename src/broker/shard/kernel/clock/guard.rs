//! Gives every deleter its time, and logs and counts the pauses.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringlog_config::Settings;
use ringlog_controller::quorum::VoterClocks;
use ringlog_protocol::metrics::Gauge;
use ringlog_protocol::types::{ClockReading, Monotonic, ShardId, Timestamp, date_time_text};

use super::rules::{ClockCheck, ClockSettings, SavedClock, Verdict};
use crate::shard::kernel::core::{Core, Shard};

/// How often the warning is repeated during a pause.
const WARNING_INTERVAL: Duration = Duration::from_hours(1);

const REMEDY: &str =
    "correct the clock, or set log.retention.clock.check.enable=false if it is right";

/// One for each node. All shards share it, as they share the monotonic clock's origin.
#[derive(Clone, Default)]
pub(in crate::shard) struct ClockGuard(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    check: ClockCheck,
    /// When the current pause was last logged.
    warned_at: Option<Monotonic>,
}

impl ClockGuard {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Returns whether a verdict begins or ends a pause, or is due to be repeated in the log.
    fn is_news(&mut self, verdict: Verdict, now: Monotonic) -> bool {
        match verdict {
            Verdict::Unchecked => false,
            Verdict::Trusted => self.warned_at.take().is_some(),
            Verdict::Ahead { .. } | Verdict::Jumped { .. } => {
                let is_due = (self.warned_at).is_none_or(|at| now.since(at) >= WARNING_INTERVAL);
                if is_due {
                    self.warned_at = Some(now);
                }
                is_due
            }
        }
    }
}

impl Shard {
    /// See [`Core::expiry_time`].
    pub(crate) fn expiry_time(&self) -> Option<Timestamp> {
        self.core.expiry_time()
    }
}

impl Core {
    /// Returns the time against which to measure ages, or `None` while deletion by time is paused.
    ///
    /// **Invariant:** a deleter uses this value, and does not read the wall clock again.
    pub(in crate::shard) fn expiry_time(&self) -> Option<Timestamp> {
        let (verdict, state) = self.judge_clock();
        (verdict == Verdict::Trusted).then_some(state.wall)
    }

    /// Lets a pause begin or end, and be logged, although nothing is to be deleted right now.
    pub(in crate::shard) fn check_clock(&self) {
        self.judge_clock();
    }

    pub(in crate::shard) fn set_voter_clocks(&self, voters: VoterClocks) {
        self.clock.state().check.voters = voters;
        self.check_clock();
    }

    /// States that this node is not part of a cluster, so no comparison is to be awaited.
    pub(in crate::shard) fn expect_no_voter_clocks(&self) {
        self.set_voter_clocks(VoterClocks {
            is_complete: true,
            ..VoterClocks::default()
        });
    }

    pub(in crate::shard) fn configure_clock(&self, broker: &Settings) {
        self.clock.state().check.settings = Some(ClockSettings::of(broker));
        self.check_clock();
    }

    pub(in crate::shard) fn set_clock_gauge(&self) {
        let is_paused = self.reactor.shard() == ShardId(0)
            && matches!(
                self.judge_clock().0,
                Verdict::Ahead { .. } | Verdict::Jumped { .. }
            );
        self.metrics
            .set_gauge(Gauge::ClockDeletionPaused, i64::from(is_paused));
    }

    pub(super) fn restore_clock(&self, saved: SavedClock) {
        let now = self.read_clock();
        self.clock.state().check.restore(saved, now);
    }

    pub(super) fn clock_to_save(&self) -> SavedClock {
        self.judge_clock().1
    }

    pub(super) fn clock_save_step(&self) -> Duration {
        self.clock.state().check.save_step()
    }

    fn read_clock(&self) -> ClockReading {
        ClockReading {
            wall: self.reactor.wall_clock(),
            at: self.reactor.now(),
        }
    }

    fn judge_clock(&self) -> (Verdict, SavedClock) {
        // Reading the clocks under the lock keeps the readings of all shards in order.
        let mut state = self.clock.state();
        let now = self.read_clock();
        let verdict = state.check.decide(now);
        let current = state.check.to_save(now);
        let is_news = state.is_news(verdict, now.at);
        drop(state);
        if is_news {
            log(verdict, &date_time_text(now.wall));
        }
        (verdict, current)
    }
}

fn log(verdict: Verdict, clock: &str) {
    match verdict {
        Verdict::Unchecked => {}
        Verdict::Trusted => logging::info!(clock, "deletion by time has resumed"),
        Verdict::Ahead { lead_ms } => logging::warn!(
            clock,
            ahead_s = lead_ms / 1000,
            "deletion by time is paused, because this node's clock is ahead of most voters' \
             clocks; {REMEDY}"
        ),
        Verdict::Jumped { lead_ms, left } => logging::warn!(
            clock,
            jump_s = lead_ms / 1000,
            resumes_in_s = left.as_secs(),
            "deletion by time is paused, because this node's clock has jumped forward, or is \
             implausibly far after its last run; {REMEDY}"
        ),
    }
}
