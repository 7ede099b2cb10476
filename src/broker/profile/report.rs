//! The results of profiling, which are also the JSON of its routes. Fields are only ever added.

use std::fmt;

use ringlog_protocol::types::{NodeId, Timestamp};
use serde::{Deserialize, Serialize};

use super::cause::Cause;
use super::clients::ClientReport;
use super::limit::Usage;

/// The slowest requests of the last 15 minutes, or of a shorter period.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SlowRequests {
    pub node_id: NodeId,
    /// How far back they reach. `None` from an older broker, which always lists 15 minutes.
    pub period_ms: Option<u64>,
    /// At most 500, the slowest first.
    pub requests: Vec<SlowRequest>,
    /// What delayed this broker as a follower, the oldest first. `None` from an older broker.
    pub follower_delays: Option<Vec<FollowerDelay>>,
    /// The longest stall and the longest pause by a quota of each second, the oldest first.
    #[serde(default)]
    pub stalls: Vec<Stall>,
    /// The latest telemetry of the clients that sent any to this broker in the same time.
    #[serde(default)]
    pub clients: Vec<ClientReport>,
    /// The percentiles of Produce and Fetch. Empty if requests are selected by topic or client.
    #[serde(default)]
    pub percentiles: Vec<Percentile>,
    /// The broker is kept out of its ISRs because it is slow.
    #[serde(default)]
    pub is_degraded: bool,
}

/// The median, p99 or p99.9 of one API's requests from their arrival, listed in that order.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Percentile {
    pub api: String,
    /// 50, 99 or 99.9.
    pub percentile: f64,
    /// Accurate to about 10 %.
    pub us: u64,
    /// All requests of the API, except those of followers.
    pub request_count: u64,
    /// A sample of the requests around the median, from p99 to p99.5, or above p99.9. It omits
    /// those below a millisecond.
    pub examples: Vec<SlowRequest>,
}

/// Something that the flight recorder saw around a request. Close ones of one kind are merged.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Event {
    /// `read`, `write` or `flush` of a disk; `task` for background work with its waits; `running`,
    /// `off_cpu` or `absent` for a shard.
    pub kind: String,
    /// The work that it served, as in [`Origin::work`].
    pub work: Option<String>,
    pub shard: Option<usize>,
    /// Its start, from the request's arrival.
    pub at_us: i64,
    pub us: u64,
    pub count: u32,
    pub bytes: u64,
}

/// What a disk did while the broker kept it busy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DiskLoad {
    pub bytes_per_second: u64,
    /// A transfer counts once for each 256 KiB.
    pub operations_per_second: u64,
    /// The share of [`Origin::work`].
    pub work_percent: u8,
    /// [`DiskLoad::BYTES`] or [`DiskLoad::OPERATIONS`]; `None` if it could be either.
    pub limit: Option<String>,
}

impl DiskLoad {
    pub const BYTES: &str = "bytes";
    pub const OPERATIONS: &str = "operations";
}

/// One request, from its arrival to its last byte sent.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SlowRequest {
    pub finished_at_ms: Timestamp,
    /// The API's name, such as `Produce`.
    pub api: String,
    /// The first 256 bytes of the connection's latest client ID.
    pub client_id: String,
    pub client_address: String,
    /// The shard of the connection.
    pub shard: usize,
    /// The shard that owns the partition, if the request names one.
    pub owner_shard: Option<usize>,
    /// The first topic of a Produce or Fetch request, unless it has been deleted.
    pub topic: Option<String>,
    pub partition_count: u32,
    /// The sum of `stages`.
    pub total_us: u64,
    /// The total without a fetch's wait for records. Lists are ordered by it.
    pub delay_us: u64,
    pub stages: Vec<StageTime>,
    /// The time before the first stage: `socket` and `throttle`.
    #[serde(default)]
    pub waits: Vec<StageTime>,
    /// What took at least a tenth of the time, the longest first. Empty from an older broker.
    #[serde(default)]
    pub causes: Vec<CauseTime>,
    /// For a wait for a follower: the network's delay to it, if that was 10 ms or more.
    pub link_us: Option<u64>,
    #[serde(default)]
    pub cause: Cause,
    /// One sentence with the evidence for the cause.
    #[serde(default)]
    pub explanation: String,
    /// For [`Cause::SlowFollower`]: the broker that the request waited for, if known.
    pub follower: Option<NodeId>,
    /// That follower's own cause. Only [`Followers::explain`](super::Followers::explain) sets it.
    pub follower_delay: Option<FollowerDelay>,
    /// For a slow flush, write or read: the disk, if known.
    pub disk: Option<Disk>,
    /// What the connection's shard did meanwhile.
    pub activity: Option<Activity>,
    /// The same for the partition's owner, if that is another shard.
    pub owner_activity: Option<Activity>,
    /// At most 96, and only for the 20 slowest requests of a list.
    #[serde(default)]
    pub events: Vec<Event>,
}

