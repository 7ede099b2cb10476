//! A verification pass over one log directory, without I/O.
//!
//! The pass fixes its logs and their ends when it begins. It then verifies one segment of each log
//! in rotation, so neither a large log nor a growing one keeps the pass from the others.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use ringlog_log_state::{UnverifiedRange, VerificationProgress};
use ringlog_protocol::types::{DirectoryId, Offset, Timestamp};

/// Milliseconds on the monotonic clock. Times of earlier processes are negative.
pub(super) type Uptime = i64;

/// One instant on both clocks. Only the file has wall-clock times, so a jump changes no age.
#[derive(Clone, Copy)]
pub(super) struct Clocks {
    pub(super) uptime: Uptime,
    pub(super) wall_clock: Timestamp,
}

impl Clocks {
    /// A time in the future counts as now.
    fn uptime_of(self, time: Timestamp) -> Uptime {
        self.uptime - self.wall_clock.saturating_sub(time).max(0)
    }

    fn timestamp_of(self, time: Uptime) -> Timestamp {
        let age_ms = self.uptime.saturating_sub(time);
        self.wall_clock.saturating_sub(age_ms)
    }
}

/// How a step in the current log has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    InsideSegment,
    /// The log is moving to another shard, and stays the current log.
    Moving,
    EndOfSegment,
    /// The segment was skipped after an I/O error.
    Unreadable,
    /// The log has nothing more to verify in this directory.
    EndOfLog,
}

pub(super) struct Pass {
    /// The start of the last pass that read everything, or else of the directory's history.
    verified_since: Uptime,
    began_at: Uptime,
    has_skipped: bool,
    /// The first is the current log. Empty once the pass has ended.
    logs: VecDeque<UnverifiedRange>,
}

impl Pass {
    /// Returns the state of a directory without a history.
    pub(super) fn new(now: Uptime) -> Pass {
        Pass {
            verified_since: now,
            began_at: now,
            has_skipped: false,
            logs: VecDeque::new(),
        }
    }

    pub(super) fn from_stored(stored: VerificationProgress, now: Clocks) -> Pass {
        Pass {
            verified_since: now.uptime_of(stored.verified_since),
            began_at: now.uptime_of(stored.pass_began_at),
            has_skipped: stored.has_skipped,
            logs: stored.logs.into(),
        }
    }

    pub(super) fn to_stored(&self, directory_id: DirectoryId, now: Clocks) -> VerificationProgress {
        VerificationProgress {
            directory_id,
            verified_since: now.timestamp_of(self.verified_since),
            pass_began_at: now.timestamp_of(self.began_at),
            has_skipped: self.has_skipped,
            logs: self.logs.iter().cloned().collect(),
        }
    }

    /// Returns a time since which every sealed segment was verified or sealed.
    pub(super) fn verified_since(&self) -> Uptime {
        self.verified_since
    }

    pub(super) fn elapsed(&self, now: Uptime) -> Duration {
        Duration::from_millis(now.abs_diff(self.began_at))
    }

    pub(super) fn current(&self) -> Option<&UnverifiedRange> {
        self.logs.front()
    }

    pub(super) fn begin(&mut self, now: Uptime, logs: Vec<UnverifiedRange>) {
        assert!(self.logs.is_empty(), "the previous pass has ended");
        self.began_at = now;
        self.has_skipped = false;
        self.logs = logs.into();
        self.end_if_done();
    }

    /// Records a step in the current log, after which `remaining` is left of it.
    pub(super) fn advance(&mut self, remaining: Range<Offset>, outcome: Outcome) {
        let mut log = self.logs.pop_front().expect("a log has the turn");
        log.offsets = remaining;
        self.has_skipped |= outcome == Outcome::Unreadable;
        match outcome {
            Outcome::InsideSegment | Outcome::Moving => self.logs.push_front(log),
            Outcome::EndOfSegment | Outcome::Unreadable if !log.offsets.is_empty() => {
                self.logs.push_back(log);
            }
            _ => self.end_if_done(),
        }
    }

    fn end_if_done(&mut self) {
        if self.logs.is_empty() && !self.has_skipped {
            self.verified_since = self.began_at;
        }
    }
}
