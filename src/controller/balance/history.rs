//! The balancer's state between rounds: average rates, and how long the load has been uneven.
//!
//! Load is evened out in *episodes*. One begins when a broker has been on the same side of the
//! tolerance for a whole window, and ends when the plan is empty. Each episode doubles the window.
//! A load that keeps shifting therefore outlasts it only a few times, and then causes no moves.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlog_protocol::types::{DirectoryId, Monotonic, NodeId, TopicId, TopicIdPartition};

use super::planner::Imbalance;
use super::progress::{LagTrend, Progress, Sizes, Stall};
use super::report::{DirectoryMove, LeaderTraffic};

/// The window stops doubling here, where it covers a daily cycle.
const WINDOW_MAX: Duration = Duration::from_secs(24 * 3600);

/// The window is halved after this long without an episode.
const CALM_TIME: Duration = Duration::from_secs(7 * 24 * 3600);

/// The most moves of one partition in an episode, which therefore ends under any load.
const EPISODE_MOVES_MAX: u8 = 3;

/// The bytes per second of one partition.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rates {
    pub(super) written: f64,
    pub(super) consumed: f64,
    /// Between the last two reports.
    pub(super) recently_written: f64,
    observed_seconds: f64,
    last: Option<(u64, LeaderTraffic)>,
}

impl Rates {
    /// Adds a leader's report to the moving averages. Totals compare only within a leader epoch.
    pub(super) fn update(&mut self, measured_at: u64, totals: LeaderTraffic, window: Duration) {
        let LeaderTraffic(epoch, written, consumed) = totals;
        if let Some((earlier, before)) = self.last.replace((measured_at, totals))
            && epoch == before.0
            && measured_at > earlier
            && let Some(written) = written.checked_sub(before.1)
            && let Some(consumed) = consumed.checked_sub(before.2)
        {
            let seconds = Duration::from_nanos(measured_at - earlier).as_secs_f64();
            self.observed_seconds = (self.observed_seconds + seconds).min(window.as_secs_f64());
            let weight = (seconds / self.observed_seconds).min(1.0);
            self.recently_written = written as f64 / seconds;
            self.written += (self.recently_written - self.written) * weight;
            self.consumed += (consumed as f64 / seconds - self.consumed) * weight;
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) rates: BTreeMap<TopicId, Vec<Rates>>,
    /// The sizes of replicas that were moving off a disk within the last window. Their files may
    /// still exist, which must not cause further moves.
    pub(super) departures: BTreeMap<(TopicIdPartition, DirectoryId), (f64, Monotonic)>,
    /// The copies that were cancelled for lack of space within the last window. Each partition
    /// avoids that disk, where it may seem to fit again once its copy is deleted.
    pub(super) overflows: BTreeMap<(TopicIdPartition, DirectoryId), Monotonic>,
    pub(super) failed_since: BTreeMap<DirectoryId, Monotonic>,
    /// By partition and destination.
    pub(super) copies: BTreeMap<(TopicIdPartition, NodeId), Progress>,
    /// The degraded replicas that are behind.
    pub(super) lags: BTreeMap<(TopicIdPartition, NodeId), LagTrend>,
    /// The time in which a copy must gain on its source.
    pub(super) stall_period: Duration,
    /// When a broker's state last changed, or an operator reassigned a partition.
    pub(super) stable_since: Monotonic,
    /// When several brokers or a whole rack were last down.
    pub(super) outage_at: Option<Monotonic>,
    uneven_since: BTreeMap<Imbalance, Monotonic>,
    /// The number of moves of each partition in the current episode.
    episode: Option<BTreeMap<TopicIdPartition, u8>>,
    doublings: u32,
    calm_since: Monotonic,
}

impl History {
    pub(super) fn window(&self, configured: Duration) -> Duration {
        let doubled = configured.saturating_mul(1 << self.doublings);
        doubled.min(WINDOW_MAX).max(configured)
    }

    pub(super) fn reset_window(&mut self) {
        self.doublings = 0;
    }

    pub(super) fn restart_timers(&mut self, now: Monotonic) {
        self.stable_since = now;
        self.end_episode();
    }

    pub(super) fn is_in_episode(&self) -> bool {
        self.episode.is_some()
    }

    /// Returns whether the current episode has started a move.
    pub(super) fn has_moved(&self) -> bool {
        self.episode
            .as_ref()
            .is_some_and(|counts| !counts.is_empty())
    }

    pub(super) fn end_episode(&mut self) {
        self.episode = None;
        self.uneven_since.clear();
    }

    pub(super) fn begin_episode(&mut self, now: Monotonic, configured: Duration) {
        self.episode = Some(BTreeMap::new());
        self.doublings += u32::from(self.window(configured) < WINDOW_MAX);
        self.calm_since = now;
    }

    /// Records a round's imbalances, and returns how long the oldest has lasted.
    pub(super) fn track(&mut self, now: Monotonic, found: Vec<Imbalance>) -> Option<Duration> {
        if now.since(self.calm_since) >= CALM_TIME {
            self.doublings = self.doublings.saturating_sub(1);
            self.calm_since = now;
        }
        let since = |it: Imbalance| (it, self.uneven_since.get(&it).copied().unwrap_or(now));
        self.uneven_since = found.into_iter().map(since).collect();
        Some(now.since(*self.uneven_since.values().min()?))
    }

    pub(super) fn record_departure(&mut self, now: Monotonic, one: &DirectoryMove) {
        self.departures
            .insert((one.of, one.from), (one.total_bytes as f64, now));
    }

    /// Records the sizes of a copy to broker `to`, and returns whether it has stalled.
    pub(super) fn track_copy(
        &mut self,
        now: Monotonic,
        of: TopicIdPartition,
        to: NodeId,
        sizes: Option<Sizes>,
    ) -> Option<Stall> {
        let new = Progress::new(now, sizes.unwrap_or_default());
        self.copies
            .entry((of, to))
            .or_insert(new)
            .update(now, sizes, self.stall_period)
    }

    pub(super) fn may_move(&self, of: TopicIdPartition) -> bool {
        let count = self.episode.as_ref().and_then(|counts| counts.get(&of));
        count.is_none_or(|count| *count < EPISODE_MOVES_MAX)
    }

    pub(super) fn count_move(&mut self, of: TopicIdPartition) {
        if let Some(counts) = &mut self.episode {
            let count = counts.entry(of).or_default();
            *count = count.saturating_add(1);
        }
    }
}
