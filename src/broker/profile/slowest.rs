//! The slowest requests of an interval, and those of each recent minute.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ringlog_io::HostTick;
use ringlog_protocol::Api;
use ringlog_protocol::metrics::{DiskReport, StageClock, Unread};
use ringlog_protocol::types::{Monotonic, NodeId, ShardId, Timestamp, TopicId};

use super::blame::Part;
use super::clients::ClientReport;
use super::delays::KeptDelay;
use super::disk_load::Rates;
use super::explanation::explain;
use super::filter::Filter;
use super::flights::Merged;
use super::latencies::{Latencies, percentiles};
use super::report::{
    Activity, CauseTime, Disk, DiskLoad, Event, Origin, SlowRequest, SlowRequests, StageTime,
};

/// Each shard keeps this many requests of each kind for each of this many minutes.
const REQUESTS_PER_MINUTE: usize = 10;
pub(super) const MINUTES_MAX: u64 = 15;

/// How far back a broker keeps its slowest requests.
pub const RECENT_TIME: Duration = Duration::from_secs(60 * MINUTES_MAX);

/// `/slow-requests` lists this many requests of all shards.
const LISTED_MAX: usize = 500;

/// The slowest requests of a list that come with their events.
pub(super) const PICTURED_MAX: usize = 20;

/// The examples in each bucket of a minute's latencies.
pub(super) const EXAMPLES_PER_MINUTE: u64 = 2;

/// Without a measurement, a disk's break-even size is between these.
const BREAK_EVEN_SIZES: [f64; 2] = [8192.0, 65536.0];

/// The estimate may be wrong by this factor.
const BREAK_EVEN_ERROR: f64 = 1.5;

/// Their latencies are kept, in the order of their API keys.
pub(super) const DATA_APIS: [Api; 2] = [Api::Produce, Api::Fetch];

pub(super) const MINUTE_NS: u64 = 60_000_000_000;

/// What a report needs to know about its broker.
pub(crate) struct Reporter<'a> {
    pub(crate) node_id: NodeId,
    pub(crate) is_degraded: bool,
    /// Returns a topic's name, unless the topic has been deleted.
    pub(crate) topic_name: &'a dyn Fn(TopicId) -> Option<String>,
    /// By index in `log.dirs`.
    pub(crate) disks: BTreeMap<usize, Disk>,
    /// By log directory.
    pub(crate) estimates: BTreeMap<String, DiskReport>,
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

    /// Names the limit if the disk's operations were clearly above or below its break-even size,
    /// at which both limits are reached together.
    pub(super) fn disk_limit(&self, log_dir: Option<&str>, rates: Rates) -> Option<String> {
        let estimate = log_dir.and_then(|it| self.estimates.get(it));
        let estimate = estimate.filter(|it| it.operations_per_second > 0.0);
        let [small, large] = estimate.map_or(BREAK_EVEN_SIZES, |it| {
            let size = it.bytes_per_second / it.operations_per_second;
            [size / BREAK_EVEN_ERROR, size * BREAK_EVEN_ERROR]
        });
        match rates.bytes / rates.operations {
            size if size <= small => Some(DiskLoad::OPERATIONS.to_owned()),
            size if size >= large => Some(DiskLoad::BYTES.to_owned()),
            _ => None,
        }
    }

    pub(super) fn load(&self, part: &Part) -> Option<DiskLoad> {
        let load = part.load?;
        let log_dir = self.disk(part).map(|it| it.log_dir.as_str());
        Some(DiskLoad {
            bytes_per_second: load.rates.bytes as u64,
            operations_per_second: load.rates.operations as u64,
            work_percent: (100.0 * load.share).round() as u8,
            limit: self.disk_limit(log_dir, load.rates),
        })
    }

    pub(super) fn origin(&self, part: &Part, client_id: &str) -> Origin {
        let origin = Origin::new(part.cause, part.follower.unwrap_or(self.node_id));
        Origin {
            disk: self.disk(part).cloned(),
            client_id: part.cause.is_client().then(|| client_id.to_owned()),
            work: part.work.map(|it| it.name().to_owned()),
            requester: part.requester.as_deref().cloned(),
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
    /// Empty unless it was among the very slowest.
    pub(super) events: Vec<Merged>,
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
            load: reporter.load(it),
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
            events: Vec::new(),
        }
    }

    fn listed_events(&self) -> Vec<Event> {
        let arrival = self.clock.unread_span().start;
        let events = self.events.iter().map(|it| Event {
            kind: it.kind.name().to_owned(),
            work: it.work.map(|it| it.name().to_owned()),
            shard: it.shard.map(ShardId::index),
            at_us: it.span.start.0.wrapping_sub(arrival.0).cast_signed() / 1000,
            us: it.span.end.since(it.span.start).as_micros() as u64,
            count: it.count,
            bytes: it.size,
        });
        events.collect()
    }
}

