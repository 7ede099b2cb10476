//! The public fetch methods. Their types cannot gain fields, so each method converts to and from
//! the types in `query`, which new code uses.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::Future;
use std::rc::Rc;

use bytes::Bytes;
use ringlog_base::types::{ErrorCode, Offset, ShardId};
use ringlog_machines::partition::Isolation;

use super::query::{
    DeferredRange, DiskPath, DiskReads, FetchQuery, FetchReader, PartitionQuery, PartitionRead,
    RangeChunk, RangeQuery,
};
use super::watch::{Slot, Watcher};
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::items::{
    DivergingEpoch, FetchItem, FetchLimits, RangeItem, RangeRead, RecordsRange,
};

/// The result of reading one partition.
#[derive(Clone, Debug)]
pub struct FetchOutcome {
    pub error: ErrorCode,
    /// -1 with an error.
    pub high_watermark: Offset,
    pub last_stable_offset: Offset,
    pub log_start_offset: Offset,
    /// Where the client's log diverges from the leader's.
    pub diverging_epoch: Option<DivergingEpoch>,
    /// Whole batches.
    pub records: Vec<Bytes>,
    /// Whole batches after `records`.
    pub rest: Option<RecordsRange>,
    pub is_from_disk: bool,
    /// The read ended at a limit, not at the end of the log, so waiting would add nothing.
    pub is_cut_short: bool,
}

impl FetchOutcome {
    pub fn failed(error: ErrorCode) -> FetchOutcome {
        FetchOutcome {
            error,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            diverging_epoch: None,
            records: Vec::new(),
            rest: None,
            is_from_disk: false,
            is_cut_short: false,
        }
    }

    /// Drops the records because the response has no space for them.
    pub fn leave_out(&mut self) {
        if self.size_in_bytes() > 0 {
            self.records = Vec::new();
            self.rest = None;
            self.is_cut_short = true;
        }
    }

    /// Returns whether a waiting fetch must respond at once.
    pub fn ends_the_wait(&self) -> bool {
        self.error.is_error() || self.diverging_epoch.is_some()
    }

    /// Returns the size of all records, deferred ones included.
    pub fn size_in_bytes(&self) -> usize {
        self.taken_size() + self.rest.map_or(0, |rest| rest.size)
    }

    /// Returns the size of the records that are held in memory.
    pub fn taken_size(&self) -> usize {
        self.records.iter().map(Bytes::len).sum()
    }
}

/// A fetch of this shard that waits for more records. Dropping it ends its watches.
pub struct FetchWait {
    core: Rc<Core>,
    /// Its slots are owners.
    watcher: Watcher,
    marked: RefCell<BTreeSet<Slot>>,
}

impl FetchWait {
    /// Returns the next owner of a watched partition that has more to read.
    pub async fn woken(&self) -> ShardId {
        loop {
            self.marked
                .borrow_mut()
                .extend(self.watcher.take_marks().iter().map(|it| it.slot));
            if let Some(owner) = self.marked.borrow_mut().pop_first() {
                return ShardId(owner as u16);
            }
            self.watcher.marked(&self.core).await;
        }
    }
}

impl Shard {
    /// Creates a wait, which reads can use to set watches.
    pub fn fetch_wait(&self) -> FetchWait {
        FetchWait {
            core: Rc::clone(&self.core),
            watcher: Watcher::new(&self.core, 0),
            marked: RefCell::default(),
        }
    }

    /// Closes a session for lack of memory.
    pub fn evict_fetch_session(&self, id: i32) {
        self.evict_session(false, id);
    }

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
            items: items.iter().map(|it| partition_query(it, owner)).collect(),
            size_max: limits.size_max,
            taken_size_max: limits.taken_size_max,
            cold_size_max: limits.cold_size_max,
            reader: FetchReader {
                access: None,
                replica: None,
                rack: None,
                isolation: Isolation::ReadUncommitted,
            },
            // A `FetchOutcome` cannot hold a range of a file.
            disk_path: DiskPath::Direct,
            disk_reads: DiskReads::Immediate,
        };
        let reads = self
            .core
            .ask_to_read(owner, query, wait.map(|it| &it.watcher));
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
            let reads = chunks.map(|chunk| chunk.map(range_read).map_err(ErrorCode::from));
            Some(reads.collect())
        }
    }
}

fn partition_query(item: &FetchItem, owner: ShardId) -> PartitionQuery {
    PartitionQuery {
        partition: item.partition,
        fetch_offset: item.fetch_offset,
        current_leader_epoch: item.current_leader_epoch,
        last_fetched_epoch: item.last_fetched_epoch,
        log_start_offset: -1,
        size_max: item.size_max,
        earlier_size: 0,
        planned_size: usize::MAX,
        slot: owner.0.into(),
    }
}

fn fetch_outcome(read: PartitionRead) -> FetchOutcome {
    FetchOutcome {
        error: read.error.into(),
        high_watermark: read.high_watermark,
        last_stable_offset: read.last_stable_offset,
        log_start_offset: read.log_start_offset,
        diverging_epoch: read.diverging_epoch,
        records: read.records,
        rest: read.rest.map(|it| records_range(*it)),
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
