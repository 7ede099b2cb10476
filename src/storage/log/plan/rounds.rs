//! Keeps the rounds of all writers of a disk in step. A writer is one shard in one log directory.
//!
//! A request spans shards, and is acknowledged by the last of them. So the next round starts when
//! all have ended this one, and its producers have had a moment to send again.

use std::time::Duration;

use ringlog_base::types::Monotonic;

/// After this time, a round holds back no other.
pub(in crate::log) const ROUND_TIME_MAX: Duration = Duration::from_secs(1);

/// A pause lasts at most as long as its round did, and at most this long.
const PAUSE_MAX: Duration = Duration::from_millis(10);

/// A shorter round gets no pause, because its disk would be idle for most of the time.
const PAUSED_ROUND_MIN: Duration = Duration::from_millis(3);

/// A pause ends when as many bytes have arrived in it as the round had, but for a fraction. In a
/// long round, the rest arrive while most logs are still queued. A short one queues no log, so
/// late bytes would miss it, and split their producer's requests from then on.
const LONG_ROUND_MIN: Duration = Duration::from_millis(24);
const LONG_MISSING_DIVISOR: u64 = 8;
const SHORT_MISSING_DIVISOR: u64 = 50;

/// What writers have written in a round.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(in crate::log) struct Part {
    pub(in crate::log) size: u64,
    /// The plan has pauses, and the round had segment writes, which alone get cheaper by one.
    pub(in crate::log) wants_pause: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
enum Phase {
    #[default]
    Idle,
    Running {
        since: Monotonic,
        writer_count: usize,
        done: Part,
    },
    Paused {
        until: Monotonic,
        missing_size: u64,
    },
}

#[derive(Default)]
pub(in crate::log) struct Rounds {
    /// Of the latest round. The first has 1.
    number: u64,
    phase: Phase,
}

impl Rounds {
    /// Returns from when a writer whose last round was `joined` may write again.
    pub(in crate::log) fn next_start(&self, joined: u64) -> Monotonic {
        match self.phase {
            Phase::Running { since, .. } if joined == self.number => since + ROUND_TIME_MAX,
            Phase::Paused { until, .. } => until,
            Phase::Idle | Phase::Running { .. } => Monotonic(0),
        }
    }

    /// Joins the running round or starts one. Returns its number, or else when to try again.
    pub(in crate::log) fn join(&mut self, now: Monotonic, joined: u64) -> Result<u64, Monotonic> {
        let start = self.next_start(joined);
        if now < start {
            return Err(start);
        }
        if let Phase::Running { writer_count, .. } = &mut self.phase
            && joined != self.number
        {
            *writer_count += 1;
            return Ok(self.number);
        }
        self.number += 1;
        self.phase = Phase::Running {
            since: now,
            writer_count: 1,
            done: Part::default(),
        };
        Ok(self.number)
    }

    /// Ends a writer's part of round `number`. Returns whether that ends the round.
    pub(in crate::log) fn leave(&mut self, now: Monotonic, number: u64, part: Part) -> bool {
        if number != self.number {
            return false;
        }
        let Phase::Running {
            since,
            writer_count,
            done,
        } = &mut self.phase
        else {
            unreachable!("a round runs until its last writer has left");
        };
        done.size += part.size;
        done.wants_pause |= part.wants_pause;
        *writer_count -= 1;
        if *writer_count > 0 {
            return false;
        }
        let time = now.since(*since);
        let divisor = if time < LONG_ROUND_MIN {
            SHORT_MISSING_DIVISOR
        } else {
            LONG_MISSING_DIVISOR
        };
        self.phase = if done.wants_pause && time >= PAUSED_ROUND_MIN {
            Phase::Paused {
                until: now + time.min(PAUSE_MAX),
                missing_size: done.size - done.size / divisor,
            }
        } else {
            Phase::Idle
        };
        true
    }

    /// Counts bytes that wait for the next round. Returns whether they end the pause.
    pub(in crate::log) fn arrived(&mut self, size: u64) -> bool {
        let Phase::Paused { missing_size, .. } = &mut self.phase else {
            return false;
        };
        *missing_size = missing_size.saturating_sub(size);
        let is_complete = *missing_size == 0;
        if is_complete {
            self.phase = Phase::Idle;
        }
        is_complete
    }
}
