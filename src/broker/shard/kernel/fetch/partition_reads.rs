//! Reading the partitions of a fetch on the shard that owns them.
//!
//! Each partition takes the first path that has its records: the tail cache, verified pages in the
//! page cache, a load into the page cache, a direct read. Records below the local log come from
//! the object store.

use std::cell::{Cell, OnceCell};
use std::rc::Rc;

use bytes::Bytes;
use futures_lite::future;
use ringlog_base::batch::BatchHeader;
use ringlog_base::metrics::{ShardCounter, TrafficCounter};
use ringlog_base::types::{KafkaErrorCode, Monotonic, Offset, TopicIdPartition};
use ringlog_machines::partition::Isolation;
use ringlog_runtime::io::{Notify, Task};
use ringlog_storage::log::{
    COLD_READ_SIZE, COLD_READ_SIZE_MIN, FileRecords, Log, LogError, ReadBatches, ReadOutcome,
    ReadRequest, ReadSource, Rest, Turn,
};

use super::aborted::AbortLookup;
use super::access::{Access, access};
use super::query::{
    Announcing, DeferredRange, DirectReads, DiskPath, FetchQuery, PartitionQuery, PartitionRead,
    ResidentRecords,
};
use super::ranges::{COPIED_SIZE_MAX, copied};
use super::split_batches::{self, BatchKey};
use super::watch::WatcherHandle;
use crate::shard::kernel::broken_promise::{self, BrokenPromise};
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::hanging_disk::{HANGS_AFTER, unless_it_hangs};
use crate::shard::kernel::replicas::replica::Replica;

/// The state of one partition after everything that needs no waiting.
enum Started {
    Done(PartitionRead),
    Cold(ColdFetch),
    /// It has its records, but its aborted transactions are on disk.
    Unlisted(PartitionRead, AbortLookup),
}

/// A partition that is being read from disk.
struct ColdFetch {
    target: Target,
    log: Log,
    /// Yields `None` if the page cache cannot serve the records.
    reading: Task<Result<Option<Records>, KafkaErrorCode>>,
    /// The request for a direct read in that case.
    request: ReadRequest,
}

enum Records {
    /// With the generation in which the log had them.
    Batches(ReadBatches, u64),
    /// The same, but its rest has not been read.
    Announced(ReadBatches, u64),
    File(FileRecords, u64),
}

/// How a partition is read from disk.
enum ColdPath {
    PageCache,
    Direct(Holding, Announcing),
    /// Only measures batches.
    Announced,
}

/// A partition's result before it has records.
struct Target {
    partition: TopicIdPartition,
    bounds: PartitionRead,
    fetch_offset: Offset,
    /// The offset up to which this client may read.
    end_bound: Offset,
    generation: u64,
    /// The records count against `leader.replication.throttled.rate`.
    is_throttled: bool,
    is_for_follower: bool,
    /// The fetch offset of a `read_committed` consumer.
    committed_from: Option<Offset>,
    traffic: Rc<TrafficCounter>,
    /// Bytes that an earlier read of the same fetch has added to `traffic`.
    counted_size: usize,
    /// Records that leave the local log are still in the object store.
    has_history: bool,
}

/// Reads the items that this shard owns. Partitions on disk are read concurrently. Those on a disk
/// that hangs get no records, so that the others are still served.
pub(in crate::shard) fn start(
    core: &Rc<Core>,
    to: ReplyTo<Vec<PartitionRead>>,
    query: FetchQuery,
    watcher: Option<WatcherHandle>,
) {
    if query.direct_reads != DirectReads::Reserved {
        core.metrics
            .count(ShardCounter::FetchPartitionReads, query.items.len() as u64);
    }
    let mut fetch = Fetch::new(core, &query, watcher);
    let started: Vec<Started> = query.items.iter().map(|it| fetch.read(it)).collect();
    let Some(answered) = fetch.answered else {
        let reads = started.into_iter().map(|one| match one {
            Started::Done(read) => read,
            Started::Cold(_) | Started::Unlisted(..) => unreachable!("nothing waits for the disk"),
        });
        core.answer(to, reads.collect());
        return;
    };
    let (waiting, began) = (Rc::clone(core), core.reactor.now());
    let finish = async move {
        let mut reads = Vec::with_capacity(started.len());
        for one in started {
            reads.push(match one {
                Started::Done(read) => read,
                Started::Cold(cold) => finish_cold(&waiting, began, cold).await,
                Started::Unlisted(mut read, lookup) => {
                    lookup.complete(&waiting, &mut read).await;
                    read
                }
            });
        }
        waiting.answer(to, reads);
        answered.notify_all();
    };
    core.reactor.spawn(finish).detach();
}

