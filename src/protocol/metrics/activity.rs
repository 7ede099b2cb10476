//! The JSON of `/activity`, which the broker writes and `ringlog top` reads. Counts cover one
//! interval. Fields are added, not changed.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::names::{Counter, Distribution, Gauge};
use super::snapshot::{HistogramSnapshot, Snapshot};
use super::stage::Stage;
use super::traffic::Traffic;

/// How long the broker measures for one response.
pub const ACTIVITY_INTERVAL: Duration = Duration::from_secs(1);

/// A timer that fires at least this late counts as a reactor stall.
const STALL_TIME_MIN: Duration = Duration::from_millis(10);

/// The name of the entry in [`Activity::stages`] that covers whole requests.
pub const TOTAL_STAGE: &str = "total";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Activity {
    pub version: String,
    pub node_id: i32,
    pub uptime_ms: u64,
    /// In the order of their numbers.
    pub shards: Vec<ShardActivity>,
    pub stages: Vec<StageActivity>,
    pub partitions: Vec<PartitionActivity>,
    pub connections: Vec<ConnectionActivity>,
    /// Absent before release 0.6.0.
    #[serde(default)]
    pub creators: Vec<CreatorActivity>,
}

/// The recent creations of one user, client ID or address. They are not limited to the interval.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CreatorActivity {
    /// `producers`, `transactional_ids`, `groups` or `handshakes`.
    pub kind: String,
    /// `user`, `client_id` or `address`.
    pub by: String,
    pub name: String,
    /// A lower bound.
    pub count: u64,
    /// The count of all names with this `kind` and `by`.
    pub total: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ShardActivity {
    /// The measured length of the interval, which a stall extends.
    pub interval_us: u64,
    pub cpu_us: u64,
    pub wakeups: u64,
    pub mesh_messages: u64,
    pub requests: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub produced_records: u64,
    /// At the end of the interval, like `partitions`.
    pub connections: i64,
    pub partitions: i64,
    /// Those of `partitions` that were folded onto this shard.
    #[serde(default)]
    pub folded_partitions: i64,
    pub stalls: u64,
    /// The longest delay of the shard's timer.
    pub stall_max_us: u64,
    pub disk: DiskActivity,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct DiskActivity {
    /// The summed times of completed operations. Divided by the interval, it is the mean queue
    /// length (Little's law).
    pub operation_time_us: u64,
    pub written_bytes: u64,
    pub read_bytes: u64,
    pub writes: Latency,
    pub flushes: Latency,
    /// At the end of the interval, like the remaining fields.
    pub commit_depth: i64,
    pub unwritten_bytes: i64,
    pub background_waiting: i64,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Latency {
    pub count: u64,
    pub p50_us: u64,
    pub p99_us: u64,
    pub max_us: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StageActivity {
    pub api: String,
    pub stage: String,
    pub time: Latency,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PartitionActivity {
    pub topic: String,
    pub partition: i32,
    pub shard: usize,
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub records_in: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConnectionActivity {
    pub client_id: String,
    pub client_address: String,
    pub shard: usize,
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub requests: u64,
}

impl PartitionActivity {
    pub fn traffic(&self) -> Traffic {
        Traffic {
            bytes_in: self.bytes_in,
            bytes_out: self.bytes_out,
            count: self.records_in,
        }
    }
}

impl ConnectionActivity {
    pub fn traffic(&self) -> Traffic {
        Traffic {
            bytes_in: self.bytes_in,
            bytes_out: self.bytes_out,
            count: self.requests,
        }
    }
}

impl Latency {
    fn new(nanoseconds: &HistogramSnapshot) -> Latency {
        let summary = nanoseconds.summary();
        Latency {
            count: summary.count,
            p50_us: summary.p50 / 1000,
            p99_us: summary.p99 / 1000,
            max_us: summary.max / 1000,
        }
    }
}

impl ShardActivity {
    /// Summarises what one shard recorded during `interval`.
    pub fn new(recorded: &Snapshot, interval: Duration) -> ShardActivity {
        let delays = recorded.distribution(Distribution::ReactorStallTime);
        let stalls = delays.into_iter().flat_map(HistogramSnapshot::buckets);
        let stalls = stalls.filter(|(delay, _)| Duration::from_nanos(*delay) >= STALL_TIME_MIN);
        let requests = recorded.apis.values().map(|api| api.request_time.count());
        ShardActivity {
            interval_us: u64::try_from(interval.as_micros()).unwrap_or(u64::MAX),
            cpu_us: recorded.counter(Counter::ShardCpuTime) / 1000,
            wakeups: recorded.counter(Counter::ShardWakeups),
            mesh_messages: recorded.counter(Counter::MeshMessages),
            requests: requests.sum(),
            received_bytes: recorded.counter(Counter::ReceivedBytes),
            sent_bytes: recorded.counter(Counter::SentBytes),
            produced_records: recorded.counter(Counter::ProducedRecords),
            connections: recorded.gauge(Gauge::Connections),
            partitions: recorded.gauge(Gauge::Partitions),
            folded_partitions: recorded.gauge(Gauge::FoldedPartitions),
            stalls: stalls.map(|(_, count)| count).sum(),
            stall_max_us: delays.map_or(0, |it| Latency::new(it).max_us),
            disk: DiskActivity::new(recorded),
        }
    }
}

impl DiskActivity {
    fn new(recorded: &Snapshot) -> DiskActivity {
        let [writes, flushes, reads] = [
            Distribution::DiskWriteTime,
            Distribution::DiskFlushTime,
            Distribution::DiskReadTime,
        ]
        .map(|it| recorded.distribution(it));
        let operations = [writes, flushes, reads].into_iter().flatten();
        DiskActivity {
            operation_time_us: operations.map(HistogramSnapshot::sum).sum::<u64>() / 1000,
            written_bytes: recorded.counter(Counter::DiskWrittenBytes),
            read_bytes: recorded.counter(Counter::DiskReadBytes),
            writes: writes.map(Latency::new).unwrap_or_default(),
            flushes: flushes.map(Latency::new).unwrap_or_default(),
            commit_depth: recorded.gauge(Gauge::CommitDepth),
            unwritten_bytes: recorded.gauge(Gauge::UnwrittenBytes),
            background_waiting: recorded.gauge(Gauge::BackgroundWaiting),
        }
    }
}

impl StageActivity {
    /// Lists the total and the stages of one API, omitting those that did not occur.
    pub fn of_api(recorded: &Snapshot, api_key: i16, api: &str) -> Vec<StageActivity> {
        let total = recorded.apis.get(&api_key).map(|it| &it.request_time);
        let mut stages = vec![(TOTAL_STAGE, total)];
        let mut path = Stage::ALL.to_vec();
        path.sort_by_key(|it| matches!(it, Stage::ReplyQueue | Stage::Send));
        for stage in path {
            stages.push((stage.name(), recorded.stage(api_key, stage)));
        }
        let listed = stages.into_iter().filter_map(|(stage, times)| {
            Some(StageActivity {
                api: api.to_owned(),
                stage: stage.to_owned(),
                time: Latency::new(times.filter(|it| it.count() > 0)?),
            })
        });
        listed.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::ShardMetrics;

    #[test]
    fn stalls_disk_times_and_stages_exclude_what_preceded_the_interval() {
        let (metrics, ms) = (ShardMetrics::new(), Duration::from_millis);
        metrics.record_time(Distribution::ReactorStallTime, ms(900));
        metrics.record_stage_time(0, Stage::Flush, ms(900));
        metrics.record_stage_time(0, Stage::Append, ms(900));
        let before = metrics.snapshot();
        for delay in [1, 9, 11, 40] {
            metrics.record_time(Distribution::ReactorStallTime, ms(delay));
        }
        metrics.record_time(Distribution::DiskWriteTime, ms(2));
        metrics.record_time(Distribution::DiskFlushTime, ms(5));
        metrics.record_stage_time(0, Stage::Flush, ms(5));
        metrics.record_request(0, ms(8));
        let recorded = metrics.snapshot().since(&before);
        let shard = ShardActivity::new(&recorded, ms(1000));
        assert_eq!((shard.stalls, shard.stall_max_us / 1000), (2, 40));
        assert_eq!((shard.requests, shard.disk.operation_time_us), (1, 7000));
        let stages = StageActivity::of_api(&recorded, 0, "Produce");
        let p99_ms = stages.iter().map(|it| (&*it.stage, it.time.p99_us / 1000));
        assert_eq!(Vec::from_iter(p99_ms), [("total", 8), ("flush", 5)]);
    }
}
