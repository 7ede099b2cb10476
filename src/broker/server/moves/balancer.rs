//! Weighs a shard's connections, and assigns a heavy one to another shard. It does no I/O.
//!
//! # Non-obvious
//! - Shards read each other's loads from a shared [`Board`], on the timer that reaps connections.
//!   Deciding needs no message, so it wakes no shard.
//! - A connection counts for its target from the decision on. Two sources therefore cannot both
//!   take the same shard for idle.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringlog_protocol::types::{Monotonic, ShardId};

use super::policy::{HEAVY_MIN, Load, ShardLoad, TLS_COST, Target, find_target};

/// The samples in a row in which a connection's move must have been worthwhile. The number doubles
/// with each of its attempts, so that noise and periodic loads cause ever fewer moves.
const AGREEING_COUNT_MIN: u32 = 3;
const AGREEING_COUNT_MAX: u32 = 384;

/// A connection that has only just arrived is measured at the next sample.
const MEASURED_TIME_MIN: Duration = Duration::from_millis(500);

/// A shard with connections takes no further ones if its last sample is older.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(3);

/// The loads of all shards. Shared by them.
pub(in crate::server) struct Board {
    /// For each shard, the sum of the [`Weight`]s that are assigned to it.
    loads: Box<[AtomicU64]>,
    /// `None` for a shard without connections. The lock also orders the shards' decisions.
    reports: Mutex<Vec<Option<Report>>>,
}

#[derive(Clone, Copy)]
struct Report {
    at: Monotonic,
    cpu_percent: u32,
}

impl Board {
    pub(in crate::server) fn new(shard_count: usize) -> Arc<Board> {
        Arc::new(Board {
            loads: (0..shard_count).map(|_| AtomicU64::new(0)).collect(),
            reports: Mutex::new(vec![None; shard_count]),
        })
    }

    fn shard_loads(&self, reports: &[Option<Report>], now: Monotonic) -> Vec<ShardLoad> {
        let shards = self.loads.iter().zip(reports);
        let loads = shards.map(|(load, report)| ShardLoad {
            load: load.load(Ordering::Relaxed),
            cpu_percent: report.map_or(0, |it| it.cpu_percent),
            is_late: report.is_some_and(|it| now.since(it.at) > SAMPLE_AGE_MAX),
        });
        loads.collect()
    }
}

/// One connection's part of the [`Board`]. It moves with the connection, and ends with it.
pub(in crate::server) struct Weight {
    board: Arc<Board>,
    /// The shard that serves the connection, or is about to.
    shard: ShardId,
    /// An average in which the latest sample counts half.
    load: Load,
    history: History,
}

#[derive(Clone, Copy, Default)]
struct History {
    is_encrypted: bool,
    /// Bytes that were sent or received since `sampled_at`.
    unsampled_size: u64,
    sampled_at: Monotonic,
    /// The latest sample alone was heavy, so the average is not the remainder of a burst.
    is_heavy: bool,
    /// The balancer has chosen its shard, and it has not been light since.
    is_placed: bool,
    /// The latest samples in a row in which a move was worthwhile, and how many it needs.
    agreeing_count: u32,
    needed_count: u32,
}

impl Weight {
    #[inline]
    pub(in crate::server) fn add_traffic(&mut self, size: usize) {
        self.history.unsampled_size += size as u64;
    }

    pub(in crate::server) fn shard(&self) -> ShardId {
        self.shard
    }

    /// Returns whether the connection may move to its partition, which would undo a placement.
    pub(in crate::server) fn may_follow_partition(&self) -> bool {
        !self.history.is_placed
    }

    pub(in crate::server) fn assign_to(&mut self, shard: ShardId) {
        let load = self.load;
        self.set_load(0);
        self.shard = shard;
        self.set_load(load);
    }

    /// Takes the weight from a connection that leaves, and leaves one without load.
    pub(in crate::server) fn take(&mut self) -> Weight {
        Weight {
            board: Arc::clone(&self.board),
            shard: self.shard,
            load: std::mem::take(&mut self.load),
            history: self.history,
        }
    }

    fn set_load(&mut self, load: Load) {
        if load != self.load {
            let total = &self.board.loads[self.shard.index()];
            total.fetch_add(load.wrapping_sub(self.load), Ordering::Relaxed);
            self.load = load;
        }
    }

