//! What the collector knows about a cluster at one moment.
//!
//! Times are milliseconds since 1970, sizes are bytes, and rates are smoothed values per second.
//! A figure that could not be read is `None`, and so is a sum that lacks a part. Only a total of
//! lags or ages can be partial, and then says so.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_client::client::Total;
use ringlog_protocol::types::{NodeId, Offset, PartitionIndex, Timestamp};
use serde::Serialize;

use super::rate::Rate;

/// An election of the quorum's leader can make one poll fail.
const QUORUM_LOST_AFTER_POLLS: u32 = 2;

/// An immutable view of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// The time of the latest poll that succeeded, or zero.
    pub taken_at: Timestamp,
    /// Why the latest poll reached no broker. The other fields are then those of `taken_at`.
    pub error: Option<String>,
    pub cluster_id: Option<String>,
    pub brokers: BTreeMap<NodeId, Broker>,
    pub topics: BTreeMap<Arc<str>, Topic>,
    pub groups: BTreeMap<Arc<str>, Group>,
    /// `None` if the cluster does not report its metadata quorum, or the quorum has no leader.
    pub quorum: Option<Quorum>,
    /// The polls in a row in which the active controller did not respond.
    pub controller_failures: u32,
    /// The reassignments in progress, when the controller last responded.
    pub moves: Vec<Move>,
    pub totals: Totals,
    /// The requests of this poll that failed. Their figures are unknown or out of date.
    pub warnings: Vec<String>,
}

/// Sums over a cluster.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Totals {
    pub brokers_up: usize,
    pub brokers_down: usize,
    /// Without internal topics.
    pub topics: usize,
    pub partitions: usize,
    /// The part of `partitions` that belongs to internal topics.
    pub internal_partitions: usize,
    pub under_replicated: usize,
    pub offline: usize,
    pub groups: usize,
    /// False if a coordinator did not list its groups.
    pub has_all_groups: bool,
    /// Of all replicas.
    pub size: Option<u64>,
    /// Without internal topics, as is `bytes_per_second`.
    pub records_per_second: Option<f64>,
    pub bytes_per_second: Option<f64>,
    pub consumed_per_second: Option<f64>,
    pub lag: Option<i64>,
    pub is_lag_partial: bool,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Broker {
    pub id: NodeId,
    /// `host:port`. Empty if the broker is only known from replica lists.
    pub address: String,
    pub rack: Option<String>,
    /// False if the broker is fenced or does not respond to the monitor.
    pub is_up: bool,
    /// The controller keeps it out of ISRs, because it is slow or an operator has said so.
    pub is_degraded: bool,
    pub leaders: usize,
    /// Partitions whose first replica is this broker.
    pub preferred_leaders: usize,
    pub replicas: usize,
    /// Replicas on this broker that are not in the ISR.
    pub out_of_sync: usize,
    pub size: Option<u64>,
    /// Of the partitions that it leads.
    pub records_per_second: Option<f64>,
    pub bytes_per_second: Option<f64>,
    pub disks: Vec<Disk>,
}

/// A log directory.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Disk {
    pub path: String,
    pub is_online: bool,
    /// Whether it rejects produce requests for lack of space. Apache Kafka does not report this.
    pub is_full: bool,
    /// Of the file system.
    pub total_bytes: Option<u64>,
    pub usable_bytes: Option<u64>,
    /// The free bytes that only root can use. Apache Kafka does not report them.
    pub reserved_bytes: Option<u64>,
    /// Of the replicas in the directory, if it is online.
    pub size: Option<u64>,
    pub replicas: Option<usize>,
}

