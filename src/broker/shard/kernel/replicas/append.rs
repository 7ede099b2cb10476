//! The append path of a partition, for batches of clients and of the broker's coordinators.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ringlog_log_state::TransactionStatus;
use ringlog_protocol::batch::{BatchHeader, HEAD_SIZE, ValidatedBatch};
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::types::{KafkaErrorCode, LeaderEpoch, Monotonic, NodeId, Offset};
use ringlog_state::partition::Acks;
use ringlog_storage::log::{AppendPlan, BatchToAppend, Log};

use super::replica::{ProduceResult, Replica};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::hanging_disk::HANGS_AFTER;

/// Says that nothing was stored, which REQUEST_TIMED_OUT does not: after a timeout, librdkafka
/// treats an out-of-order error for the next batch as fatal.
const BACKLOG: Rejection = (
    KafkaErrorCode::NOT_ENOUGH_REPLICAS,
    "The log directory's disk has too many pending writes; retry later.",
);

const DISK_FULL: Rejection = (
    KafkaErrorCode::KAFKA_STORAGE_ERROR,
    "The log directory's disk is full. Writes resume when space is freed: delete topics or \
     records, shorten retention, or add disk space.",
);

const AFTER_REJECTED: Rejection = (
    KafkaErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
    "An earlier batch of this producer was rejected; send that batch again first.",
);

const UNDER_MIN_ISR: Rejection = (
    KafkaErrorCode::NOT_ENOUGH_REPLICAS,
    "The partition has fewer in-sync replicas than min.insync.replicas requires.",
);

const NOT_LEADER: Rejection = (
    KafkaErrorCode::NOT_LEADER_OR_FOLLOWER,
    "This broker does not lead the partition.",
);

const HANDING_OVER: Rejection = (
    KafkaErrorCode::NOT_LEADER_OR_FOLLOWER,
    "This broker is degraded, and the partition is moving to another leader; retry.",
);

const DRAINING: Rejection = (
    KafkaErrorCode::NOT_LEADER_OR_FOLLOWER,
    "The partition is closing for a shutdown or a move to another log directory; retry.",
);

const NEW_LEADER: Rejection = (
    KafkaErrorCode::NOT_LEADER_OR_FOLLOWER,
    "This broker has just become the leader and has no earlier batch of this producer; retry.",
);

/// For this long, a new leader accepts an unknown producer only from sequence 0. The producer's
/// first batch may have arrived a moment before the broker led the partition; accepting the second
/// would lose it (KAFKA-15591).
const NEW_LEADER_TIME: Duration = Duration::from_secs(5);

/// A retriable error and its message.
pub(in crate::shard) type Rejection = (KafkaErrorCode, &'static str);

/// The source of an appended batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::shard) enum Origin {
    /// A Produce request, which times out at `deadline`.
    Client { acks: Acks, deadline: Monotonic },
    /// A coordinator. It waits for the high watermark without a timeout, because its state already
    /// includes the batch.
    Coordinator,
    /// A transaction marker, which waits for the high watermark until `deadline`.
    Marker { deadline: Monotonic },
}

impl Origin {
    /// Returns whether the batch's producer epoch and sequence must be checked.
    pub(super) fn is_client(self) -> bool {
        matches!(self, Origin::Client { .. })
    }
}

/// Receives the progress of appended batches. It must not append from these calls.
pub(in crate::shard) trait Completion {
    /// Returns when a Produce request left its connection's shard, which identifies the request.
    fn sent_at(&self) -> Option<Monotonic> {
        None
    }

    /// A batch has been assigned offsets and queued for the disk.
    fn appended(&self) {}

    /// A batch has been written, and perhaps flushed in the same step.
    fn written(&self, _core: &Core, _is_durable: bool) {}

    /// Returns whether it measures the wait for followers, and so needs [`Completion::flushed`].
    fn waits_for_followers(&self) -> bool {
        false
    }

