//! The items of requests for partitions, and the events of the server.

use std::collections::BTreeMap;
use std::net::IpAddr;

use bytes::Bytes;
use ringlog_base::batch::ValidatedBatch;
use ringlog_base::types::{KafkaErrorCode, LeaderEpoch, Offset, Timestamp, TopicIdPartition};
use ringlog_machines::partition::{Isolation, OffsetSpec};
use ringlog_runtime::io::{Accepted, OneshotSender};
use ringlog_storage::log::CheckpointEntry;

/// A shard's checkpoint file entries, by the index of their directory in `log.dirs`.
pub(in crate::shard) type EntriesByDirectory = BTreeMap<usize, Vec<CheckpointEntry>>;

/// A connection on its way to its shard.
pub struct Incoming {
    pub accepted: Accepted,
    /// The client's address, against which the connection is counted. An IPv4-mapped address is
    /// stored as IPv4.
    pub ip: IpAddr,
    /// The index in `listeners` of the listener that accepted the connection.
    pub listener: usize,
}

/// An event that a shard's server part must handle.
pub enum ServerEvent {
    /// A connection that this shard serves from now on.
    Connection(Incoming),
    /// The broker is stopping: respond to the requests already read, then signal the sender.
    Drain(OneshotSender<()>),
}

/// A validated batch for one partition.
#[derive(Clone, Debug)]
pub struct ProduceItem {
    pub partition: TopicIdPartition,
    pub batch: ValidatedBatch,
}

/// A read of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FetchItem {
    pub partition: TopicIdPartition,
    pub fetch_offset: Offset,
    /// -1 if the client does not know it.
    pub current_leader_epoch: LeaderEpoch,
    /// -1 if the client does not know it.
    pub last_fetched_epoch: LeaderEpoch,
    /// Bytes of records; a first batch that is larger is still returned.
    pub size_max: usize,
}

/// Limits, in bytes, on the records that one owner returns for a fetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchLimits {
    /// The limit for all records in the response.
    pub size_max: usize,
    /// The limit for cached records that the response holds in memory. Further records are deferred
    /// until they are sent.
    pub taken_size_max: usize,
    /// The limit for records from disk that the response holds in memory. A larger read is
    /// deferred, and further partitions that are on disk return no records.
    pub cold_size_max: usize,
}

/// Deferred batches, which count in a response's size but are not held in memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordsRange {
    pub partition: TopicIdPartition,
    /// The offset of the first batch.
    pub offset: Offset,
    /// Bytes of the first batch that were already read.
    pub skipped_size: usize,
    /// The offset after the last batch.
    pub end_offset: Offset,
    /// Bytes of all batches, less `skipped_size`; never 0.
    pub size: usize,
    /// Bytes that are best read at once: the first batch, if it is known to be large.
    pub preferred_size: usize,
}

/// A read of the beginning of a range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RangeItem {
    pub range: RecordsRange,
    /// Bytes. A larger first batch is split.
    pub size_max: usize,
}

/// The bytes that were read from the beginning of a range.
#[derive(Clone, Debug)]
pub struct RangeRead {
    pub pieces: Vec<Bytes>,
    /// The unread part of the range.
    pub rest: Option<RecordsRange>,
}

/// The largest epoch that both logs may share, and where it ends on the leader (KIP-595).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DivergingEpoch {
    pub epoch: LeaderEpoch,
    pub end_offset: Offset,
}

/// An offset lookup in one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListOffsetsItem {
    pub partition: TopicIdPartition,
    pub current_leader_epoch: LeaderEpoch,
    pub spec: OffsetSpec,
    /// Determines the highest offset that the lookup can see.
    pub isolation: Isolation,
}

/// The result of an offset lookup. Absent values are -1.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct OffsetResult {
    pub(crate) error: KafkaErrorCode,
    pub(crate) timestamp: Timestamp,
    pub(crate) offset: Offset,
    pub(crate) leader_epoch: LeaderEpoch,
}

impl OffsetResult {
    /// No offset matches, which is not an error.
    pub(crate) const NONE: OffsetResult = OffsetResult {
        error: KafkaErrorCode::NONE,
        timestamp: -1,
        offset: -1,
        leader_epoch: -1,
    };

    pub(crate) fn failed(error: KafkaErrorCode) -> OffsetResult {
        OffsetResult {
            error,
            ..OffsetResult::NONE
        }
    }
}

/// A request to delete the records before an offset of one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeleteRecordsItem {
    pub partition: TopicIdPartition,
    /// -1 means the high watermark.
    pub before_offset: Offset,
}

/// A lookup of the end offset of a leader epoch in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EpochEndItem {
    pub partition: TopicIdPartition,
    /// -1 if the client does not know it.
    pub current_leader_epoch: LeaderEpoch,
    pub leader_epoch: LeaderEpoch,
}