impl Disk {
    /// Returns how full the file system is, from 0 to 100, as `df` does. Reserved blocks count as
    /// used if the broker does not report them.
    pub fn used_percent(&self) -> Option<f64> {
        let reserved = self.reserved_bytes.unwrap_or(0);
        let capacity = self.total_bytes?.saturating_sub(reserved);
        let used = capacity.saturating_sub(self.usable_bytes?);
        (capacity > 0).then(|| used as f64 * 100.0 / capacity as f64)
    }
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Topic {
    pub name: Arc<str>,
    pub id: String,
    pub is_internal: bool,
    /// By index. The topic list's JSON omits them.
    #[serde(skip)]
    pub partitions: Vec<Partition>,
    pub partition_count: usize,
    pub replication_factor: usize,
    /// The offsets in the log. Compaction and transaction markers make this an upper bound.
    pub records: Option<i64>,
    /// Of all replicas.
    pub size: Option<u64>,
    /// The parts of `size`. A broker that does not respond keeps its last one.
    #[serde(skip)]
    pub broker_sizes: BTreeMap<NodeId, u64>,
    /// Whether a broker reports that the topic uses tiered storage. Apache Kafka does not.
    pub is_tiered: bool,
    /// Of the remote segments. `None` unless it is known for every partition.
    pub remote_size: Option<u64>,
    pub records_per_second: Option<f64>,
    pub bytes_per_second: Option<f64>,
    pub under_replicated: usize,
    pub offline: usize,
    /// The groups that have offsets or assignments in this topic.
    pub group_count: usize,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Partition {
    pub index: PartitionIndex,
    pub leader: Option<NodeId>,
    pub replicas: Vec<NodeId>,
    pub isr: Vec<NodeId>,
    pub start_offset: Option<Offset>,
    /// The first offset on the leader's disk, for a tiered topic.
    pub local_start_offset: Option<Offset>,
    /// The high watermark.
    pub end_offset: Option<Offset>,
    /// Whether the offsets are those of an earlier poll, because the leader did not return them.
    pub is_stale: bool,
    /// Of the leader's replica.
    pub size: Option<u64>,
    /// Of the remote segments of a tiered topic, once the leader has read their manifest.
    pub remote_size: Option<u64>,
    pub records_per_second: Rate,
    pub bytes_per_second: Rate,
}

impl Partition {
    /// Counts only the local records while the start of a tiered log is unknown.
    pub fn records(&self) -> Option<i64> {
        self.records_from(self.start_offset.or(self.local_start_offset))
    }

    /// Returns the number of records that `size` covers.
    pub fn local_records(&self) -> Option<i64> {
        self.records_from(self.local_start_offset.or(self.start_offset))
    }

    fn records_from(&self, start: Option<Offset>) -> Option<i64> {
        Some((self.end_offset? - start?).max(0))
    }

    pub fn is_under_replicated(&self) -> bool {
        self.isr.len() < self.replicas.len()
    }

    /// Returns whether a preferred leader election would move the leadership.
    pub fn is_electable(&self) -> bool {
        let can_take_over = |id: &NodeId| Some(*id) != self.leader && self.isr.contains(id);
        self.replicas.first().is_some_and(can_take_over)
    }
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Group {
    pub id: Arc<str>,
    /// Kafka's name of the state, such as `Stable` or `Empty`.
    pub state: String,
    /// Such as `classic`, `consumer` for KIP-848, or `share`.
    pub group_type: String,
    pub assignor: String,
    pub coordinator: NodeId,
    /// Whether the coordinator did not return the group's offsets in the latest poll.
    pub is_stale: bool,
    /// The group list's JSON omits them, and the partitions.
    #[serde(skip)]
    pub members: Vec<Member>,
    /// Those with a committed offset or an owner, sorted.
    #[serde(skip)]
    pub partitions: Vec<GroupPartition>,
    pub member_count: usize,
    pub topics: Vec<Arc<str>>,
    /// These four are as in [`Lag`].
    pub lag: Option<i64>,
    pub is_lag_partial: bool,
    pub lag_seconds: Option<f64>,
    pub is_age_partial: bool,
    pub consumed_per_second: Rate,
    /// The recent polls that found new commits while the group had no members.
    #[serde(skip)]
    pub memberless_commits: u32,
    /// Into the group's partitions.
    pub produced_per_second: Option<f64>,
    /// For how long the most stalled partition has had lag and no new commit. It counts from the
    /// monitor's start at the earliest.
    pub stalled_seconds: f64,
    pub catch_up: CatchUp,
}

impl Group {
    /// Returns whether this is a share group, whose committed offsets are its start offsets.
    pub fn is_share(&self) -> bool {
        self.group_type == "share"
    }

    /// Returns whether the latest poll has read the lag of every partition with a commit.
    pub fn is_measured(&self) -> bool {
        let mut partitions = self.partitions.iter();
        !self.is_stale && partitions.all(|it| it.committed_offset.is_none() || it.lag.is_some())
    }

    /// Returns whether the age of each of those lags is known too.
    pub fn is_age_measured(&self) -> bool {
        let mut lagging = self.partitions.iter().filter(|it| it.lag > Some(0));
        self.is_measured() && lagging.all(|it| it.lag_seconds.is_some())
    }
}

/// The lag of several partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Lag {
    /// In records, over the partitions whose lag is known. `None` if there are none.
    #[serde(rename = "lag")]
    pub records: Option<i64>,
    /// Whether a partition that may have records has an unknown lag.
    #[serde(rename = "is_lag_partial")]
    pub is_partial: bool,
    /// The age of the oldest unconsumed record. `None` if no partition's is known.
    #[serde(rename = "lag_seconds")]
    pub seconds: Option<f64>,
    /// Whether a partition that may have records has an unknown age.
    pub is_age_partial: bool,
}

impl Lag {
    pub fn of<'a>(partitions: impl Iterator<Item = &'a GroupPartition> + Clone) -> Lag {
        let used = partitions.filter(|it| it.lag.is_some() || !it.is_empty);
        let records = Total::of(used.clone().map(|it| it.lag), i64::saturating_add);
        let seconds = Total::of(used.map(|it| it.lag_seconds), f64::max);
        Lag {
            records: records.value,
            is_partial: records.is_partial,
            seconds: seconds.value,
            is_age_partial: seconds.is_partial,
        }
    }
}

/// When a group will have no lag, at the current rates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
#[serde(tag = "state", content = "seconds", rename_all = "snake_case")]
pub enum CatchUp {
    UpToDate,
    /// The lag or the rates are not known.
    #[default]
    Unknown,
    /// In this many seconds.
    CatchingUp(f64),
    /// The group consumes about as fast as records arrive.
    KeepingPace,
    FallingBehind,
    NotConsuming,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Member {
    pub id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
    /// Topics with their partitions, sorted.
    pub assignment: BTreeMap<String, Vec<PartitionIndex>>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct GroupPartition {
    pub topic: Arc<str>,
    pub partition: PartitionIndex,
    pub committed_offset: Option<Offset>,
    pub end_offset: Option<Offset>,
    /// As in Kafka's tools, this includes removed records and transaction markers. `None` without a
    /// commit, or if either offset is out of date.
    pub lag: Option<i64>,
    pub lag_seconds: Option<f64>,
    /// Whether the log is known to have no records.
    #[serde(skip)]
    pub is_empty: bool,
    /// The owner's position in [`Group::members`].
    pub member: Option<usize>,
    /// When the partition last had a new commit or nothing to consume.
    #[serde(skip)]
    pub progressed_at: Timestamp,
}

#[derive(Clone, Debug, Serialize)]
pub struct Quorum {
    pub leader: NodeId,
    pub epoch: i32,
    pub high_watermark: Offset,
    pub nodes: Vec<QuorumNode>,
}

#[derive(Clone, Debug, Serialize)]
pub struct QuorumNode {
    pub id: NodeId,
    pub is_voter: bool,
    pub address: Option<String>,
    pub log_end_offset: Option<Offset>,
    /// Metadata records behind the high watermark.
    pub lag: Option<i64>,
    pub last_fetch: Option<Timestamp>,
}

/// The reassignment of one partition.
#[derive(Clone, Debug, Serialize)]
pub struct Move {
    pub topic: Arc<str>,
    pub partition: PartitionIndex,
    pub from: Vec<NodeId>,
    pub to: Vec<NodeId>,
    /// How much of the leader's log the slowest new replica has, from 0 to 100.
    pub copied_percent: Option<f64>,
}

impl Snapshot {
    /// Returns whether brokers respond, but the metadata quorum has had no leader for a while.
    pub fn is_quorum_lost(&self) -> bool {
        self.controller_failures >= QUORUM_LOST_AFTER_POLLS
    }

    pub fn partition(&self, topic: &str, index: PartitionIndex) -> Option<&Partition> {
        self.topics.get(topic)?.partition(index)
    }
}

impl Topic {
    pub fn partition(&self, index: PartitionIndex) -> Option<&Partition> {
        self.partitions.get(usize::try_from(index).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_use_of_a_disk_is_that_of_df() {
        let disk = |reserved_bytes| Disk {
            total_bytes: Some(1000),
            usable_bytes: Some(300),
            reserved_bytes,
            ..Disk::default()
        };
        assert_eq!(disk(Some(600)).used_percent(), Some(25.0));
        assert_eq!(disk(None).used_percent(), Some(70.0));
        assert_eq!(disk(Some(1000)).used_percent(), None);
    }

    #[test]
    fn a_sum_of_lags_says_what_it_lacks() {
        let partition = |lag, lag_seconds, is_empty| GroupPartition {
            lag,
            lag_seconds,
            is_empty,
            ..GroupPartition::default()
        };
        let done = partition(Some(0), Some(0.0), false);
        let late = partition(Some(3), Some(9.0), false);
        let unread = partition(Some(4), None, false);
        let unknown = partition(None, None, false);
        let empty = partition(None, None, true);
        let sum = |partitions: &[&GroupPartition]| {
            let lag = Lag::of(partitions.iter().copied());
            (lag.records, lag.is_partial, lag.seconds, lag.is_age_partial)
        };
        assert_eq!(sum(&[]), (None, false, None, false));
        assert_eq!(sum(&[&unknown]), (None, true, None, true));
        assert_eq!(sum(&[&done, &unknown]), (Some(0), true, Some(0.0), true));
        assert_eq!(sum(&[&late, &unread]), (Some(7), false, Some(9.0), true));
        assert_eq!(sum(&[&done, &empty]), (Some(0), false, Some(0.0), false));
    }
}