    /// A batch is flushed on the leader, or written if its topic is kill-safe.
    fn flushed(&self, _core: &Core) {}

    /// A batch is about to complete, and this follower was the last one that it waited for.
    fn waited_for(&self, _follower: Option<NodeId>) {}

    /// A batch has stopped waiting for this log directory, an index into `log.dirs`.
    fn waited_for_disk(&self, _log_dir: Option<u16>) {}

    /// The batch appended with `slot` is acknowledged or has failed.
    fn complete(&self, core: &Core, slot: usize, outcome: ProduceResult);
}

/// A validated batch, borrowed from the buffer that contains it.
#[derive(Clone, Copy)]
pub(in crate::shard) struct BatchRef<'a> {
    pub(super) header: &'a BatchHeader,
    /// The whole batch, which is a part of `buffer`.
    pub(super) bytes: &'a [u8],
    pub(super) buffer: &'a Bytes,
}

impl<'a> From<&'a ValidatedBatch> for BatchRef<'a> {
    fn from(batch: &'a ValidatedBatch) -> BatchRef<'a> {
        BatchRef {
            header: batch.header(),
            bytes: batch.bytes(),
            buffer: batch.bytes(),
        }
    }
}

impl<'a> BatchRef<'a> {
    pub(super) fn plan(self) -> AppendPlan {
        AppendPlan {
            size: self.bytes.len(),
            last_offset_delta: self.header.last_offset_delta,
            max_timestamp: self.header.max_timestamp,
        }
    }

    pub(super) fn to_append(self, base_offset: Offset, epoch: LeaderEpoch) -> BatchToAppend<'a> {
        assert_eq!(self.bytes.len(), self.header.size_in_bytes());
        BatchToAppend {
            head: self.header.head(base_offset, epoch),
            body: &self.bytes[HEAD_SIZE..],
            buffer: self.buffer,
            base_offset,
            last_offset: base_offset + i64::from(self.header.last_offset_delta),
            max_timestamp: self.header.max_timestamp,
        }
    }
}

/// A batch to append, and the completion that waits for it.
pub(in crate::shard) struct Append<'a> {
    pub(in crate::shard) batch: BatchRef<'a>,
    pub(in crate::shard) origin: Origin,
    pub(in crate::shard) completion: Rc<dyn Completion>,
    /// Distinguishes the batches of one completion.
    pub(in crate::shard) slot: usize,
}

impl Core {
    /// Appends a batch, or returns why the disk cannot take it now. The completion is called
    /// exactly once, possibly before this returns, unless the batch is rejected here.
    pub(in crate::shard) fn append(
        &self,
        replica: &Replica,
        append: Append<'_>,
    ) -> Result<(), Rejection> {
        // Not even a roll may touch a follower's log, which may be in the middle of a truncation.
        let rejection = if replica.is_leader() {
            self.append_rejection(replica, &append)
        } else {
            Some(NOT_LEADER)
        };
        let Some(rejection) = rejection else {
            replica.append(self, append);
            return Ok(());
        };
        // A draining replica's own record of rejected batches ends with it.
        if append.origin.is_client() && [NOT_LEADER, DRAINING].contains(&rejection) {
            self.add_early_rejection(replica.partition(), append.batch.header);
        }
        Err(rejection)
    }

