//! The slowest requests of an interval, and those of each recent minute.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::cause::{Cause, Diagnosis};
use super::explanation::explain;
use super::filter::Filter;
use super::followers::{KeptDelay, list_delays};
use super::report::{Activity, Disk, SlowRequest, SlowRequests, StageTime};
use crate::metrics::StageClock;
use crate::protocol::Api;
use crate::types::{Monotonic, NodeId, ShardId, Timestamp, TopicId};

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
    pub(crate) delays: Vec<KeptDelay>,
}

impl Reporter<'_> {
    /// Returns the disk of a cause that is about one.
    pub(super) fn disk(&self, cause: Cause, log_dir: Option<u16>) -> Option<&Disk> {
        let only = self.disks.values().next().filter(|_| self.disks.len() == 1);
        let disk = log_dir.and_then(|it| self.disks.get(&usize::from(it)));
        disk.or(only).filter(|_| cause.is_disk())
    }
}

/// A request that was among the slowest when it ended. Requests compare by delay.
#[derive(Debug)]
pub(crate) struct Kept {
    pub(super) delay_us: u64,
    pub(super) finished_at: Timestamp,
    pub(super) peer: SocketAddr,
    pub(super) client_id: Arc<str>,
    pub(super) shard: ShardId,
    /// Equals `shard` if the request names no partition.
    pub(super) owner: ShardId,
    pub(super) clock: StageClock,
    pub(super) diagnosis: Diagnosis,
    pub(super) activity: Option<Activity>,
    pub(super) owner_activity: Option<Activity>,
}

impl Ord for Kept {
    fn cmp(&self, other: &Kept) -> Ordering {
        self.delay_us.cmp(&other.delay_us)
    }
}

impl PartialOrd for Kept {
    fn partial_cmp(&self, other: &Kept) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Kept {
    fn eq(&self, other: &Kept) -> bool {
        self.delay_us == other.delay_us
    }
}

impl Eq for Kept {}

impl Kept {
    pub(super) fn listed(&self, reporter: &Reporter<'_>) -> SlowRequest {
        let disk = reporter.disk(self.diagnosis.cause, self.diagnosis.log_dir);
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
            delay_us: self.delay_us,
            stages: stage_times(self.clock.times_us()),
            cause: self.diagnosis.cause,
            explanation: explain(self, disk),
            follower: self.diagnosis.follower,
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
    let stages = StageClock::stage_names().zip(times_us);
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
    requests.sort_by_key(|it| Reverse(it.delay_us));
    let requests = requests.iter().map(|it| it.listed(reporter));
    SlowRequests {
        node_id: reporter.node_id,
        requests: requests
            .filter(|it| filter.matches(it))
            .take(LISTED_MAX)
            .collect(),
        follower_delays: Some(list_delays(reporter)),
    }
}

/// The slowest requests so far, up to a fixed number.
#[derive(Debug)]
pub(super) struct Slowest {
    capacity: usize,
    fastest_first: BinaryHeap<Reverse<Arc<Kept>>>,
}

impl Slowest {
    pub(super) fn new(capacity: usize) -> Slowest {
        Slowest {
            capacity,
            fastest_first: BinaryHeap::new(),
        }
    }

    /// Returns the smallest delay that would be kept. It is 0 until the set is full.
    pub(super) fn threshold_us(&self) -> u64 {
        match self.fastest_first.peek() {
            Some(fastest) if self.fastest_first.len() == self.capacity => fastest.0.delay_us + 1,
            _ => 0,
        }
    }

    /// Keeps the request if it is slow enough. Only then does it call `request`.
    pub(super) fn offer(&mut self, delay_us: u64, request: impl FnOnce() -> Arc<Kept>) {
        if delay_us < self.threshold_us() {
            return;
        }
        if self.fastest_first.len() == self.capacity {
            self.fastest_first.pop();
        }
        self.fastest_first.push(Reverse(request()));
    }

    pub(super) fn requests(&self) -> impl Iterator<Item = &Arc<Kept>> {
        self.fastest_first.iter().map(|it| &it.0)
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
