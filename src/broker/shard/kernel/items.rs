//! The items of requests for partitions, and the events of the server.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use ringlog_io::{Accepted, OneshotSender};
use ringlog_protocol::types::{KafkaErrorCode, LeaderEpoch, Offset, Timestamp, TopicIdPartition};
use ringlog_state::partition::{Isolation, OffsetSpec};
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

/// The largest epoch that both logs may share, and where it ends on the leader (KIP-595).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DivergingEpoch {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) end_offset: Offset,
}

/// An offset lookup in one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ListOffsetsItem {
    pub(crate) partition: TopicIdPartition,
    pub(crate) current_leader_epoch: LeaderEpoch,
    pub(crate) spec: OffsetSpec,
    /// Determines the highest offset that the lookup can see.
    pub(crate) isolation: Isolation,
    /// The client's limit for a search in the object store.
    pub(crate) timeout: Option<Duration>,
}

/// The result of an offset lookup. Absent values are -1.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ListedOffset {
    pub(crate) error: KafkaErrorCode,
    pub(crate) timestamp: Timestamp,
    pub(crate) offset: Offset,
    pub(crate) leader_epoch: LeaderEpoch,
}

impl ListedOffset {
    /// No offset matches, which is not an error.
    pub(crate) const NONE: ListedOffset = ListedOffset {
        error: KafkaErrorCode::NONE,
        timestamp: -1,
        offset: -1,
        leader_epoch: -1,
    };

    pub(crate) fn failed(error: KafkaErrorCode) -> ListedOffset {
        ListedOffset {
            error,
            ..ListedOffset::NONE
        }
    }
}

/// A request to delete the records before an offset of one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DeleteRecordsItem {
    pub(crate) partition: TopicIdPartition,
    /// -1 means the high watermark.
    pub(crate) before_offset: Offset,
}

/// A lookup of the end offset of a leader epoch in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct EpochEndItem {
    pub(crate) partition: TopicIdPartition,
    /// -1 if the client does not know it.
    pub(crate) current_leader_epoch: LeaderEpoch,
    pub(crate) leader_epoch: LeaderEpoch,
}
