//! A broker's report on its disks and replicas. Replicas are JSON arrays, to keep it small.

use ringlog_protocol::types::{
    DirectoryId, LeaderEpoch, NodeId, PartitionIndex, TopicId, TopicIdPartition,
};
use serde::{Deserialize, Serialize};

use super::progress::Sizes;

/// The most replicas in one report. A partition that no replica reports is not moved.
const REPLICA_COUNT_MAX: usize = 100_000;

/// The most lags in one report. The others follow once these replicas have been replaced.
const LAG_COUNT_MAX: usize = 1000;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LoadReport {
    /// From the heartbeat response that asked for the report. It tells the controller its age.
    pub(super) request: u64,
    /// Nanoseconds on the broker's clock.
    pub(super) measured_at: u64,
    pub(super) disks: Vec<DiskLoad>,
    /// Those in progress, including an operator's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub directory_moves: Vec<DirectoryMove>,
    /// The number of replicas that its limit of open files allows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica_count_max: Option<u32>,
    /// Why new replicas keep failing to fetch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copy_errors: Vec<(TopicIdPartition, String)>,
    /// Sorted by partition and follower.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    lags: Vec<DegradedLag>,
    /// Sorted by topic and partition.
    topics: Vec<(TopicId, Vec<(PartitionIndex, ReplicaLoad)>)>,
}

/// A move of a replica between two log directories of its broker. An order whose two directories
/// are equal cancels the balancer's move; release 0.4.0 ignores it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DirectoryMove {
    pub of: TopicIdPartition,
    pub from: DirectoryId,
    pub to: DirectoryId,
    pub total_bytes: u64,
    pub copied_bytes: u64,
    /// It is the balancer's.
    pub is_automatic: bool,
}

impl DirectoryMove {
    pub(super) fn sizes(&self) -> Sizes {
        Sizes {
            source: self.total_bytes,
            copy: self.copied_bytes,
        }
    }
}

/// A file system. Its sizes exclude `log.disk.reserve.bytes` and the blocks reserved for root.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DiskLoad {
    pub directories: Vec<DirectoryId>,
    pub used_bytes: u64,
    pub total_bytes: u64,
}

/// The size of a local log in bytes, and its traffic if it leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReplicaLoad(pub u64, pub Option<LeaderTraffic>);

/// The leader epoch, and the running totals of the bytes written and consumed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeaderTraffic(pub LeaderEpoch, pub u64, pub u64);

/// A partition that the broker leads, a degraded follower that is behind, and the bytes it lacks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct DegradedLag(pub TopicIdPartition, pub NodeId, pub u64);

impl LoadReport {
    pub fn new(
        request: u64,
        measured_at: u64,
        disks: Vec<DiskLoad>,
        mut replicas: Vec<(TopicIdPartition, ReplicaLoad)>,
    ) -> LoadReport {
        replicas.sort_by_key(|(of, _)| *of);
        replicas.truncate(REPLICA_COUNT_MAX);
        let topics = replicas.chunk_by(|a, b| a.0.topic_id == b.0.topic_id);
        let topics = topics.map(|topic| {
            let loads = topic.iter().map(|(of, load)| (of.partition, *load));
            (topic[0].0.topic_id, loads.collect())
        });
        LoadReport {
            request,
            measured_at,
            disks,
            directory_moves: Vec::new(),
            replica_count_max: None,
            copy_errors: Vec::new(),
            lags: Vec::new(),
            topics: topics.collect(),
        }
    }

    pub fn set_lags(&mut self, mut lags: Vec<DegradedLag>) {
        lags.sort_unstable();
        lags.truncate(LAG_COUNT_MAX);
        self.lags = lags;
    }

    /// Returns the bytes that a degraded follower lacks, if it is behind.
    pub(super) fn lag(&self, of: TopicIdPartition, id: NodeId) -> Option<u64> {
        let index = self.lags.binary_search_by_key(&(of, id), |it| (it.0, it.1));
        Some(self.lags[index.ok()?].2)
    }

    pub(super) fn copy_error(&self, of: TopicIdPartition) -> Option<&str> {
        Some(&self.copy_errors.iter().find(|it| it.0 == of)?.1)
    }

    pub(super) fn replica(&self, of: TopicIdPartition) -> Option<ReplicaLoad> {
        let topic = self.topics.binary_search_by_key(&of.topic_id, |it| it.0);
        let loads = &self.topics[topic.ok()?].1;
        let index = loads.binary_search_by_key(&of.partition, |it| it.0);
        Some(loads[index.ok()?].1)
    }
}