/// Lists requests that are ordered by their latency. The first of each kind come with events.
pub(super) fn list<'a>(
    reporter: &Reporter<'_>,
    requests: impl Iterator<Item = &'a Kept>,
    filter: &Filter,
    count_max: usize,
) -> Vec<SlowRequest> {
    let listed = requests.map(|it| (it, it.listed(reporter)));
    let listed = listed.filter(|it| filter.matches(&it.1)).take(count_max);
    let mut counts = [0; KIND_COUNT];
    let mut listed = Vec::from_iter(listed.map(|(kept, mut request)| {
        counts[kind(&kept.clock)] += 1;
        if counts[kind(&kept.clock)] <= PICTURED_MAX {
            request.events = kept.listed_events();
        }
        request
    }));
    listed.sort_by_key(|it| Reverse(it.delay_us));
    listed
}

/// Produce, Fetch and all other requests are ranked apart, so that no kind displaces another.
pub(super) const KIND_COUNT: usize = DATA_APIS.len() + 1;

#[inline]
pub(super) fn kind(clock: &StageClock) -> usize {
    usize::from(clock.api_key().cast_unsigned()).min(KIND_COUNT - 1)
}

/// What one shard has kept of the last minutes.
#[derive(Default)]
pub(crate) struct Recent {
    pub(super) requests: Vec<Arc<Kept>>,
    /// For each of [`DATA_APIS`], those of each minute, with its start.
    pub(super) latencies: [Vec<(Monotonic, Latencies)>; DATA_APIS.len()],
}

impl Recent {
    /// Removes the requests that ended before `start`, and the minutes that began before it.
    pub(crate) fn retain_since(&mut self, start: Monotonic) {
        self.requests.retain(|it| it.clock.last_lap_at() >= start);
        for minutes in &mut self.latencies {
            minutes.retain(|it| it.0 >= start);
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
    shards: &[Recent],
    filter: &Filter,
    period: Duration,
) -> SlowRequests {
    let mut requests = Vec::from_iter(shards.iter().flat_map(|it| &it.requests));
    requests.sort_by_key(|it| Reverse(it.clock.latency_us()));
    let requests = list(
        reporter,
        requests.into_iter().map(|it| &**it),
        filter,
        LISTED_MAX,
    );
    let is_narrowed = filter.topic.is_some() || filter.client_id.is_some();
    let apis = DATA_APIS.map(Api::name).into_iter().enumerate();
    let apis = apis.filter(|it| !is_narrowed && filter.has_api(it.1));
    let levels = apis.flat_map(|(index, api)| {
        let minutes = shards.iter().flat_map(|it| &it.latencies[index]);
        let parts = Vec::from_iter(minutes.map(|it| &it.1));
        percentiles(api, &parts, reporter)
    });
    SlowRequests {
        node_id: reporter.node_id,
        period_ms: Some(period.as_millis() as u64),
        requests,
        follower_delays: Some(reporter.follower_delays()),
        stalls: reporter.stalls(),
        clients: reporter.clients.clone(),
        percentiles: levels.collect(),
        is_degraded: reporter.is_degraded,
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

/// One shard's requests of one kind in a minute of the monotonic clock.
pub(super) struct Minute {
    number: u64,
    pub(super) slowest: Slowest,
    pub(super) latencies: Latencies,
}

impl Minute {
    pub(super) fn start(&self) -> Monotonic {
        Monotonic(self.number * MINUTE_NS)
    }

    pub(super) fn end(&self) -> Monotonic {
        Monotonic((self.number + 1) * MINUTE_NS)
    }
}

/// The recent minutes, the oldest first.
#[derive(Default)]
pub(super) struct Minutes(VecDeque<Minute>);

impl Minutes {
    #[inline]
    pub(super) fn current(&mut self, now: Monotonic) -> &mut Minute {
        let number = now.0 / MINUTE_NS;
        if self.0.back().is_none_or(|last| last.number < number) {
            self.0.retain(|it| it.number + MINUTES_MAX > number);
            self.0.push_back(Minute {
                number,
                slowest: Slowest::new(REQUESTS_PER_MINUTE),
                latencies: Latencies::default(),
            });
        }
        self.0.back_mut().expect("the minute was added")
    }

    pub(super) fn recent(&self, now: Monotonic) -> impl Iterator<Item = &Minute> {
        let minutes = self.0.iter();
        minutes.filter(move |it| it.number + MINUTES_MAX > now.0 / MINUTE_NS)
    }
}
