//! The delays that belong to no request. A shard keeps the longest of each kind for each second.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ringlog_protocol::types::{Monotonic, NodeId, ShardId, Timestamp};

use super::blame::Part;
use super::occupants::Occupant;
use super::report::{FollowerDelay, Stall};
use super::slowest::Reporter;
use super::window::{WINDOW_GRACE, WINDOW_TIME_MAX};

const SECONDS_MAX: usize = (WINDOW_TIME_MAX.as_secs() + WINDOW_GRACE.as_secs()) as usize;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum DelayKind {
    /// A follower's write or stall.
    Follower,
    Stall,
    /// A quota's pause of a connection.
    Throttle,
    /// The network's delay to a follower.
    Link(NodeId),
    /// A shard's run for one [`Occupant`], and one that took most of a second.
    Run(ShardId),
    Flood(ShardId),
}

#[derive(Clone, Debug)]
pub(crate) struct KeptDelay {
    pub(super) kind: DelayKind,
    pub(super) finished_at: Timestamp,
    pub(super) part: Part,
    pub(super) client_id: Option<Arc<str>>,
    pub(super) occupant: Option<Occupant>,
}

impl KeptDelay {
    /// Orders the delays of all shards for a [`Reporter`].
    pub(crate) fn sorted(mut delays: Vec<KeptDelay>) -> Vec<KeptDelay> {
        delays.sort_by_key(|it| (it.kind, it.part.span.end));
        delays
    }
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
        if let Some(last) = self
            .0
            .back_mut()
            .filter(|it| second(it.part.span.end) >= second(at))
        {
            if us > last.part.us {
                *last = delay();
            }
            return;
        }
        if self.0.len() == SECONDS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(delay());
    }

    pub(super) fn since(&self, start: Monotonic) -> impl Iterator<Item = &KeptDelay> {
        // As evidence for a request, a delay stands for all others of its second.
        self.0.iter().filter(move |it| match it.kind {
            DelayKind::Stall | DelayKind::Throttle => it.part.span.end >= start,
            _ => second(it.part.span.end) >= second(start),
        })
    }
}

impl Reporter<'_> {
    /// Merges the delays of all shards.
    fn merged(&self, kind: DelayKind) -> impl Iterator<Item = KeptDelay> {
        let mut merged = Delays::default();
        for delay in self.delays.iter().filter(|it| it.kind == kind) {
            merged.offer(delay.part.span.end, delay.part.us, || delay.clone());
        }
        merged.0.into_iter().map(|it| KeptDelay {
            part: self.refined(&it.part),
            ..it
        })
    }

    pub(super) fn follower_delays(&self) -> Vec<FollowerDelay> {
        let listed = self.merged(DelayKind::Follower).map(|it| FollowerDelay {
            finished_at_ms: it.finished_at,
            delay_us: it.part.us,
            shard: it.part.shard.index(),
            cause: it.part.cause,
            disk: self.disk(&it.part).cloned(),
            work: it.part.work.map(|it| it.name().to_owned()),
            load: self.load(&it.part),
        });
        listed.collect()
    }

    pub(super) fn stalls(&self) -> Vec<Stall> {
        let delays = self
            .merged(DelayKind::Stall)
            .chain(self.merged(DelayKind::Throttle));
        let mut stalls = Vec::from_iter(delays.map(|it| Stall {
            at_ms: it.finished_at,
            us: it.part.us,
            origin: self.origin(&it.part, it.client_id.as_deref().unwrap_or_default()),
        }));
        stalls.sort_by_key(|it| it.at_ms);
        stalls
    }

    /// Returns the network's longest delay around a wait for a follower.
    pub(super) fn link_us(&self, wait: &Part) -> Option<u64> {
        let near = self.delays_near(DelayKind::Link(wait.follower?), wait);
        near.iter().map(|it| it.part.us).max()
    }

    /// Returns the delays from the second in which a wait began to the one after its end.
    pub(super) fn delays_near(&self, kind: DelayKind, wait: &Part) -> &[KeptDelay] {
        let index = |from| {
            self.delays
                .partition_point(|it| (it.kind, second(it.part.span.end)) < (kind, from))
        };
        &self.delays[index(second(wait.span.start))..index(second(wait.span.end) + 2)]
    }
}
