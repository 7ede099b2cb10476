//! The events that a leader receives, and the effects that it requests.

use ringlog_config::AckClass;
use ringlog_log_state::ProducerBatch;
use ringlog_protocol::types::{KafkaErrorCode, LeaderEpoch, Monotonic, NodeId, Offset, Timestamp};

/// The driver's ID for a produce request to one partition, unique among the pending ones.
pub type Ticket = u64;

/// The acknowledgement that a producer waits for (`acks`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acks {
    /// 0: no response. The request still completes only with the leader's write or at its deadline,
    /// and holds its memory until then.
    None,
    /// 1: the leader's write.
    Leader,
    /// -1: the high watermark.
    All,
}

impl Acks {
    /// The wire's number; anything else is `INVALID_REQUIRED_ACKS`.
    pub fn decode(acks: i16) -> Result<Acks, KafkaErrorCode> {
        match acks {
            0 => Ok(Acks::None),
            1 => Ok(Acks::Leader),
            -1 => Ok(Acks::All),
            _ => Err(KafkaErrorCode::INVALID_REQUIRED_ACKS),
        }
    }
}

/// The fields of a validated batch that the leader needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchSummary {
    /// Number of records less one.
    pub last_offset_delta: i32,
    /// `None` without a producer id.
    pub producer: Option<ProducerBatch>,
    /// After `message.timestamp.type` was applied.
    pub max_timestamp: Timestamp,
    /// Set if the topic has `LogAppendTime`.
    pub log_append_time: Option<Timestamp>,
}

/// How far a log has come; see "Durability" in the architecture for the exact meaning.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Progress {
    /// End of the gap-free prefix of completed writes.
    pub written_end: Offset,
    /// End of what a completed flush covers. Never above `written_end`.
    pub durable_end: Offset,
}

/// The topic's settings that matter for acknowledging.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaderPolicy {
    pub ack_class: AckClass,
    /// The configured value, or `None` for the default of the replication factor. The number of
    /// replicas caps it, as in Kafka's `Partition.effectiveMinIsr`.
    pub min_insync_replicas: Option<u32>,
}

/// An input to the leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// This node leads the partition from now on. An epoch that is not above the last one is
    /// stale and changes nothing (rule R1).
    BecomeLeader {
        leader_epoch: LeaderEpoch,
        replicas: Vec<NodeId>,
        isr: Vec<NodeId>,
    },
    Produce {
        ticket: Ticket,
        batch: BatchSummary,
        acks: Acks,
        /// When the request's timeout has passed.
        deadline: Monotonic,
    },
    /// Writes or flushes of the log have completed.
    Progress(Progress),
    /// The timer of [`LeaderEffect::SetTimer`]. Early, late or stale ones do no harm.
    Timer {
        /// The log's disk no longer completes writes.
        is_disk_hanging: bool,
    },
    /// The topic's configuration changed.
    PolicyChanged(LeaderPolicy),
    /// A write or flush failed: final for this log (durability rule 10).
    LogFailed,
    /// A write failed for lack of space. The log accepts no more records, but remains readable.
    LogFull,
    /// Another node leads, or none does.
    Resign,
    /// The topic was deleted.
    Deleted,
}

/// An action for the driver to perform.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LeaderEffect {
    /// The epoch cache has a new entry: write its checkpoint (only a copy, so not urgent).
    EpochStarted {
        leader_epoch: LeaderEpoch,
        start_offset: Offset,
    },
    /// Append the ticket's batch, with this base offset and leader epoch patched in. `LogState`
    /// has it already; appends must be carried out in this order.
    Append {
        ticket: Ticket,
        base_offset: Offset,
        last_offset: Offset,
        leader_epoch: LeaderEpoch,
    },
    /// Sends the ticket's response. The ticket is then no longer pending.
    Complete {
        ticket: Ticket,
        outcome: ProduceResult,
    },
    /// Records below this offset may be read: wake the waiting readers.
    HighWatermark(Offset),
    /// Send [`Event::Timer`] at this time; replaces an earlier timer of this partition.
    SetTimer(Monotonic),
}

/// The response to a produce request for one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProduceResult {
    pub error: KafkaErrorCode,
    pub error_message: Option<String>,
    /// The base offset of the batch, or of the original that it duplicates; -1 on an error.
    pub base_offset: Offset,
    /// -1 unless the topic has `LogAppendTime`, and on an error.
    pub log_append_time: Timestamp,
    /// -1 on an error, unless the leader rejected the batch.
    pub log_start_offset: Offset,
}

impl ProduceResult {
    pub fn failed(error: KafkaErrorCode, error_message: Option<String>) -> ProduceResult {
        ProduceResult {
            error,
            error_message,
            base_offset: -1,
            log_append_time: -1,
            log_start_offset: -1,
        }
    }
}
