//! What a fetch asks of the shard that owns its partitions, and what it gets back.
//!
//! These extend the public types in `message`, which cannot gain fields.

use crate::log::FileRecords;
use crate::partition::Isolation;
use crate::shard::message::{FetchItem, FetchLimits, FetchOutcome, RangeItem, RecordsRange};
use crate::types::NodeId;

/// A read of partitions that one shard owns.
pub(crate) struct FetchQuery {
    pub(crate) items: Vec<FetchItem>,
    pub(crate) limits: FetchLimits,
    pub(crate) reader: FetchReader,
    pub(crate) disk_path: DiskPath,
}

/// The client of a fetch, which decides how far it may read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchReader {
    /// The broker that the request names as its sender.
    pub(crate) replica_id: Option<NodeId>,
    /// The isolation level that the request asks for.
    pub(crate) isolation: Isolation,
}

impl FetchReader {
    /// Returns how far this client reads in a partition. Only a follower of that partition reads
    /// above the high watermark.
    pub(in crate::shard) fn isolation(self, is_follower: impl FnOnce(NodeId) -> bool) -> Isolation {
        match self.replica_id.is_some_and(is_follower) {
            true => Isolation::LogEnd,
            false => self.isolation,
        }
    }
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

/// The result for one partition.
pub(crate) struct PartitionRead {
    pub(crate) outcome: FetchOutcome,
    /// The log's generation before it was read.
    pub(in crate::shard) generation: u64,
    /// If present, `outcome` has no records.
    pub(in crate::shard) file: Option<FileRecords>,
}

/// Records that a response has announced and reads or sends later.
pub(crate) enum DeferredRecords {
    Range(GenerationRange),
    File(FileRecords),
}

/// Batches by offset. They can be read until truncation or compaction changes them.
#[derive(Clone, Copy)]
pub(crate) struct GenerationRange {
    pub(crate) range: RecordsRange,
    pub(crate) generation: u64,
}

/// A read of the beginning of a range.
pub(crate) struct RangeQuery {
    pub(crate) item: RangeItem,
    /// The generation since which the range must be unchanged; `None` accepts any.
    pub(crate) generation: Option<u64>,
}

impl From<FetchOutcome> for PartitionRead {
    /// Wraps an outcome without records.
    fn from(outcome: FetchOutcome) -> PartitionRead {
        PartitionRead {
            outcome,
            generation: 0,
            file: None,
        }
    }
}

impl PartitionRead {
    /// Returns the size of all records, deferred ones included.
    pub(crate) fn size_in_bytes(&self) -> usize {
        self.outcome.size_in_bytes() + self.file.as_ref().map_or(0, FileRecords::size)
    }

    /// Returns the size of the records that are held in memory.
    pub(crate) fn taken_size(&self) -> usize {
        self.outcome.taken_size() + self.file.as_ref().map_or(0, |file| file.tail.len())
    }

    /// Drops the records because the response has no room for them.
    pub(crate) fn leave_out(&mut self) {
        self.outcome.is_cut_short |= self.file.take().is_some();
        self.outcome.leave_out();
    }

    /// Takes the records that follow `outcome.records` in the response.
    pub(crate) fn take_deferred(&mut self) -> Option<DeferredRecords> {
        let generation = self.generation;
        let range = self.outcome.rest.take();
        let range =
            range.map(|range| DeferredRecords::Range(GenerationRange { range, generation }));
        range.or_else(|| self.file.take().map(DeferredRecords::File))
    }
}

impl DeferredRecords {
    /// Size in bytes.
    pub(crate) fn size(&self) -> usize {
        match self {
            DeferredRecords::Range(deferred) => deferred.range.size,
            DeferredRecords::File(file) => file.size(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_followers_read_above_the_high_watermark() {
        let isolation = |replica_id, isolation| {
            let reader = FetchReader {
                replica_id,
                isolation,
            };
            reader.isolation(|id| id == 2)
        };
        for asked in [Isolation::ReadUncommitted, Isolation::ReadCommitted] {
            assert_eq!(isolation(None, asked), asked);
            assert_eq!(isolation(Some(7), asked), asked);
            assert_eq!(isolation(Some(2), asked), Isolation::LogEnd);
        }
    }
}
