//! The queries that a fetch sends to the shard that owns its partitions, and their results.

use std::sync::Arc;

use bytes::Bytes;
use ringlog_log_state::AbortedTransaction;
use ringlog_protocol::types::{KafkaErrorCode, LeaderEpoch, NodeId, Offset, TopicIdPartition};
use ringlog_state::partition::Isolation;
use ringlog_storage::log::{FileRecords, ReadEstimate};

use super::watch::Slot;
use crate::shard::kernel::items::DivergingEpoch;
use crate::shard::kernel::replication::push::access::FollowerAccess;

/// A read of partitions that one shard owns.
pub(crate) struct FetchQuery {
    pub(crate) items: Vec<PartitionQuery>,
    /// Bytes of records that this owner may add to the response.
    pub(crate) size_max: usize,
    /// Bytes from the tail cache that the response may hold. Further records are deferred.
    pub(crate) taken_size_max: usize,
    /// Bytes from direct reads that the response may hold. A read that turns out larger is
    /// deferred, and further partitions that are on disk return no records.
    pub(crate) cold_size_max: usize,
    pub(crate) reader: FetchReader,
    pub(crate) disk_path: DiskPath,
    pub(crate) disk_reads: DiskReads,
}

/// How an owner treats the partitions that need a read from disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DiskReads {
    /// Returns only [`PartitionRead::pending`], so that the fetch can first divide its space.
    Estimate,
    /// Reads them on the query's path. An earlier query has checked that their disks respond.
    Planned,
    /// Reads one chunk of each directly, without an earlier query.
    Immediate,
}

/// A read from disk that has not been started.
#[derive(Clone, Copy)]
pub(crate) struct PendingRead {
    pub(crate) estimate: ReadEstimate,
    pub(crate) path: PendingPath,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PendingPath {
    PageCache,
    Direct,
    /// Direct, after a planned load has found that the page cache cannot serve the records.
    Declined,
}

impl PendingRead {
    /// Returns whether it needs memory, unlike a load into the page cache.
    pub(crate) fn is_direct(&self) -> bool {
        self.path != PendingPath::PageCache
    }
}

/// A read of one partition.
#[derive(Clone, Copy)]
pub(crate) struct PartitionQuery {
    pub(crate) partition: TopicIdPartition,
    pub(crate) fetch_offset: Offset,
    /// -1 if the client does not know it.
    pub(crate) current_leader_epoch: LeaderEpoch,
    /// -1 if the client does not know it.
    pub(crate) last_fetched_epoch: LeaderEpoch,
    /// A follower's log start offset; ignored for a consumer.
    pub(crate) log_start_offset: Offset,
    /// Bytes of records. A larger first batch is still returned.
    pub(crate) size_max: usize,
    /// Bytes that the same fetch has already read of this partition.
    pub(crate) earlier_size: usize,
    /// What the partition's watch marks.
    pub(crate) slot: Slot,
    /// Its part of the response in a [`DiskReads::Planned`] query; else `usize::MAX`.
    pub(crate) planned_size: usize,
}

/// The client of a fetch, which decides how far it may read.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct FetchReader {
    /// The broker that the request names as its sender, and its broker epoch. Only a follower of a
    /// partition reads above the high watermark.
    pub(crate) replica: Option<(NodeId, i64)>,
    pub(crate) access: Option<Arc<FollowerAccess>>,
    /// The isolation level that the request asks for.
    pub(crate) isolation: Isolation,
    /// The rack of a consumer that can read from followers (KIP-392), which may be empty.
    pub(crate) rack: Option<Arc<str>>,
}

/// How records that are not in the tail cache are read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DiskPath {
    /// Into memory, with direct I/O.
    Direct,
    /// As ranges of files in the page cache. If the query's partitions together have more than
    /// `backlog_size_max` unread bytes, ranges that are not resident are read directly instead.
    PageCache { backlog_size_max: Option<u64> },
}