async fn finish_cold(core: &Core, began: Monotonic, cold: ColdFetch) -> PartitionRead {
    match unless_it_hangs(&core.reactor, &cold.log, (began, cold.reading)).await {
        Some(Ok(None)) => cold.target.estimated(&cold.log, &cold.request),
        Some(Ok(Some(records))) => {
            let lookup = cold.target.abort_lookup(&cold.log, &records);
            let mut read = cold.target.filled(core, records);
            if let Some(lookup) = lookup {
                lookup.complete(core, &mut read).await;
            }
            read
        }
        // The local start has passed the offset during the read. The next fetch finds the records.
        Some(Err(KafkaErrorCode::OFFSET_OUT_OF_RANGE)) if cold.target.has_history => {
            cold.target.skipped()
        }
        Some(Err(error)) => cold.target.failed(error),
        None => cold.target.bounds,
    }
}

/// One query, and what its response may still take.
struct Fetch<'a> {
    core: &'a Rc<Core>,
    query: &'a FetchQuery,
    watcher: Option<WatcherHandle>,
    /// Bytes of records; `None` once earlier partitions have used them up.
    size_left: Option<usize>,
    /// Bytes of records from the tail cache that the response may hold.
    taken_left: usize,
    /// Bytes that direct reads may be started for.
    direct_left: Option<usize>,
    /// Bytes from direct reads that the response may hold.
    held_left: Rc<Cell<usize>>,
    /// Present once a partition is read from disk. Cancels the reads that still wait for their turn
    /// when the response is complete.
    answered: Option<Notify>,
    fits_page_cache: OnceCell<bool>,
}

/// Subtracts `size`; `None` when nothing is left.
fn spend(left: usize, size: usize) -> Option<usize> {
    left.checked_sub(size).filter(|&left| left > 0)
}

