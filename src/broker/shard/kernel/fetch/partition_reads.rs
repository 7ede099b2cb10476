//! Reading the partitions of a fetch on the shard that owns them.
//!
//! Each partition takes the first path that has its records: the tail cache, verified pages in the
//! page cache, a load into the page cache, a direct read. Records below the local log come from
//! the object store.

use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future;
use ringlog_io::{Notify, Task};
use ringlog_protocol::metrics::{Counter, TrafficCounter};
use ringlog_protocol::types::{KafkaErrorCode, Monotonic, Offset, TopicIdPartition};
use ringlog_state::partition::Isolation;
use ringlog_storage::log::{
    COLD_READ_SIZE, COLD_READ_SIZE_MIN, FileRecords, Log, ReadBatches, ReadOutcome, ReadRequest,
    ReadSource,
};

use super::aborted::AbortLookup;
use super::access::{Access, access};
use super::direct_reads::DirectRead;
use super::query::{
    DeferredRange, DiskPath, DiskReads, FetchQuery, PartitionQuery, PartitionRead, PendingPath,
    PendingRead, ResidentRecords,
};
use super::watch::WatcherHandle;
use crate::shard::kernel::broken_guarantee::{self, BrokenGuarantee};
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::hanging_disk::{HANGS_AFTER, unless_it_hangs};
use crate::shard::kernel::replicas::replica::Replica;

/// A planned read that has no permit after this time is left out, unless it is its query's first.
const PERMIT_WAIT_MAX: Duration = Duration::from_secs(2);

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
    reading: Task<Result<Cold, KafkaErrorCode>>,
    /// The request for a later query.
    request: ReadRequest,
}

/// The result of a read from disk.
enum Cold {
    Read(Records),
    /// The disk was busy, or the page cache cannot serve the records.
    Pending(PendingPath),
}

enum Records {
    /// With the generation in which the log had them.
    Batches(ReadBatches, u64),
    File(FileRecords, u64),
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
    /// Bytes that an earlier read of the same fetch has counted.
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
    if query.disk_reads != DiskReads::Planned {
        core.metrics
            .count(Counter::FetchPartitionReads, query.items.len() as u64);
    }
    let mut fetch = Fetch::new(core, &query, watcher);
    let started: Vec<Started> = query.items.iter().map(|it| fetch.read(it)).collect();
    let Some(responded) = fetch.answered else {
        let reads = started.into_iter().map(|one| match one {
            Started::Done(read) => read,
            Started::Cold(_) | Started::Unlisted(..) => unreachable!("nothing waits for the disk"),
        });
        core.send_reply(to, reads.collect());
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
        waiting.send_reply(to, reads);
        responded.notify_all();
    };
    core.reactor.spawn(finish).detach();
}