impl SlowRequest {
    /// Returns the time from the request's arrival, without a fetch's wait for records.
    pub fn latency_us(&self) -> u64 {
        self.waits
            .iter()
            .fold(self.delay_us, |sum, it| sum.saturating_add(it.us))
    }
}

/// A cause and its location.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Origin {
    pub cause: Cause,
    /// Where the cause lies. For a cause in a client, the node that saw it.
    pub node_id: NodeId,
    /// For a cause that affects one shard.
    pub shard: Option<usize>,
    pub disk: Option<Disk>,
    /// For a cause in a client.
    pub client_id: Option<String>,
    /// For [`Cause::SlowLink`]: the other end.
    pub leader_id: Option<NodeId>,
    /// The broker's own work that kept the disk or the shard busy, such as `compaction`.
    pub work: Option<String>,
    /// For [`Cause::BusyCore`]: whose requests kept the shard busy, if known.
    pub requester: Option<Requester>,
}

/// A client, and the API of its requests.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Requester {
    pub client_id: String,
    pub api: String,
}

impl fmt::Display for Requester {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} requests of client '{}'", self.api, self.client_id)
    }
}

impl Origin {
    pub(super) fn new(cause: Cause, node_id: NodeId) -> Origin {
        Origin {
            cause,
            node_id,
            shard: None,
            disk: None,
            client_id: None,
            leader_id: None,
            work: None,
            requester: None,
        }
    }

    pub(super) fn on_shard(self, shard: usize) -> Origin {
        let is_local = matches!(
            self.cause,
            Cause::CpuHog | Cause::BusyCore | Cause::StalledCore
        );
        Origin {
            shard: is_local.then_some(shard),
            ..self
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cause, node_id) = (self.title(), self.node_id);
        match (&self.client_id, self.leader_id) {
            (Some(id), _) => write!(f, "{cause} (client '{id}')")?,
            (_, Some(leader_id)) => write!(f, "{cause} from node {leader_id} to node {node_id}")?,
            _ => write!(f, "{cause} on node {node_id}")?,
        }
        if let Some(shard) = self.shard {
            write!(f, ", shard {shard}")?;
        }
        self.disk
            .iter()
            .try_for_each(|disk| write!(f, ", in {disk}"))
    }
}

/// The time that one cause took from a request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CauseTime {
    #[serde(flatten)]
    pub origin: Origin,
    pub us: u64,
    /// For a disk that the broker kept busy.
    pub load: Option<DiskLoad>,
}

/// A time in which a shard could not serve requests, or a quota kept a client from sending them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Stall {
    /// The end of a shard's stall, or the start of a quota's pause.
    pub at_ms: Timestamp,
    pub us: u64,
    #[serde(flatten)]
    pub origin: Origin,
}

/// A log directory and the block devices that hold it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Disk {
    pub log_dir: String,
    /// Names such as `nvme0n1`. Empty if the file system has no block device.
    pub devices: Vec<String>,
}

impl fmt::Display for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.log_dir)?;
        if !self.devices.is_empty() {
            write!(f, " (disk {})", self.devices.join(", "))?;
        }
        Ok(())
    }
}

/// A follower's longest delay in one second: the time to store fetched records, or a stall.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FollowerDelay {
    pub finished_at_ms: Timestamp,
    pub delay_us: u64,
    pub shard: usize,
    pub cause: Cause,
    /// For a slow flush or write.
    pub disk: Option<Disk>,
    /// As in [`Origin`] and [`CauseTime`].
    pub work: Option<String>,
    pub load: Option<DiskLoad>,
}

/// The stack samples of a profiling window.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Stacks {
    /// Lines of the form `thread;outer;inner microseconds`.
    pub folded: String,
    /// `None` from an older broker, like `duration_ms`.
    pub sample_count: Option<u64>,
    /// How long the stacks were sampled.
    pub duration_ms: Option<u64>,
}

impl Stacks {
    /// With fewer samples, the standard error of a frame of 10 % exceeds 3 points.
    const SAMPLE_COUNT_MIN: u64 = 100;