impl<'a> Fetch<'a> {
    fn new(core: &'a Rc<Core>, query: &'a FetchQuery, watcher: Option<WatcherHandle>) -> Fetch<'a> {
        Fetch {
            core,
            query,
            watcher,
            size_left: Some(query.size_max),
            taken_left: query.taken_size_max,
            direct_left: Some(query.cold_size_max),
            held_left: Rc::new(Cell::new(query.cold_size_max)),
            answered: None,
            fits_page_cache: OnceCell::new(),
        }
    }

    fn read(&mut self, item: &PartitionQuery) -> Started {
        let core = self.core;
        let served = match self.query.reader.replica {
            Some(_) => core.serving_followers(&item.partition),
            None => core.serving(&item.partition),
        };
        let replica = match served {
            Ok(replica) => replica,
            Err(error) => return Started::Done(PartitionRead::failed(error)),
        };
        let Access {
            bounds,
            end_bound,
            throttled_size_max,
        } = access(core, &replica, &self.query.reader, item);
        self.watch(&replica, item, &bounds);
        if bounds.ends_the_wait() || item.fetch_offset >= end_bound {
            return Started::Done(bounds);
        }
        let log = replica.log();
        let is_committed = self.query.reader.isolation == Isolation::ReadCommitted;
        let target = Target {
            partition: item.partition,
            bounds,
            fetch_offset: item.fetch_offset,
            end_bound,
            generation: log.generation(),
            is_throttled: throttled_size_max.is_some(),
            is_for_follower: self.query.reader.replica.is_some(),
            committed_from: is_committed.then_some(item.fetch_offset),
            traffic: Rc::clone(&replica.traffic),
            counted_size: item.earlier_size,
            has_history: replica.has_history(),
        };
        let Some(size_left) = self.size_left else {
            return Started::Done(target.skipped());
        };
        let size_max = match item.announcing {
            Announcing::Only(size) => size,
            _ => item.size_max,
        };
        let whole = ReadRequest {
            offset: item.fetch_offset,
            size_max: size_max.min(throttled_size_max.unwrap_or(usize::MAX)),
            end_bound,
        };
        let request = whole.at_most(size_left);
        if target.bounds.is_remote {
            return Started::Done(self.read_remote(target, &replica, request));
        }
        match log.read_taking(request, self.taken_left) {
            Ok(ReadOutcome::Batches(batches)) => {
                self.consumer_reached(
                    log,
                    batches
                        .rest
                        .as_ref()
                        .map_or(batches.next_offset, |it| it.offset),
                );
                self.done(target, log, Records::Batches(batches, log.generation()))
            }
            Ok(ReadOutcome::Cold) => self.read_from_disk(target, log, whole, item.announcing),
            Err(error) => Started::Done(target.failed(error.kafka_code())),
        }
    }

    fn watch(&self, replica: &Replica, item: &PartitionQuery, bounds: &PartitionRead) {
        if let Some(watcher) = &self.watcher {
            let is_follower = self.query.reader.replica.is_some() && self.core.is_cluster();
            let watches = if is_follower {
                &replica.follower_watches
            } else {
                &replica.consumer_watches
            };
            watches.add(watcher, item.slot, bounds.quiet_from);
        }
        if !bounds.ends_the_wait() {
            self.consumer_reached(replica.log(), item.fetch_offset);
        }
    }

    /// A follower needs no position: the high watermark stands for it, also while it is pushed to.
    fn consumer_reached(&self, log: &Log, next_offset: Offset) {
        if let Some(watcher) = &self.watcher
            && self.query.reader.replica.is_none()
        {
            watcher.reached(log, next_offset);
        }
    }

    /// Returns records that have been downloaded. Otherwise the download's end wakes the fetch.
    fn read_remote(
        &mut self,
        target: Target,
        replica: &Rc<Replica>,
        mut request: ReadRequest,
    ) -> PartitionRead {
        let allowance = self.taken_left + self.held_left.get();
        request.size_max = request.size_max.min(allowance);
        if allowance == 0 {
            return target.skipped();
        }
        let batches = match replica.history().try_read(self.core, replica, request) {
            Ok(Some(batches)) if !batches.records.is_empty() => batches,
            Ok(_) => return target.bounds,
            Err(error) => return target.failed(error),
        };
        let size = batches.records.len();
        self.spend(size);
        let beyond_taken = size.saturating_sub(self.taken_left);
        self.held_left.update(|it| it.saturating_sub(beyond_taken));
        self.taken_left = self.taken_left.saturating_sub(size);
        count_bytes(
            self.core,
            Source::Remote,
            std::slice::from_ref(&batches.records),
        );
        (target.traffic).add_out(size.saturating_sub(target.counted_size));
        PartitionRead {
            records: vec![batches.records],
            aborted: target
                .committed_from
                .map_or(Vec::new(), |_| batches.aborted),
            is_cut_short: true,
            ..target.bounds
        }
    }

    fn done(&mut self, target: Target, log: &Log, records: Records) -> Started {
        let lookup = target.abort_lookup(log, &records);
        let mut read = target.filled(self.core, records);
        self.spend(read.size_in_bytes());
        self.taken_left = self.taken_left.saturating_sub(read.taken_size());
        match lookup.filter(|lookup| !lookup.try_complete(&mut read)) {
            None => Started::Done(read),
            Some(lookup) => {
                self.answered.get_or_insert_default();
                Started::Unlisted(read, lookup)
            }
        }
    }

    fn spend(&mut self, size: usize) {
        self.size_left = self.size_left.and_then(|left| spend(left, size));
    }

    fn read_from_disk(
        &mut self,
        target: Target,
        log: &Log,
        whole: ReadRequest,
        announcing: Announcing,
    ) -> Started {
        let mut request = whole.at_most(self.size_left.unwrap_or(0));
        // Sockets keep the pages that they are given, so only records that no truncation removes
        // are sent without a copy.
        let high_watermark = target.bounds.high_watermark;
        let is_allowed = matches!(self.query.disk_path, DiskPath::PageCache { .. });
        let is_zero_copy = is_allowed && request.offset < high_watermark;
        if is_zero_copy && let Some(records) = log.read_resident(&below(request, high_watermark)) {
            return self.done(target, log, Records::File(records, log.generation()));
        }
        if self.query.direct_reads != DirectReads::Reserved && !log.may_read_cold(HANGS_AFTER) {
            return Started::Done(target.bounds);
        }
        let reading = if is_zero_copy && self.fits_page_cache() {
            // A short backlog leaves the rest of its limit to the other partitions.
            let backlog_size = log.backlog_size(request.offset, request.size_max as u64);
            request = request.at_most(backlog_size as usize + COLD_READ_SIZE);
            self.spawn_read(
                log.clone(),
                below(request, high_watermark),
                ColdPath::PageCache,
            )
        } else if matches!(announcing, Announcing::Only(_)) {
            self.spawn_read(log.clone(), request, ColdPath::Announced)
        } else if self.query.direct_reads == DirectReads::Estimate {
            // The fetch divides its limit among direct reads, so this owner's share does not apply.
            let read = target.estimated(log, &whole);
            // Cached records leave space for one of them.
            if self.direct_left.take().is_some() {
                self.spend(read.direct_size as usize);
            }
            return Started::Done(read);
        } else {
            let Some(direct_left) = self.direct_left else {
                return Started::Done(target.skipped());
            };
            request = request.at_most(direct_left.clamp(COLD_READ_SIZE_MIN, COLD_READ_SIZE));
            self.direct_left = spend(direct_left, request.size_max);
            let holding = self.reserve(&target, &request);
            self.spawn_read(log.clone(), request, ColdPath::Direct(holding, announcing))
        };
        self.spend(request.size_max);
        Started::Cold(ColdFetch {
            target,
            log: log.clone(),
            reading,
            request: whole,
        })
    }

    /// Sets memory aside for a direct read, so that another read's large batch cannot take it.
    fn reserve(&self, target: &Target, request: &ReadRequest) -> Holding {
        let reserved = request.size_max.min(self.held_left.get());
        self.held_left.update(|left| left - reserved);
        Holding {
            partition: target.partition,
            request: *request,
            reserved,
            unreserved: Rc::clone(&self.held_left),
        }
    }

    /// Returns whether the unread records of the query's partitions fit into the page cache. Pages
    /// of a larger backlog would be evicted before another client could read them.
    fn fits_page_cache(&self) -> bool {
        let DiskPath::PageCache {
            backlog_size_max: Some(size_max),
        } = self.query.disk_path
        else {
            return true;
        };
        *self.fits_page_cache.get_or_init(|| {
            let left = self.query.items.iter().try_fold(size_max, |left, item| {
                let replica = self.core.replica(&item.partition);
                let backlog =
                    replica.map(|replica| replica.log().backlog_size(item.fetch_offset, left));
                left.checked_sub(backlog.unwrap_or(0))
            });
            left.is_some()
        })
    }

    /// Only a direct read always finds the records. A load does not, for example, if compaction has
    /// left a follower's next batch above the high watermark.
    fn spawn_read(
        &mut self,
        log: Log,
        request: ReadRequest,
        path: ColdPath,
    ) -> Task<Result<Option<Records>, KafkaErrorCode>> {
        let core = Rc::clone(self.core);
        let answered = self.answered.get_or_insert_default().notified();
        self.core.reactor.spawn(async move {
            if core.breaks(BrokenPromise::NeverReadsCold) {
                std::future::pending::<()>().await;
            }
            if matches!(path, ColdPath::Announced) {
                let none = ReadBatches {
                    pieces: Vec::new(),
                    size: 0,
                    rest: None,
                    source: ReadSource::Disk,
                    next_offset: request.offset,
                };
                return Ok(announce(&log, none, request).await.ok());
            }
            let turn = async { Some(log.cold_turn(&request).await) };
            let unwanted = async {
                answered.await;
                None
            };
            // After a cancellation no client sees the error.
            let turn = future::or(turn, unwanted).await;
            let turn = turn.ok_or(KafkaErrorCode::REQUEST_TIMED_OUT)?;
            let ColdPath::Direct(holding, announcing) = path else {
                let records = log.read_through_cache(&request).await;
                return Ok(records.map(|it| Records::File(it, log.generation())));
            };
            let read = read_directly(&core, &log, turn, holding, announcing).await;
            read.map(Some).map_err(|error| {
                // Corruption is logged once, where it is found.
                if !matches!(
                    error,
                    LogError::Corrupt { .. } | LogError::OffsetOutOfRange { .. }
                ) {
                    let partition = log.partition();
                    logging::warn!(%partition, %error, "failed to read from the log");
                }
                core.report_unreadable(&error);
                error.kafka_code()
            })
        })
    }
}

