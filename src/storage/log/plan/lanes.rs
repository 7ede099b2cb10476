//! Decides where the power-safe bytes that a log has waiting go.

use std::time::Duration;

use ringlog_base::types::Monotonic;

/// Fewer bytes always take the journal, because a segment write is padded to whole units.
pub(in crate::log) const MEDIUM_SIZE_MIN: usize = 8 << 10;
pub(in crate::log) const LARGE_SIZE_MIN: usize = 64 << 10;

/// A log with more bytes waiting for a flush bypasses the journal, because they make a large write
/// anyway.
pub(in crate::log) const BACKLOG_SIZE_MAX: u64 = 256 << 10;

/// Padding takes at most 4 % of a write of this size.
const EFFICIENT_SIZE_MIN: u64 = 96 << 10;

/// A round keeps the journal's queue at this time plus two round trips, or at least at this size.
const QUEUE_TIME: Duration = Duration::from_millis(8);
const QUEUE_SIZE_MIN: u64 = 128 << 10;

/// The write windows can shrink to this time. Batches can join a log's write only until it starts.
const WINDOW_TIME_MIN: Duration = Duration::from_millis(12);

/// A quiet log uses less than the first fraction of the bandwidth, and all together the second.
const QUIET_LOG_DIVISOR: f64 = 512.0;
const QUIET_LANE_DIVISOR: f64 = 64.0;

/// The bytes that quiet logs may send at once. Half of them are reserved for small batches.
const QUIET_CREDIT_MAX: f64 = 128.0 * 1024.0;

/// The largest batches that the journal takes.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Route {
    Small,
    #[default]
    Medium,
    Large,
    /// Like [`Route::Large`], however many bytes their log has waiting.
    All,
}

impl Route {
    pub(in crate::log) fn takes_batch(self, size: usize) -> bool {
        match self {
            Route::Small => size < MEDIUM_SIZE_MIN,
            Route::Medium => size < LARGE_SIZE_MIN,
            Route::Large | Route::All => true,
        }
    }

    /// Returns whether a log may use the journal while `size` of its bytes wait for a flush.
    pub(in crate::log) fn takes_backlog(self, size: u64) -> bool {
        size <= BACKLOG_SIZE_MAX || self == Route::All
    }
}

/// How a disk is written until the next sample.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub(in crate::log) struct Plan {
    /// What the journal takes at once, unless there are rounds.
    pub(in crate::log) route: Route,
    /// Set while the disk could not write that route's batches twice.
    pub(in crate::log) rounds: Option<RoundPlan>,
}

/// The disk, as rounds see it.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(in crate::log) struct RoundPlan {
    /// In bytes per second.
    pub(in crate::log) bandwidth: f64,
    /// A smaller write costs as much as one of this size.
    pub(in crate::log) break_even_size: u64,
    /// The recent transfers were too small to leave operations to spare.
    pub(in crate::log) lacks_operations: bool,
    pub(in crate::log) has_pauses: bool,
    pub(in crate::log) round_trip: Duration,
}

/// What a log has for the disk.
#[derive(Clone, Copy, Debug)]
pub(in crate::log) struct Waiting {
    /// The bytes that have no lane yet.
    pub(in crate::log) new_size: u64,
    /// Those, and the journaled bytes before them that the segment still lacks.
    pub(in crate::log) write_size: u64,
    /// A segment write of the log is queued, and will take all these bytes.
    pub(in crate::log) is_queued: bool,
    /// Its turn has come, or an acknowledgement cannot wait for a round.
    pub(in crate::log) is_due: bool,
    /// The journal is on another disk.
    pub(in crate::log) is_journal_free: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) enum Lane {
    Journal,
    Segment,
    NextRound,
}

impl RoundPlan {
    /// Returns the size from which a larger write would be hardly cheaper for each byte.
    pub(in crate::log) fn efficient_size(&self) -> u64 {
        EFFICIENT_SIZE_MIN.max(2 * self.break_even_size)
    }

    pub(in crate::log) fn is_efficient(&self, size: u64) -> bool {
        size >= self.efficient_size()
    }

    /// Returns the bytes that the smallest write windows of all shards hold together.
    pub(in crate::log) fn window_size_min(&self) -> usize {
        (self.bandwidth * WINDOW_TIME_MIN.as_secs_f64()) as usize
    }

    /// Returns how many of its `size` bytes a log writes before the logs that wait after it. If all
    /// wrote everything, all requests would complete together, and leave the disk without work.
    pub(in crate::log) fn turn_size(&self, size: u64) -> u64 {
        if self.is_efficient(size / 2) {
            size / 2
        } else {
            u64::MAX
        }
    }

    pub(in crate::log) fn lane(&self, waiting: Waiting) -> Lane {
        if waiting.is_queued || self.is_efficient(waiting.new_size) {
            return Lane::Segment;
        }
        if !waiting.is_due {
            return Lane::NextRound;
        }
        // The journal costs the new bytes now, and leaves all of them for a later, larger write.
        let journal_cost = waiting.new_size + waiting.write_size;
        let is_segment_cheaper = !waiting.is_journal_free
            && waiting.new_size >= MEDIUM_SIZE_MIN as u64
            && (journal_cost >= self.break_even_size || !self.lacks_operations);
        if is_segment_cheaper {
            Lane::Segment
        } else {
            Lane::Journal
        }
    }

    /// Returns the bytes that one of `writer_count` journals may have outstanding in a round.
    pub(in crate::log) fn journal_queue_size(&self, writer_count: usize) -> u64 {
        let size = self.bandwidth * (QUEUE_TIME + 2 * self.round_trip).as_secs_f64();
        (size as u64 / writer_count as u64).max(QUEUE_SIZE_MIN)
    }
}

/// The share of a disk that lets offset commits, markers and quiet topics pass the rounds.
#[derive(Clone, Copy, Default)]
pub(in crate::log) struct QuietLane {
    credit: f64,
    updated_at: Monotonic,
}

impl QuietLane {
    /// Returns whether a log with `rate` bytes per second is quiet.
    pub(in crate::log) fn is_for(plan: &RoundPlan, rate: u64) -> bool {
        (rate as f64) < plan.bandwidth / QUIET_LOG_DIVISOR
    }

    /// Takes `size` bytes from the lane of a shard that has `bandwidth`, if it has them.
    pub(in crate::log) fn take(&mut self, now: Monotonic, bandwidth: f64, size: u64) -> bool {
        let elapsed = now.since(self.updated_at).as_secs_f64();
        self.updated_at = now;
        self.credit = QUIET_CREDIT_MAX.min(self.credit + elapsed * bandwidth / QUIET_LANE_DIVISOR);
        let reserved = if size < MEDIUM_SIZE_MIN as u64 {
            0.0
        } else {
            QUIET_CREDIT_MAX / 2.0
        };
        let is_taken = self.credit >= reserved + size as f64;
        if is_taken {
            self.credit -= size as f64;
        }
        is_taken
    }
}