/// The result for one partition. Large parts are boxed, because most results have no records.
pub(crate) struct PartitionRead {
    pub(crate) error: KafkaErrorCode,
    /// -1 with most errors, as are the next two.
    pub(crate) high_watermark: Offset,
    pub(crate) last_stable_offset: Offset,
    pub(crate) log_start_offset: Offset,
    /// Where the client's log diverges from the leader's.
    pub(crate) diverging_epoch: Option<DivergingEpoch>,
    /// Whole batches.
    pub(crate) records: Vec<Bytes>,
    /// Whole batches after `records`.
    pub(in crate::shard) rest: Option<Box<DeferredRange>>,
    pub(crate) is_from_disk: bool,
    /// Present instead of records that are left to a later query.
    pub(crate) pending: Option<Box<PendingRead>>,
    /// The owner's share of the response has limited the records, and not the partition's limit.
    pub(crate) lacks_space: bool,
    /// The records are from the object store, or the partition has none because it waits for that.
    pub(crate) is_remote: bool,
    /// The read ended at a limit, not at the end of the log, so waiting would add nothing.
    pub(crate) is_cut_short: bool,
    /// The log's generation before it was read.
    pub(in crate::shard) generation: u64,
    /// If present, `records` and `rest` are empty.
    pub(in crate::shard) file: Option<Box<ResidentRecords>>,
    /// The follower from which the consumer should read instead.
    pub(crate) preferred_replica: Option<NodeId>,
    /// For `read_committed`: the aborted transactions that overlap the records.
    pub(crate) aborted: Vec<AbortedTransaction>,
    /// Until the watch fires, a fetch at this offset gets the same offsets and no records.
    pub(in crate::shard) quiet_from: Option<Offset>,
}

/// Records that count in a response's size, but that it does not hold in memory.
pub(crate) enum DeferredRecords {
    Range(DeferredRange),
    File(Box<ResidentRecords>),
}

/// Verified batches in the page cache.
pub(crate) struct ResidentRecords {
    pub(crate) records: FileRecords,
    /// The same batches, for the case that their pages are evicted.
    pub(crate) range: DeferredRange,
}

/// Batches by offset. They can be read until the log is truncated or their files are removed.
#[derive(Clone, Copy)]
pub(crate) struct DeferredRange {
    pub(crate) partition: TopicIdPartition,
    /// The offset of the first batch.
    pub(crate) offset: Offset,
    /// Bytes from that batch on that were already sent.
    pub(crate) skipped_size: usize,
    /// The offset after the last batch.
    pub(crate) end_offset: Offset,
    /// Bytes of all batches, less `skipped_size`; never 0.
    pub(crate) size: usize,
    /// Bytes that are best read at once: the first batch, if it is known to be large.
    pub(crate) preferred_size: usize,
    /// The log's generation since which the batches must be unchanged; `None` accepts any.
    pub(crate) generation: Option<u64>,
}

/// A read of the beginning of a range.
#[derive(Clone, Copy)]
pub(crate) struct RangeQuery {
    pub(crate) range: DeferredRange,
    /// Bytes. A larger first batch is split.
    pub(crate) size_max: usize,
}

/// The bytes that were read from the beginning of a range.
pub(crate) struct RangeChunk {
    pub(crate) chunks: Vec<Bytes>,
    /// The unread part of the range.
    pub(crate) rest: Option<DeferredRange>,
}

impl PartitionRead {
    /// Returns a result without offsets and records.
    pub(crate) fn failed(error: KafkaErrorCode) -> PartitionRead {
        PartitionRead {
            error,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            diverging_epoch: None,
            records: Vec::new(),
            rest: None,
            is_from_disk: false,
            pending: None,
            lacks_space: false,
            is_remote: false,
            is_cut_short: false,
            generation: 0,
            file: None,
            preferred_replica: None,
            aborted: Vec::new(),
            quiet_from: None,
        }
    }

    /// Returns whether a waiting fetch must respond at once.
    pub(crate) fn ends_the_wait(&self) -> bool {
        self.error.is_error() || self.diverging_epoch.is_some()
    }

    /// Returns the size of all records, deferred ones included.
    pub(crate) fn size_in_bytes(&self) -> usize {
        let rest_size = self.rest.as_ref().map_or(0, |rest| rest.size);
        self.records_size() + rest_size + self.file.as_deref().map_or(0, |it| it.records.size())
    }

    /// Returns the size of the records that are held in memory.
    pub(crate) fn taken_size(&self) -> usize {
        self.records_size() + self.file.as_ref().map_or(0, |it| it.records.tail.len())
    }

    fn records_size(&self) -> usize {
        self.records.iter().map(Bytes::len).sum()
    }

    /// Drops the records because the response has no space for them.
    pub(crate) fn leave_out(&mut self) {
        self.is_cut_short |= self.file.take().is_some();
        if self.size_in_bytes() > 0 {
            self.records = Vec::new();
            self.rest = None;
            self.is_cut_short = true;
        }
        self.aborted = Vec::new();
    }

    /// Takes the records that follow `records` in the response.
    pub(crate) fn take_deferred(&mut self) -> Option<DeferredRecords> {
        let range = self.rest.take().map(|it| DeferredRecords::Range(*it));
        range.or_else(|| self.file.take().map(DeferredRecords::File))
    }
}

impl DeferredRecords {
    /// Size in bytes.
    pub(crate) fn size(&self) -> usize {
        match self {
            DeferredRecords::Range(range) => range.size,
            DeferredRecords::File(file) => file.records.size(),
        }
    }
}