/// Reads the batches that `holding` is for, and perhaps announces further ones.
async fn read_directly(
    core: &Rc<Core>,
    log: &Log,
    turn: Turn<'_>,
    holding: Holding,
    announcing: Announcing,
) -> Result<Records, LogError> {
    let request = holding.request;
    let (batches, generation, permit) = log.measure_cold(request, turn).await?;
    let batches = holding.held_or_deferred(core, batches, generation);
    drop(permit);
    let records = match announcing {
        Announcing::UpTo(size_max) if batches.size > 0 && batches.rest.is_none() => {
            announce(
                log,
                batches,
                ReadRequest {
                    size_max,
                    ..request
                },
            )
            .await
        }
        _ => Err(batches),
    };
    Ok(records.unwrap_or_else(|batches| Records::Batches(batches, generation)))
}

/// Adds the batches that fit `request` after those that were read, or returns the latter unchanged.
async fn announce(
    log: &Log,
    mut batches: ReadBatches,
    request: ReadRequest,
) -> Result<Records, ReadBatches> {
    let next = request.after(batches.size, batches.next_offset);
    let Some((size, next_offset)) = log.measure_ahead(&next).await else {
        return Err(batches);
    };
    let offset = std::mem::replace(&mut batches.next_offset, next_offset);
    batches.rest = Some(Rest { offset, size });
    batches.size += size;
    Ok(Records::Announced(batches, log.generation()))
}