    /// Returns a warning if the samples are too few for a flame graph.
    pub fn shortage(&self) -> Option<String> {
        let min = Stacks::SAMPLE_COUNT_MIN;
        let count = self.sample_count.filter(|it| *it < min)?;
        Some(format!(
            "too few stack samples for a flame graph ({count} of at least {min}); profile for \
             longer or under more load"
        ))
    }
}

/// The time in one stage of a request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StageTime {
    pub stage: String,
    pub us: u64,
}

/// What a shard did during a request's delay, estimated from samples at least 2 ms apart.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Activity {
    pub shard: usize,
    /// The time that its thread ran, including polling for work; `None` if unknown.
    pub cpu_us: Option<u64>,
    /// The time that its thread was runnable but had no CPU; `None` if unknown.
    pub descheduled_us: Option<u64>,
    /// How late its reactor fired timers.
    pub stall_us: u64,
    /// The other requests that its connections completed.
    pub requests: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// Bytes written to disk.
    pub written_bytes: u64,
    /// The flushes that it completed, and the sum of their durations.
    pub flushes: u64,
    pub flush_us: u64,
    /// The kinds of background work that ran, such as `compaction`.
    pub background: Vec<String>,
}

/// The requests that one broker completed during a profiling window.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Profile {
    pub node_id: NodeId,
    pub duration_ms: u64,
    /// How long each shard polled for work instead of sleeping. Empty from an older broker.
    #[serde(default)]
    pub polling_us: Vec<u64>,
    /// The APIs that had requests, by descending total delay.
    pub apis: Vec<ApiProfile>,
    /// For each shard, the partitions that were folded onto it at the window's end.
    #[serde(default)]
    pub folded_partitions: Vec<usize>,
    /// What delayed this broker as a follower, the oldest first. `None` from an older broker.
    pub follower_delays: Option<Vec<FollowerDelay>>,
    /// The longest stall and the longest pause by a quota of each second, the oldest first.
    #[serde(default)]
    pub stalls: Vec<Stall>,
    /// The latest telemetry of the clients that sent any to this broker in the same time.
    #[serde(default)]
    pub clients: Vec<ClientReport>,
    /// The percentiles of Produce and Fetch.
    #[serde(default)]
    pub percentiles: Vec<Percentile>,
    /// `None` from an older broker.
    pub usage: Option<Usage>,
    /// At the window's end, the broker was kept out of its ISRs because it is slow.
    #[serde(default)]
    pub is_degraded: bool,
}

/// Returns the warning that accompanies the figures of a degraded broker.
pub fn degradation_warning(node_id: NodeId) -> String {
    format!("node {node_id} is degraded, so most commits no longer wait for it")
}

impl Profile {
    /// Returns the part of one API, such as `Produce`, if it had any requests.
    pub fn api(&self, name: &str) -> Option<&ApiProfile> {
        self.apis.iter().find(|it| it.api == name)
    }
}

/// The requests of one API in a profiling window.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ApiProfile {
    pub api: String,
    pub count: u64,
    /// The sum of `stages` without `wait_records`.
    pub delay_total_us: u64,
    /// The totals of all requests.
    pub stages: Vec<StageTime>,
    pub tail: Tail,
    /// The totals of the time before the first stage.
    #[serde(default)]
    pub waits: Vec<StageTime>,
    /// Like `tail`, counted from arrival, with the waits among its stages. `None` from an older
    /// broker.
    pub arrival_tail: Option<Tail>,
    /// At most 100, the slowest first.
    pub slowest: Vec<SlowRequest>,
}

impl ApiProfile {
    /// With fewer requests, the tail is only the slowest request and not a p99.9.
    pub const P999_COUNT_MIN: u64 = 1000;

    /// Returns `arrival_tail`, or the `tail` of an older broker.
    pub fn full_tail(&self) -> &Tail {
        self.arrival_tail.as_ref().unwrap_or(&self.tail)
    }
}

/// The slowest 0.1 % of an API's requests, rounded up.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Tail {
    pub count: u64,
    /// The slowest of them, which the other fields describe. It is less than `count` only if a
    /// shard had more requests in the tail than it can keep.
    pub explained_count: u64,
    /// The smallest delay among them, which is the broker's p99.9 if all are explained.
    pub threshold_us: u64,
    /// The sum of `stages`.
    pub delay_mean_us: u64,
    /// The mean of each stage except `wait_records`.
    pub stages: Vec<StageTime>,
    /// The most frequent first.
    pub causes: Vec<CauseCount>,
    /// One sentence with the threshold and the causes.
    pub summary: String,
}

/// How many requests of a [`Tail`] have one cause.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CauseCount {
    pub cause: Cause,
    pub count: u64,
    /// The explanation of the slowest of them.
    pub example: String,
}
