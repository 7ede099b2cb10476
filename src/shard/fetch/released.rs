//! The public fetch methods. Their types cannot gain fields, so each method converts to and from
//! the types in `query`, which new code uses.

use std::future::Future;

use super::query::{
    DeferredRange, DiskPath, FetchQuery, FetchReader, PartitionQuery, PartitionRead, RangeChunk,
    RangeQuery,
};
use super::wait::FetchWait;
use crate::partition::Isolation;
use crate::shard::core::Shard;
use crate::shard::message::{
    FetchItem, FetchLimits, FetchOutcome, RangeItem, RangeRead, RecordsRange,
};
use crate::types::{ErrorCode, ShardId};

impl Shard {
    /// Reads partitions that one shard owns, up to the high watermark, as `read_uncommitted` does.
    /// With `wait`, the owner sets its watches before it reads. The request is sent before this
    /// returns. The future yields one outcome per item, in order, or `None` if the broker stops.
    pub fn fetch(
        &self,
        owner: ShardId,
        items: Vec<FetchItem>,
        limits: FetchLimits,
        wait: Option<&FetchWait>,
    ) -> impl Future<Output = Option<Vec<FetchOutcome>>> + use<> {
        let query = FetchQuery {
            items: items.iter().map(partition_query).collect(),
            size_max: limits.size_max,
            taken_size_max: limits.taken_size_max,
            cold_size_max: limits.cold_size_max,
            reader: FetchReader {
                replica: None,
                rack: None,
                isolation: Isolation::ReadUncommitted,
            },
            // A `FetchOutcome` cannot hold a range of a file.
            disk_path: DiskPath::Direct,
        };
        let reads = self.read_partitions(owner, query, wait);
        async move { Some(reads.await?.into_iter().map(fetch_outcome).collect()) }
    }

    /// Reads the beginning of each range from its owner: at least one byte of each, in order. An
    /// error means that the range can no longer be read, because its partition or its records were
    /// deleted. The future yields `None` if the broker stops.
    pub fn read_ranges(
        &self,
        items: Vec<RangeItem>,
    ) -> impl Future<Output = Option<Vec<Result<RangeRead, ErrorCode>>>> + use<> {
        let chunks = self.query_ranges(items.into_iter().map(range_query).collect());
        async move {
            let chunks = chunks.await?.into_iter();
            Some(chunks.map(|chunk| chunk.map(range_read)).collect())
        }
    }
}

fn partition_query(item: &FetchItem) -> PartitionQuery {
    PartitionQuery {
        partition: item.partition,
        fetch_offset: item.fetch_offset,
        current_leader_epoch: item.current_leader_epoch,
        last_fetched_epoch: item.last_fetched_epoch,
        log_start_offset: -1,
        size_max: item.size_max,
        earlier_size: 0,
    }
}

fn fetch_outcome(read: PartitionRead) -> FetchOutcome {
    FetchOutcome {
        error: read.error,
        high_watermark: read.high_watermark,
        last_stable_offset: read.last_stable_offset,
        log_start_offset: read.log_start_offset,
        diverging_epoch: read.diverging_epoch,
        records: read.records,
        rest: read.rest.map(records_range),
        is_from_disk: read.is_from_disk,
        is_cut_short: read.is_cut_short,
    }
}

fn range_query(RangeItem { range, size_max }: RangeItem) -> RangeQuery {
    let range = DeferredRange {
        partition: range.partition,
        offset: range.offset,
        skipped_size: range.skipped_size,
        end_offset: range.end_offset,
        size: range.size,
        preferred_size: range.preferred_size,
        generation: None,
    };
    RangeQuery { range, size_max }
}

fn range_read(chunk: RangeChunk) -> RangeRead {
    RangeRead {
        pieces: chunk.pieces,
        rest: chunk.rest.map(records_range),
    }
}

fn records_range(range: DeferredRange) -> RecordsRange {
    RecordsRange {
        partition: range.partition,
        offset: range.offset,
        skipped_size: range.skipped_size,
        end_offset: range.end_offset,
        size: range.size,
        preferred_size: range.preferred_size,
    }
}