    /// Returns why a batch cannot be appended now, if it cannot.
    fn append_rejection(&self, replica: &Replica, append: &Append<'_>) -> Option<Rejection> {
        let (log, header) = (replica.log(), append.batch.header);
        // `markers` decides which of them a reserved log takes.
        let is_marker = matches!(append.origin, Origin::Marker { .. });
        // The leader rejects batches for a log that is closed or has failed.
        let rejection = if replica.state.role.is_reserved.get() && !is_marker {
            Some(self.seams.sole_writer.rejection(self, replica))
        } else if let Some(rejection) = self.cluster_rejection(replica, append) {
            Some(rejection)
        } else if replica.is_draining.get() && append.origin.is_client() {
            Some(DRAINING)
        } else if self.is_handing_over(replica.partition()) && append.origin.is_client() {
            Some(HANDING_OVER)
        } else if !has_room(log, header) && log.takes_batches() {
            Some(DISK_FULL)
        } else if self.has_too_much_unwritten(replica) {
            self.metrics.count_one(Counter::ProducesExpired);
            Some(BACKLOG)
        } else {
            None
        };
        if !append.origin.is_client() {
            return rejection;
        }
        if self.follows_early_rejection(replica, header) {
            return rejection.or(Some(AFTER_REJECTED));
        }
        let (known, rejected) = (&log.state().producers, &replica.state.rejected_producers);
        // A batch that skips its predecessor is not the producer's first.
        let is_first_rejected = rejection.is_some_and(|it| it != NEW_LEADER);
        let has_gap = rejected.has_gap(header.producer(), known, is_first_rejected);
        rejection.or(has_gap.then_some(AFTER_REJECTED))
    }

    /// Returns whether a batch follows a first one that was rejected before it reached `replica`.
    fn follows_early_rejection(&self, replica: &Replica, header: &BatchHeader) -> bool {
        let rejections = &self.replicas.early_rejections;
        let partition = replica.partition();
        let producer = header.producer();
        let Some(producer) = producer.filter(|it| rejections.may_have(it, partition.partition))
        else {
            return false;
        };
        let now = self.reactor.recent();
        let log = replica.log();
        let is_known = log.state().producers.get(producer.id).is_some();
        rejections.has_gap(now, partition, &log.partition().topic, &producer, is_known)
    }

    fn cluster_rejection(&self, replica: &Replica, append: &Append<'_>) -> Option<Rejection> {
        let led_since = replica.state.role.led_since()?;
        let needs_isr = match append.origin {
            Origin::Client { acks, .. } => acks == Acks::All,
            Origin::Coordinator | Origin::Marker { .. } => true,
        };
        if needs_isr && replica.leader().is_under_min_isr() {
            return Some(UNDER_MIN_ISR);
        }
        let producer = append.batch.header.producer()?;
        let may_skip_a_batch = append.origin.is_client()
            && producer.base_sequence != 0
            && replica.log().state().producers.get(producer.id).is_none()
            && self.reactor.now().since(led_since) < NEW_LEADER_TIME;
        may_skip_a_batch.then_some(NEW_LEADER)
    }

    /// Returns whether a partition's disk has more pending writes than the in-flight requests of
    /// all shards can account for. Some requests have then timed out while their batches are still
    /// in memory. A new one would time out too, and retries against a hung disk would use up all
    /// memory.
    ///
    /// A hung disk gets no more batches while it has any pending write. Otherwise every request
    /// that also writes to other disks would wait until its timeout. The pending writes complete
    /// when the disk recovers.
    pub(in crate::shard) fn has_too_much_unwritten(&self, replica: &Replica) -> bool {
        let log = replica.log();
        if !log.takes_batches() {
            // The disk is full or has failed, so its pending writes never complete. The leader
            // returns that error.
            return false;
        }
        let own_max = self.config.shard_request_memory_bytes as u64;
        let requests_max = own_max * self.reactor.shard_count() as u64;
        log.unwritten_bytes_of_directory() > requests_max || log.is_directory_stuck(HANGS_AFTER)
    }
}

/// A marker that ends an open transaction may use the disk's reserve, or `read_committed` consumers
/// would stall until space is freed. A full disk opens no transactions, so these markers are few.
fn has_room(log: &Log, header: &BatchHeader) -> bool {
    let is_open = || TransactionStatus::of(&log.state().producers, header.producer_id).is_open;
    (header.is_control() && is_open()) || log.admit(header.size_in_bytes())
}