async fn finish_cold(core: &Core, began: Monotonic, cold: ColdFetch) -> PartitionRead {
    match unless_it_hangs(&core.reactor, &cold.log, (began, cold.reading)).await {
        Some(Ok(Cold::Pending(path))) => cold.target.pending(&cold.log, &cold.request, path),
        Some(Ok(Cold::Read(records))) => {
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

/// One query, and the remaining capacity of its response.
struct Fetch<'a> {
    core: &'a Rc<Core>,
    query: &'a FetchQuery,
    watcher: Option<WatcherHandle>,
    /// Bytes of records; `None` once earlier partitions have used them up.
    size_left: Option<usize>,
    /// Bytes of records from the tail cache that the response may hold.
    taken_left: usize,
    /// Bytes that immediate reads may be started for.
    direct_left: Option<usize>,
    /// An earlier partition needs the disk.
    has_cold: bool,
    /// Bytes from direct reads that the response may hold.
    held_left: Rc<Cell<usize>>,
    /// Present once a partition is read from disk. Cancels the reads that still wait for a permit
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
            has_cold: false,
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
        let mut target = Target {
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
            target.bounds.lacks_space = true;
            return Started::Done(target.skipped());
        };
        let whole = ReadRequest {
            offset: item.fetch_offset,
            size_max: item.size_max.min(throttled_size_max.unwrap_or(usize::MAX)),
            end_bound,
        };
        let request = whole.at_most(size_left.min(item.planned_size));
        target.bounds.lacks_space = size_left < whole.size_max;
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
            Ok(ReadOutcome::Cold) => self.read_from_disk(target, log, whole, request),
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
        target.count(self.core, ReadSource::Remote, size);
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

    /// `whole` has the partition's own limit, and `request` what the response has for it.
    fn read_from_disk(
        &mut self,
        target: Target,
        log: &Log,
        whole: ReadRequest,
        mut request: ReadRequest,
    ) -> Started {
        // Sockets keep the pages that they are given, so only records that no truncation removes
        // are sent without a copy.
        let high_watermark = target.bounds.high_watermark;
        let is_allowed = matches!(self.query.disk_path, DiskPath::PageCache { .. });
        let is_zero_copy = is_allowed && request.offset < high_watermark;
        if is_zero_copy && let Some(records) = log.read_resident(&below(request, high_watermark)) {
            return self.done(target, log, Records::File(records, log.generation()));
        }
        if self.query.disk_reads != DiskReads::Planned && !log.may_read_cold(HANGS_AFTER) {
            return Started::Done(target.bounds);
        }
        let is_first = !std::mem::replace(&mut self.has_cold, true);
        let direct = match self.query.disk_reads {
            DiskReads::Estimate => {
                // The fetch divides its limit among these reads, not this owner's share of it.
                let path = if is_zero_copy && self.fits_page_cache() {
                    PendingPath::PageCache
                } else {
                    PendingPath::Direct
                };
                let read = target.pending(log, &whole, path);
                if is_first {
                    // Cached records leave space for one of them.
                    self.spend(read.pending.as_ref().map_or(0, |it| it.estimate.first_size));
                }
                return Started::Done(read);
            }
            DiskReads::Planned if is_zero_copy => {
                request = below(request, high_watermark);
                None
            }
            DiskReads::Planned if is_allowed => {
                return Started::Done(target.pending(log, &whole, PendingPath::Declined));
            }
            DiskReads::Planned => Some(whole),
            DiskReads::Immediate => {
                let Some(direct_left) = self.direct_left else {
                    return Started::Done(target.skipped());
                };
                request = request.at_most(direct_left.clamp(COLD_READ_SIZE_MIN, COLD_READ_SIZE));
                self.direct_left = spend(direct_left, request.size_max);
                self.spend(request.size_max);
                Some(request)
            }
        };
        let direct = direct.map(|limit| {
            DirectRead::reserve(target.partition, request, limit.size_max, &self.held_left)
        });
        let may_wait = is_first || self.query.disk_reads == DiskReads::Immediate;
        Started::Cold(ColdFetch {
            target,
            log: log.clone(),
            reading: self.spawn_read(log.clone(), request, direct, may_wait),
            request: whole,
        })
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

    /// Loads the records into the page cache, unless `direct` is given. Only a direct read always
    /// finds them. A load does not, for example, if compaction has left a follower's next batch
    /// above the high watermark.
    fn spawn_read(
        &mut self,
        log: Log,
        request: ReadRequest,
        direct: Option<DirectRead>,
        may_wait: bool,
    ) -> Task<Result<Cold, KafkaErrorCode>> {
        let core = Rc::clone(self.core);
        let responded = self.answered.get_or_insert_default().notified();
        self.core.reactor.spawn(async move {
            if core.breaks(BrokenGuarantee::NeverReadsCold) {
                std::future::pending::<()>().await;
            }
            let permit = async { Some(log.cold_permit(&request).await) };
            let unwanted = async {
                if may_wait {
                    responded.await;
                } else {
                    core.reactor.timeout(PERMIT_WAIT_MAX, responded).await;
                }
                None
            };
            let Some(permit) = future::or(permit, unwanted).await else {
                let path = direct.map_or(PendingPath::PageCache, |_| PendingPath::Direct);
                return Ok(Cold::Pending(path));
            };
            if let Some(direct) = direct {
                let (batches, generation) = direct.run(&core, &log, permit).await?;
                return Ok(Cold::Read(Records::Batches(batches, generation)));
            }
            Ok(match log.read_through_cache(&request).await {
                Some(records) => Cold::Read(Records::File(records, log.generation())),
                None => Cold::Pending(PendingPath::Declined),
            })
        })
    }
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
            Records::Batches(batches, _) => batches.next_offset,
            Records::File(records, _) => records.next_offset,
        };
        Some(AbortLookup {
            log: log.clone(),
            offsets: start..end,
        })
    }

    /// The partition has more records, but the response has no space for them.
    fn skipped(self) -> PartitionRead {
        PartitionRead {
            is_cut_short: true,
            ..self.bounds
        }
    }

    /// Returns a result that leaves the records to a later query.
    fn pending(self, log: &Log, request: &ReadRequest, path: PendingPath) -> PartitionRead {
        let pending = PendingRead {
            estimate: log.estimate_read(request),
            path,
        };
        PartitionRead {
            pending: Some(Box::new(pending)),
            lacks_space: false,
            ..self.skipped()
        }
    }

    /// Counts bytes that the response holds, except those of an earlier read of the same fetch.
    fn count(&self, core: &Core, source: ReadSource, size: usize) {
        let size = size.saturating_sub(self.counted_size);
        core.metrics.count(counter(source), size as u64);
    }

    fn failed(self, error: KafkaErrorCode) -> PartitionRead {
        PartitionRead {
            error,
            ..self.bounds
        }
    }

    fn filled(self, core: &Core, records: Records) -> PartitionRead {
        let (source, held) = match &records {
            Records::File(records, _) => (ReadSource::Disk, std::slice::from_ref(&records.tail)),
            Records::Batches(batches, _) => (batches.source, &batches.chunks[..]),
        };
        self.count(core, source, held.iter().map(Bytes::len).sum());
        let mut read = self.bounds;
        read.generation = self.generation;
        read.is_from_disk = source == ReadSource::Disk;
        match records {
            Records::File(records, generation) => {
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
            Records::Batches(batches, generation) => {
                read.is_cut_short = batches.size > 0 && batches.next_offset < self.end_bound;
                read.records = batches.chunks;
                let rest = batches.rest.map(|rest| DeferredRange {
                    partition: self.partition,
                    offset: rest.offset,
                    skipped_size: 0,
                    end_offset: batches.next_offset,
                    size: rest.size,
                    // A direct read is deferred only for a large batch.
                    preferred_size: if source == ReadSource::Disk {
                        rest.size
                    } else {
                        0
                    },
                    generation: Some(generation),
                });
                read.rest = rest.map(Box::new);
            }
        }
        read.lacks_space &= read.is_cut_short;
        if core.broken.guarantee.is_some() {
            broken_guarantee::at_fetch(core, &mut read);
        }
        let new_size = read.size_in_bytes().saturating_sub(self.counted_size);
        if self.is_for_follower {
            self.traffic.add_replicated(new_size);
        } else {
            self.traffic.add_out(new_size);
        }
        if self.is_throttled {
            core.replication.throttles.leader.charge(new_size);
        }
        read
    }
}

fn counter(source: ReadSource) -> Counter {
    match source {
        ReadSource::Memory => Counter::FetchedBytesMemory,
        ReadSource::Disk => Counter::FetchedBytesDirect,
        ReadSource::Remote => Counter::FetchedBytesRemote,
    }
}

/// Counts bytes that are sent from memory by the path that read them.
pub(in crate::shard) fn count_bytes(core: &Core, source: ReadSource, chunks: &[Bytes]) {
    let size: usize = chunks.iter().map(Bytes::len).sum();
    core.metrics.count(counter(source), size as u64);
}
