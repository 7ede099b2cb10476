//! The slowest requests of an interval, and those of each recent minute.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ringlog_base::metrics::{StageClock, Unread};
use ringlog_base::protocol::Api;
use ringlog_base::types::{Monotonic, NodeId, ShardId, Timestamp, TopicId};
use ringlog_runtime::io::HostTick;

use super::blame::Part;
use super::clients::ClientReport;
use super::delays::KeptDelay;
use super::explanation::explain;
use super::filter::Filter;
use super::report::{Activity, CauseTime, Disk, Origin, SlowRequest, SlowRequests, StageTime};

/// Each shard keeps this many requests of each kind for each of this many minutes.
const REQUESTS_PER_MINUTE: usize = 10;
pub(super) const MINUTES_MAX: u64 = 15;

pub(crate) const RECENT_TIME: Duration = Duration::from_secs(60 * MINUTES_MAX);

/// `/slow-requests` lists this many requests of all shards.
const LISTED_MAX: usize = 500;

pub(super) const MINUTE_NS: u64 = 60_000_000_000;

/// What a report needs to know about its broker.
pub(crate) struct Reporter<'a> {
    pub(crate) node_id: NodeId,
    /// Returns a topic's name, unless the topic has been deleted.
    pub(crate) topic_name: &'a dyn Fn(TopicId) -> Option<String>,
    /// By index in `log.dirs`.
    pub(crate) disks: BTreeMap<usize, Disk>,
    /// From [`KeptDelay::sorted`].
    pub(crate) delays: Vec<KeptDelay>,
    /// The oldest first.
    pub(crate) host: Vec<HostTick>,
    pub(crate) clients: Vec<ClientReport>,
}

impl Reporter<'_> {
    /// Returns the disk of a cause that is about one.
    pub(super) fn disk(&self, part: &Part) -> Option<&Disk> {
        let only = self.disks.values().next().filter(|_| self.disks.len() == 1);
        let disk = part.log_dir.and_then(|it| self.disks.get(&usize::from(it)));
        disk.or(only).filter(|_| part.cause.is_disk())
    }

    pub(super) fn origin(&self, part: &Part, client_id: &str) -> Origin {
        let origin = Origin::new(part.cause, part.follower.unwrap_or(self.node_id));
        Origin {
            disk: self.disk(part).cloned(),
            client_id: part.cause.is_client().then(|| client_id.to_owned()),
            ..origin.on_shard(part.shard.index())
        }
    }
}

/// A request that was among the slowest when it ended.
#[derive(Debug)]
pub(crate) struct Kept {
    pub(super) finished_at: Timestamp,
    pub(super) peer: SocketAddr,
    pub(super) client_id: Arc<str>,
    pub(super) shard: ShardId,
    /// Equals `shard` if the request names no partition.
    pub(super) owner: ShardId,
    pub(super) clock: StageClock,
    /// At least one, the longest first.
    pub(super) parts: Vec<Part>,
    pub(super) activity: Option<Activity>,
    pub(super) owner_activity: Option<Activity>,
}

impl Kept {
    /// Returns the main part, and the others that took a tenth of the time.
    pub(super) fn main_parts(&self, reporter: &Reporter<'_>) -> Vec<Part> {
        let us_min = self.parts[0].us.min(self.clock.latency_us() / 10);
        let parts = self.parts.iter().filter(|it| it.us >= us_min);
        parts.map(|it| reporter.refined(it)).collect()
    }

    pub(super) fn listed(&self, reporter: &Reporter<'_>) -> SlowRequest {
        let parts = self.main_parts(reporter);
        let disk = reporter.disk(&parts[0]);
        let causes = parts.iter().map(|it| CauseTime {
            origin: reporter.origin(it, &self.client_id),
            us: it.us,
        });
        let replicate = parts.iter().find(|it| it.follower.is_some());
        let (partition, partition_count) = self.clock.subject().unzip();
        SlowRequest {
            finished_at_ms: self.finished_at,
            api: api_name(self.clock.api_key()),
            client_id: self.client_id.to_string(),
            client_address: self.peer.to_string(),
            shard: self.shard.index(),
            owner_shard: partition.map(|_| self.owner.index()),
            topic: partition.and_then(|it| (reporter.topic_name)(it.topic_id)),
            partition_count: partition_count.unwrap_or(0),
            total_us: self.clock.total_us(),
            delay_us: self.clock.delay_us(),
            stages: stage_times(self.clock.times_us()),
            waits: wait_times(waits_us(&self.clock)),
            causes: causes.collect(),
            link_us: replicate.and_then(|it| reporter.link_us(it)),
            cause: parts[0].cause,
            explanation: explain(self, &parts, disk),
            follower: parts[0].follower,
            follower_delay: None,
            disk: disk.cloned(),
            activity: self.activity.clone(),
            owner_activity: self.owner_activity.clone(),
        }
    }
}