    /// Updates the load. A connection that has become light before it could leave stays `here`.
    fn sample(&mut self, now: Monotonic, here: ShardId) {
        let history = &mut self.history;
        let time = now.since(history.sampled_at);
        if time < MEASURED_TIME_MIN {
            return;
        }
        let cost = if history.is_encrypted { TLS_COST } else { 1 };
        let latest = history.unsampled_size * cost * 1000 / time.as_millis() as u64;
        history.unsampled_size = 0;
        history.sampled_at = now;
        history.is_heavy = latest >= HEAVY_MIN;
        self.set_load(self.load.midpoint(latest));
        if self.load < HEAVY_MIN / 2 && self.history.is_placed {
            self.history.is_placed = false;
            self.assign_to(here);
        }
    }

    /// Counts a sample in favour of a move, or starts over. Returns whether they are enough.
    fn is_due(&mut self, target: Option<Target>) -> bool {
        let history = &mut self.history;
        if target.is_some_and(|it| it.fits(self.load)) {
            history.agreeing_count = history.needed_count.min(history.agreeing_count + 1);
        } else {
            history.agreeing_count = 0;
        }
        history.agreeing_count == history.needed_count
    }

    fn place(&mut self, shard: ShardId) {
        self.assign_to(shard);
        let history = &mut self.history;
        history.is_placed = true;
        history.agreeing_count = 0;
        history.needed_count = AGREEING_COUNT_MAX.min(2 * history.needed_count);
    }
}

impl Drop for Weight {
    fn drop(&mut self) {
        self.set_load(0);
    }
}

/// A connection at a sample.
pub(in crate::server) struct Sampled<'a> {
    pub(in crate::server) weight: &'a RefCell<Weight>,
    /// Otherwise it only counts towards its shard's load.
    pub(in crate::server) may_move: bool,
}

/// Each shard has one.
pub(in crate::server) struct Balancer {
    board: Arc<Board>,
    here: ShardId,
    sampled_at: Monotonic,
    /// The shard's CPU time at `sampled_at`.
    busy_time: Duration,
}

impl Balancer {
    pub(in crate::server) fn new(board: &Arc<Board>, here: ShardId) -> Balancer {
        Balancer {
            board: Arc::clone(board),
            here,
            sampled_at: Monotonic::default(),
            busy_time: Duration::ZERO,
        }
    }

    /// Returns the weight of a new connection on this shard.
    pub(in crate::server) fn new_weight(&self, now: Monotonic, is_encrypted: bool) -> Weight {
        Weight {
            board: Arc::clone(&self.board),
            shard: self.here,
            load: 0,
            history: History {
                is_encrypted,
                sampled_at: now,
                needed_count: AGREEING_COUNT_MIN,
                ..History::default()
            },
        }
    }

    /// Measures all connections of this shard, and assigns at most one to another shard.
    /// `busy_time` is the shard's CPU time so far.
    pub(in crate::server) fn sample<'a>(
        &mut self,
        now: Monotonic,
        busy_time: Duration,
        connections: impl Iterator<Item = Sampled<'a>>,
    ) {
        let cpu_percent = self.measure_cpu(now, busy_time);
        let mut report = None;
        let mut candidates = Vec::new();
        for connection in connections {
            report = Some(Report {
                at: now,
                cpu_percent,
            });
            let mut weight = connection.weight.borrow_mut();
            weight.sample(now, self.here);
            if connection.may_move && weight.history.is_heavy && weight.shard == self.here {
                candidates.push(weight);
            } else {
                weight.history.agreeing_count = 0;
            }
        }
        let mut reports = self.board.reports.lock().expect("no panic under this lock");
        reports[self.here.index()] = report;
        if candidates.is_empty() {
            return;
        }
        let target = find_target(&self.board.shard_loads(&reports, now), self.here);
        candidates.retain_mut(|it| it.is_due(target));
        if let Some(target) = target
            && let Some(best) = candidates
                .iter_mut()
                .min_by_key(|it| target.gap_after(it.load))
        {
            best.place(target.shard);
        }
    }

    /// Returns the percentage of a core that the shard has used since the last call.
    fn measure_cpu(&mut self, now: Monotonic, busy_time: Duration) -> u32 {
        let used = busy_time.saturating_sub(self.busy_time);
        let time = now.since(self.sampled_at);
        self.busy_time = busy_time;
        self.sampled_at = now;
        (100 * used.as_nanos() / time.as_nanos().max(1)).min(100) as u32
    }
}

#[cfg(test)]
mod tests;
