//! The items of requests for partitions, and the events of the server.

use std::collections::BTreeMap;
use std::net::IpAddr;

use bytes::Bytes;
use ringlog_base::batch::ValidatedBatch;
use ringlog_base::types::{KafkaErrorCode, LeaderEpoch, Offset, Timestamp, TopicIdPartition};
use ringlog_machines::partition::{Isolation, OffsetSpec};
use ringlog_runtime::io::{Accepted, OneshotSender};
use ringlog_storage::log::CheckpointEntry;

/// What a shard has to say for the checkpoint files of each log directory, by its place in
/// `log.dirs`.
pub(in crate::shard) type EntriesByDirectory = BTreeMap<usize, Vec<CheckpointEntry>>;

/// A connection on its way to its shard.
pub struct Incoming {
    pub accepted: Accepted,
    /// Of the client, an IPv4 one as such; the connection is counted for it.
    pub ip: IpAddr,
    /// The place in `listeners` of the one that it came by.
    pub listener: usize,
}

/// What happens on a shard that its server part must handle.
pub enum ServerEvent {
    /// A connection that this shard serves from now on.
    Connection(Incoming),
    /// The broker stops: answer what was read, then tell.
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
    /// -1: the client does not know.
    pub current_leader_epoch: LeaderEpoch,
    /// -1: the client does not know.
    pub last_fetched_epoch: LeaderEpoch,
    /// Bytes of records; a first batch that is larger is still returned.
    pub size_max: usize,
}

/// What one owner may return for a fetch, bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchLimits {
    /// Of records in the answer.
    pub size_max: usize,
    /// Of records from memory that the answer holds from the start; the others it reads when it
    /// comes to them.
    pub taken_size_max: usize,
    /// Of records that are read from disk and that the answer holds from the start. What comes out
    /// larger is promised; further partitions that are on disk return nothing this time.
    pub cold_size_max: usize,
}

/// Batches that an answer has promised and does not hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordsRange {
    pub partition: TopicIdPartition,
    /// Of the first batch.
    pub offset: Offset,
    /// Bytes of the first batch that were read before.
    pub skipped_size: usize,
    /// Behind the last batch.
    pub end_offset: Offset,
    /// Of all batches but for what is skipped, bytes; never 0.
    pub size: usize,
    /// What is best read at once, bytes: the first batch, where it is known to be a large one.
    pub preferred_size: usize,
}

/// A read of the beginning of a range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RangeItem {
    pub range: RecordsRange,
    /// Bytes; a first batch that is larger is cut.
    pub size_max: usize,
}

/// What was read of a range, from its beginning on.
#[derive(Clone, Debug)]
pub struct RangeRead {
    pub pieces: Vec<Bytes>,
    /// What is left of it.
    pub rest: Option<RecordsRange>,
}

/// The largest epoch that both logs may share, and where it ends on the leader (KIP-595).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DivergingEpoch {
    pub epoch: LeaderEpoch,
    pub end_offset: Offset,
}

/// A question for an offset of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListOffsetsItem {
    pub partition: TopicIdPartition,
    pub current_leader_epoch: LeaderEpoch,
    pub spec: OffsetSpec,
    /// How far the log is looked at.
    pub isolation: Isolation,
}

/// The answer: -1 for what there is not.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct OffsetResult {
    pub(crate) error: KafkaErrorCode,
    pub(crate) timestamp: Timestamp,
    pub(crate) offset: Offset,
    pub(crate) leader_epoch: LeaderEpoch,
}

impl OffsetResult {
    /// There is no such offset, which is no error.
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

/// What lies before an offset of one partition is to be deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeleteRecordsItem {
    pub partition: TopicIdPartition,
    /// -1: the high watermark.
    pub before_offset: Offset,
}

/// Where did a leader epoch of one partition end?
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EpochEndItem {
    pub partition: TopicIdPartition,
    /// -1: the client does not know.
    pub current_leader_epoch: LeaderEpoch,
    pub leader_epoch: LeaderEpoch,
}