pub(super) fn api_name(api_key: i16) -> String {
    Api::from_code(api_key).map_or("", Api::name).to_owned()
}

/// Names the stages that took any time.
pub(super) fn stage_times(times_us: [u64; StageClock::STAGE_COUNT]) -> Vec<StageTime> {
    named_times(StageClock::stage_names().zip(times_us))
}

pub(super) fn waits_us(clock: &StageClock) -> [u64; 2] {
    [clock.unread.socket_us, clock.unread.throttle_us].map(u64::from)
}

/// Names the times of [`waits_us`].
pub(super) fn wait_times(times_us: [u64; 2]) -> Vec<StageTime> {
    named_times([Unread::SOCKET, Unread::THROTTLE].into_iter().zip(times_us))
}

fn named_times(stages: impl Iterator<Item = (&'static str, u64)>) -> Vec<StageTime> {
    let stages = stages.filter(|(_, us)| *us > 0);
    let stages = stages.map(|(stage, us)| StageTime {
        stage: stage.to_owned(),
        us,
    });
    stages.collect()
}

/// Lists the recent requests of all shards.
pub(crate) fn list_slowest(
    reporter: &Reporter<'_>,
    mut requests: Vec<Arc<Kept>>,
    filter: &Filter,
) -> SlowRequests {
    requests.sort_by_key(|it| Reverse(it.clock.latency_us()));
    let requests = requests.iter().map(|it| it.listed(reporter));
    let mut requests = Vec::from_iter(requests.filter(|it| filter.matches(it)).take(LISTED_MAX));
    requests.sort_by_key(|it| Reverse(it.delay_us));
    SlowRequests {
        node_id: reporter.node_id,
        requests,
        follower_delays: Some(reporter.follower_delays()),
        stalls: reporter.stalls(),
        clients: reporter.clients.clone(),
    }
}

/// The slowest requests so far, up to a fixed number.
#[derive(Debug)]
pub(super) struct Slowest {
    capacity: usize,
    /// The time and the index of each request.
    fastest_first: BinaryHeap<Reverse<(u64, usize)>>,
    requests: Vec<Arc<Kept>>,
}

impl Slowest {
    pub(super) fn new(capacity: usize) -> Slowest {
        Slowest {
            capacity,
            fastest_first: BinaryHeap::new(),
            requests: Vec::new(),
        }
    }

    /// Returns the smallest delay that would be kept. It is 0 until the set is full.
    pub(super) fn threshold_us(&self) -> u64 {
        match self.fastest_first.peek() {
            Some(fastest) if self.fastest_first.len() == self.capacity => fastest.0.0 + 1,
            _ => 0,
        }
    }

    /// Keeps the request if it is slow enough. Only then does it call `request`.
    pub(super) fn offer(&mut self, delay_us: u64, request: impl FnOnce() -> Arc<Kept>) {
        if delay_us < self.threshold_us() {
            return;
        }
        if self.requests.len() < self.capacity {
            self.fastest_first
                .push(Reverse((delay_us, self.requests.len())));
            self.requests.push(request());
        } else if let Some(Reverse((_, index))) = self.fastest_first.pop() {
            self.fastest_first.push(Reverse((delay_us, index)));
            self.requests[index] = request();
        }
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = &Arc<Kept>> {
        self.requests.iter()
    }
}

/// One shard's slowest requests of each recent minute of the monotonic clock, the oldest first.
#[derive(Default)]
pub(super) struct Minutes(VecDeque<(u64, Slowest)>);

impl Minutes {
    /// Returns the current minute and its end.
    pub(super) fn current(&mut self, now: Monotonic) -> (&mut Slowest, Monotonic) {
        let minute = now.0 / MINUTE_NS;
        if self.0.back().is_none_or(|(last, _)| *last < minute) {
            self.0.retain(|(it, _)| it + MINUTES_MAX > minute);
            self.0
                .push_back((minute, Slowest::new(REQUESTS_PER_MINUTE)));
        }
        let (_, slowest) = self.0.back_mut().expect("the minute was added");
        (slowest, Monotonic((minute + 1) * MINUTE_NS))
    }

    pub(super) fn recent(&self, now: Monotonic) -> Vec<Arc<Kept>> {
        let minutes = self.0.iter();
        let minutes = minutes.filter(|(it, _)| it + MINUTES_MAX > now.0 / MINUTE_NS);
        minutes.flat_map(|it| it.1.requests()).cloned().collect()
    }
}