fn below(request: ReadRequest, end: Offset) -> ReadRequest {
    ReadRequest {
        end_bound: request.end_bound.min(end),
        ..request
    }
}

impl Target {
    fn abort_lookup(&self, log: &Log, records: &Records) -> Option<AbortLookup> {
        let start = self.committed_from?;
        let end = match records {
            Records::Batches(batches, _) if batches.size == 0 => return None,
            Records::Batches(batches, _) | Records::Announced(batches, _) => batches.next_offset,
            Records::File(records, _) => records.next_offset,
        };
        Some(AbortLookup {
            log: log.clone(),
            offsets: start..end,
        })
    }

    /// The partition has more records, but the response has no room for them.
    fn skipped(self) -> PartitionRead {
        PartitionRead {
            is_cut_short: true,
            ..self.bounds
        }
    }

    /// Returns a result that leaves the records to a direct read.
    fn estimated(self, log: &Log, request: &ReadRequest) -> PartitionRead {
        let size_max = request.size_max as u64;
        let backlog_size = log.backlog_size(request.offset, size_max).min(size_max);
        PartitionRead {
            direct_size: u32::try_from(log.cold_read_size(request)).unwrap_or(u32::MAX),
            backlog_size: u32::try_from(backlog_size).unwrap_or(u32::MAX),
            ..self.skipped()
        }
    }

    fn failed(self, error: KafkaErrorCode) -> PartitionRead {
        PartitionRead {
            error,
            ..self.bounds
        }
    }

