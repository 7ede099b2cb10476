//! Measures whether the followers outside the ISR keep up, and how fast they copy.
//!
//! It samples their progress at periodic checks, so appends and fetches cost nothing.

use std::ops::Range;
use std::time::Duration;

use ringlog_protocol::types::{Monotonic, NodeId, Offset};

use super::isr::{FollowerProgress, JOIN_TIME_MAX};

/// A copy's rate is the mean of one or two such periods. A slow disk stores a fetch in seconds.
const RATE_PERIOD: Duration = Duration::from_secs(5);

/// A follower outside the ISR, at the leader's last check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FollowerLag {
    pub node_id: NodeId,
    /// It lacks records that were committed more than [`JOIN_TIME_MAX`] ago, which allows for the
    /// round trips of a distant follower.
    pub is_behind: bool,
    /// `None` if this leader does not know yet where the follower is, or whether it keeps up.
    pub copied: Option<CopiedRange>,
}

/// The offsets that a follower has stored most recently, and the time that it needed for them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CopiedRange {
    pub offsets: Range<Offset>,
    pub time: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Monotonic,
    offset: Offset,
}

/// Two samples of an offset that are at least a period apart, except in the first period.
#[derive(Clone, Copy, Debug)]
struct Samples {
    older: Sample,
    newer: Sample,
}

impl Samples {
    fn new(at: Monotonic, offset: Offset) -> Samples {
        let first = Sample { at, offset };
        Samples {
            older: first,
            newer: first,
        }
    }

    fn record(&mut self, at: Monotonic, offset: Offset, period: Duration) {
        if at.since(self.newer.at) >= period {
            self.older = self.newer;
            self.newer = Sample { at, offset };
        }
    }
}

#[derive(Debug)]
struct Watch {
    committed: Samples,
    /// `None` until the follower has fetched.
    stored: Option<Samples>,
    lag: FollowerLag,
}

impl Watch {
    fn new(node_id: NodeId, now: Monotonic, committed_end: Offset) -> Watch {
        Watch {
            committed: Samples::new(now, committed_end),
            stored: None,
            lag: FollowerLag {
                node_id,
                is_behind: false,
                copied: None,
            },
        }
    }

    fn check(&mut self, now: Monotonic, end: Option<Offset>, committed_end: Offset) {
        self.committed.record(now, committed_end, JOIN_TIME_MAX);
        let required = self.committed.older;
        let keeps_up = end.unwrap_or(0) >= required.offset;
        self.lag.is_behind = !keeps_up && now.since(required.at) >= JOIN_TIME_MAX;
        let is_judged = keeps_up || self.lag.is_behind;
        let copied = end.map(|end| self.record_end(now, end));
        self.lag.copied = copied.filter(|_| is_judged);
    }

    fn record_end(&mut self, now: Monotonic, end: Offset) -> CopiedRange {
        // A restarted follower may have less than before.
        self.stored.take_if(|it| end < it.newer.offset);
        let stored = self.stored.get_or_insert(Samples::new(now, end));
        // The period of a copy that stands still goes on, so that its rate falls steadily.
        if end > stored.newer.offset || !self.lag.is_behind {
            stored.record(now, end, RATE_PERIOD);
        }
        CopiedRange {
            offsets: stored.older.offset..end,
            time: now.since(stored.older.at),
        }
    }
}

/// A leader's observations in the current leader epoch.
#[derive(Debug, Default)]
pub(super) struct Lags(Vec<Watch>);

impl Lags {
    /// Takes one check. A follower needs the records below `committed_end` to join the ISR.
    pub(super) fn check(
        &mut self,
        now: Monotonic,
        followers: &[FollowerProgress],
        committed_end: Offset,
    ) {
        let mut known = std::mem::take(&mut self.0);
        for follower in followers.iter().filter(|it| !it.is_in_sync) {
            let id = follower.node_id;
            let watch = known.extract_if(.., |it| it.lag.node_id == id).next();
            let mut watch = watch.unwrap_or_else(|| Watch::new(id, now, committed_end));
            watch.check(now, follower.end, committed_end);
            self.0.push(watch);
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &FollowerLag> {
        self.0.iter().map(|it| &it.lag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks every 250 ms, while one offset is committed each millisecond from offset 10,000.
    fn lag_after(millis: i64, end_at: impl Fn(i64) -> Option<Offset>) -> FollowerLag {
        let mut watch = Watch::new(2, Monotonic(0), 10_000);
        for time in (0..=millis).step_by(250) {
            let now = Monotonic(0) + Duration::from_millis(time.unsigned_abs());
            watch.check(now, end_at(time), 10_000 + time);
        }
        watch.lag
    }

    fn offsets_per_second(lag: &FollowerLag) -> u64 {
        let CopiedRange { offsets, time } = lag.copied.clone().unwrap();
        ((offsets.end - offsets.start) as f64 / time.as_secs_f64()) as u64
    }

    #[test]
    fn a_follower_that_trails_by_its_round_trips_is_never_behind() {
        for millis in (0..5_000).step_by(250) {
            assert!(!lag_after(millis, |time| Some(10_000 + time - 900)).is_behind);
        }
    }

    #[test]
    fn a_new_leader_reports_no_progress_before_it_can_judge_the_follower() {
        assert_eq!(lag_after(750, Some).copied, None);
        let judged = lag_after(1_000, Some);
        assert!(judged.is_behind);
        assert_eq!(offsets_per_second(&judged), 1_000);
    }

    #[test]
    fn a_follower_that_never_fetches_is_behind_by_an_unknown_amount() {
        let lag = lag_after(1_000, |_| None);
        assert_eq!((lag.is_behind, lag.copied), (true, None));
    }

    #[test]
    fn the_rate_follows_a_change_and_falls_while_the_copy_stands_still() {
        let slowing = |time: i64| Some(time.min(10_000) / 2 + time / 10);
        assert_eq!(offsets_per_second(&lag_after(9_000, slowing)), 600);
        assert_eq!(offsets_per_second(&lag_after(20_000, slowing)), 100);
        let stopping = |time: i64| Some(time.min(5_000));
        assert_eq!(offsets_per_second(&lag_after(50_000, stopping)), 100);
    }
}
