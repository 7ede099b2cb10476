//! Records what delays a follower, and matches it with the requests that waited for that follower.
//!
//! Brokers exchange nothing for this. A tool reads the reports of all brokers and compares their
//! wall-clock times.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::cause::Cause;
use super::explanation::format_us;
use super::report::{FollowerDelay, Profile, SlowRequest, SlowRequests};
use super::slowest::Reporter;
use super::window::{WINDOW_GRACE, WINDOW_TIME_MAX};
use crate::types::{Monotonic, NodeId, ShardId, Timestamp};

const SECONDS_MAX: usize = (WINDOW_TIME_MAX.as_secs() + WINDOW_GRACE.as_secs()) as usize;

/// A delay stands for all others of its second, and the brokers' clocks may differ by a second.
const DISTANCE_MS_MAX: u64 = 2000;

/// A request can wait for several of the follower's writes. One write explains it if it took this
/// fraction of the request's delay, or of [`DELAY_US_MAX`].
const WRITES_PER_REQUEST: u64 = 4;
const DELAY_US_MAX: u64 = 1_000_000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct KeptDelay {
    pub(super) at: Monotonic,
    pub(super) finished_at: Timestamp,
    pub(super) delay_us: u64,
    pub(super) shard: ShardId,
    pub(super) cause: Cause,
    pub(super) log_dir: Option<u16>,
}

fn second(at: Monotonic) -> u64 {
    Duration::from_nanos(at.0).as_secs()
}

/// The longest delay of each second that had one, the oldest first.
#[derive(Default)]
pub(super) struct Delays(VecDeque<KeptDelay>);

impl Delays {
    /// Calls `delay` only if it is kept.
    pub(super) fn offer(&mut self, at: Monotonic, us: u64, delay: impl FnOnce() -> KeptDelay) {
        if let Some(last) = self.0.back_mut().filter(|it| second(it.at) >= second(at)) {
            if us > last.delay_us {
                *last = delay();
            }
            return;
        }
        if self.0.len() == SECONDS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(delay());
    }

    pub(super) fn since(&self, start: Monotonic) -> Vec<KeptDelay> {
        let delays = self.0.iter().filter(|it| second(it.at) >= second(start));
        delays.copied().collect()
    }
}

/// Merges the delays of all shards.
pub(super) fn list_delays(reporter: &Reporter<'_>) -> Vec<FollowerDelay> {
    let (mut all, mut merged) = (Vec::from_iter(&reporter.delays), Delays::default());
    all.sort_by_key(|it| it.at);
    for delay in all {
        merged.offer(delay.at, delay.delay_us, || *delay);
    }
    let listed = merged.0.iter().map(|it| FollowerDelay {
        finished_at_ms: it.finished_at,
        delay_us: it.delay_us,
        shard: it.shard.index(),
        cause: it.cause,
        disk: reporter.disk(it.cause, it.log_dir).cloned(),
    });
    listed.collect()
}

/// What delayed each broker of a cluster as a follower.
#[derive(Clone, Debug)]
pub struct Followers(BTreeMap<NodeId, Option<Vec<FollowerDelay>>>);

impl Followers {
    /// Takes the recent requests of each broker.
    pub fn of_recent<'a>(brokers: impl IntoIterator<Item = &'a SlowRequests>) -> Followers {
        let brokers = brokers.into_iter();
        Followers(
            brokers
                .map(|it| (it.node_id, it.follower_delays.clone()))
                .collect(),
        )
    }

    /// Takes each broker's profile of the same interval.
    pub fn of_profiles<'a>(brokers: impl IntoIterator<Item = &'a Profile>) -> Followers {
        let brokers = brokers.into_iter();
        Followers(
            brokers
                .map(|it| (it.node_id, it.follower_delays.clone()))
                .collect(),
        )
    }

    /// If the request waited for one of these brokers, sets its `follower_delay` and adds a
    /// sentence to its explanation.
    pub fn explain(&self, request: &mut SlowRequest) {
        let Some((id, delays)) = request.follower.and_then(|it| self.0.get_key_value(&it)) else {
            return;
        };
        let delay = delays.as_deref().and_then(|it| closest(it, request));
        let finding = match delay {
            Some(delay) => describe(delay),
            None if delays.is_none() => "runs an older release, which records no cause".to_owned(),
            None => "recorded no such delay; check the network, and whether its disk hangs".into(),
        };
        request.explanation += &format!(" Broker {id} {finding}.");
        request.follower_delay = delay.cloned();
    }
}

/// Returns the delay that is long enough to explain the request and overlaps it most.
fn closest<'a>(delays: &'a [FollowerDelay], request: &SlowRequest) -> Option<&'a FollowerDelay> {
    let span = |end: Timestamp, us: u64| (end.saturating_sub_unsigned(us / 1000), end);
    let (start, end) = span(request.finished_at_ms, request.total_us);
    // An overlap is a negative distance.
    let distance = |delay: &&FollowerDelay| {
        let (from, to) = span(delay.finished_at_ms, delay.delay_us);
        from.max(start).saturating_sub(to.min(end))
    };
    let us_min = request.delay_us.min(DELAY_US_MAX) / WRITES_PER_REQUEST;
    let closest = delays
        .iter()
        .filter(|it| it.delay_us >= us_min)
        .min_by_key(distance);
    closest.filter(|it| distance(it) <= DISTANCE_MS_MAX.cast_signed())
}

fn describe(delay: &FollowerDelay) -> String {
    let (time, shard) = (format_us(delay.delay_us), delay.shard);
    let disk = delay
        .disk
        .as_ref()
        .map(|it| format!(" in {it}"))
        .unwrap_or_default();
    match delay.cause {
        Cause::SlowFlush => format!("took {time} to flush records{disk}"),
        Cause::SlowWrite => format!("took {time} to write records{disk}"),
        cause => format!("was delayed for {time} on its shard {shard}: {cause}"),
    }
}