    fn filled(self, core: &Core, records: Records) -> PartitionRead {
        let mut read = self.bounds;
        read.generation = self.generation;
        let is_announced = matches!(records, Records::Announced(..));
        match records {
            Records::File(records, generation) => {
                count_bytes(core, Source::Disk, std::slice::from_ref(&records.tail));
                read.is_from_disk = true;
                read.is_cut_short = records.next_offset < self.end_bound;
                let range = DeferredRange {
                    partition: self.partition,
                    offset: self.fetch_offset,
                    skipped_size: 0,
                    end_offset: records.next_offset,
                    size: records.size(),
                    preferred_size: 0,
                    generation: Some(generation),
                };
                read.file = Some(Box::new(ResidentRecords { records, range }));
            }
            Records::Batches(batches, generation) | Records::Announced(batches, generation) => {
                count_bytes(core, batches.source.into(), &batches.pieces);
                let is_from_disk = batches.source == ReadSource::Disk;
                read.is_from_disk = is_from_disk;
                read.is_cut_short = batches.size > 0 && batches.next_offset < self.end_bound;
                read.records = batches.pieces;
                let rest = batches.rest.map(|rest| DeferredRange {
                    partition: self.partition,
                    offset: rest.offset,
                    skipped_size: 0,
                    end_offset: batches.next_offset,
                    size: rest.size,
                    // A direct read exceeds its usual size only for a single large batch.
                    preferred_size: if is_from_disk && !is_announced {
                        rest.size
                    } else {
                        0
                    },
                    generation: Some(generation),
                });
                read.rest = rest.map(Box::new);
            }
        }
        if core.broken.promise.is_some() {
            broken_promise::at_fetch(core, &mut read);
        }
        let new_size = read.size_in_bytes().saturating_sub(self.counted_size);
        if self.is_for_follower {
            self.traffic.add_replicated(new_size);
        } else {
            self.traffic.add_out(new_size);
        }
        if self.is_throttled {
            core.replication
                .throttles
                .leader
                .charge(read.size_in_bytes());
        }
        read
    }
}

/// Reads directly from disk within a turn. `keep` takes the part that another budget accounts for;
/// the rest is freed before the next read starts.
pub(in crate::shard) async fn read_in_turn<T>(
    log: &Log,
    request: ReadRequest,
    turn: Turn<'_>,
    keep: impl FnOnce(ReadBatches) -> T,
) -> Result<T, LogError> {
    let (batches, _permit) = log.read_cold_in_turn(request, turn).await?;
    Ok(keep(batches))
}

/// The memory that a response has for one direct read.
struct Holding {
    partition: TopicIdPartition,
    /// Only a single batch exceeds its limit.
    request: ReadRequest,
    reserved: usize,
    /// Shared by the reads of the query.
    unreserved: Rc<Cell<usize>>,
}

impl Holding {
    /// Defers the batches if the response may not hold them.
    fn held_or_deferred(
        self,
        core: &Rc<Core>,
        mut batches: ReadBatches,
        generation: u64,
    ) -> ReadBatches {
        let size = batches.size;
        if let Some(left) = (self.unreserved.get() + self.reserved).checked_sub(size) {
            self.unreserved.set(left);
            if (1..=COPIED_SIZE_MAX).contains(&size) {
                batches.pieces = vec![copied(&batches.pieces, 0, size)];
            }
            return batches;
        }
        // The fetch offset may lie in a gap at the end of an earlier segment.
        let first = batches.pieces.first().map(|it| BatchHeader::parse(it));
        let base_offset = first.and_then(Result::ok).map_or(0, |it| it.base_offset);
        let offset = self.request.offset.max(base_offset);
        if size > self.request.size_max {
            let key = BatchKey {
                partition: self.partition,
                generation,
                offset,
            };
            split_batches::keep(core, key, &batches);
        }
        ReadBatches {
            pieces: Vec::new(),
            rest: Some(Rest { offset, size }),
            ..batches
        }
    }
}

/// Where batches were read. The private successor of [`ReadSource`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::shard) enum Source {
    Memory,
    Disk,
    Remote,
}

impl From<ReadSource> for Source {
    fn from(source: ReadSource) -> Source {
        match source {
            ReadSource::Memory => Source::Memory,
            ReadSource::Disk => Source::Disk,
        }
    }
}

/// Counts bytes that are sent from memory by the path that read them.
pub(in crate::shard) fn count_bytes(core: &Core, source: Source, pieces: &[Bytes]) {
    let size = pieces.iter().map(Bytes::len).sum::<usize>() as u64;
    match source {
        Source::Memory => core.metrics.count(ShardCounter::FetchedBytesMemory, size),
        Source::Disk => core.metrics.count(ShardCounter::FetchedBytesDirect, size),
        Source::Remote => (core.metrics).count(ShardCounter::FetchedBytesRemote, size),
    }
}
