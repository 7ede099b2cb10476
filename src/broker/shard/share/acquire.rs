//! Acquires records for a ShareFetch on the shard that owns its partitions.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use ringlog_protocol::types::{Offset, ShardId, TopicIdPartition};
use ringlog_state::coordinator::Failure;
use ringlog_state::share_partition::{Acquisition, Lock, SharePartition};

use super::message::{AcquireQuery, Acquired, AcquiredRecords, Capacity};
use super::read::{Batch, Found, View, has_bytes};
use super::registry::{self, Hosted, HostedState, Shares, Waiter, Watcher, limits_of};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::fetch::partition_reads::count_bytes;
use crate::shard::kernel::fetch::query::DeferredRange;
use crate::shard::kernel::replicas::replica::Replica;

/// The most reads and batches that one acquisition visits in a partition. A long aborted
/// transaction is skipped over several of them, so that it does not block the shard.
const STEPS_MAX: usize = 16_384;

pub(super) fn acquire(core: &Rc<Core>, from: ShardId, query: &AcquireQuery) -> Acquired {
    let watcher = Watcher {
        shard: from,
        fetch: query.fetch,
    };
    Shares::of(core).unwatch(watcher);
    let mut acquired = Acquired {
        partitions: Vec::new(),
        capacity: query.terms.capacity,
        is_loading: false,
        is_watching: false,
        new_owners: Vec::new(),
    };
    let (mut visited, mut interrupted) = (Vec::new(), Vec::new());
    for partition in query
        .watch
        .begin_visit(core.reactor().shard(), query.rotation)
    {
        let (here, moved_to) = (core.reactor().shard(), core.moved_to(partition));
        if let Some(owner) = moved_to.filter(|it| *it != here) {
            query.watch.follow_move(partition, here, owner);
            acquired.new_owners.push(owner);
            continue;
        }
        let result = find_or_load(core, query, partition).and_then(|(replica, hosted)| {
            let mut scan = Scan::new(core, query, &replica, &mut acquired.capacity);
            let result = hosted.with(|state| scan.run(&hosted, state));
            if scan.steps >= STEPS_MAX {
                interrupted.push(Rc::clone(&hosted));
            }
            acquired.is_loading |= scan.is_loading || scan.steps >= STEPS_MAX;
            if !hosted.park_if_drained(core, &replica, &query.watch) {
                visited.push(hosted);
            }
            scan.finish(result)
        });
        if !result.as_ref().is_ok_and(|it| it.ranges.is_empty()) {
            acquired.partitions.push((partition, result));
        }
    }
    acquired.is_watching =
        acquired.capacity.is_unused && acquired.partitions.is_empty() && !visited.is_empty();
    let with_more = if acquired.is_watching {
        let waiter = Waiter {
            watcher,
            min_bytes: query.terms.min_bytes,
            awaits_load: query.terms.awaits_load,
        };
        Shares::of(core).watch(waiter, visited);
        interrupted
    } else {
        visited
    };
    for hosted in with_more {
        hosted.wake_next(core);
    }
    acquired
}

fn find_or_load(
    core: &Rc<Core>,
    query: &AcquireQuery,
    partition: TopicIdPartition,
) -> Result<(Rc<Replica>, Rc<Hosted>), Failure> {
    let (replica, hosted) = registry::find(core, &query.group_id, partition)?;
    let leader_epoch = replica.leader().leader_epoch();
    let hosted = match hosted {
        Some(hosted) => hosted,
        None => registry::load(core, &query.group_id, partition, leader_epoch)?,
    };
    Ok((replica, hosted))
}

/// One fetch's pass over the available records of one partition.
struct Scan<'a> {
    core: &'a Rc<Core>,
    query: &'a AcquireQuery,
    replica: &'a Replica,
    capacity: &'a mut Capacity,
    acquisition: Acquisition,
    records: AcquiredRecords,
    /// All offsets below it have been visited.
    cursor: Offset,
    steps: usize,
    /// The next batch does not fit into the response.
    is_full: bool,
    is_loading: bool,
}

impl<'a> Scan<'a> {
    fn new(
        core: &'a Rc<Core>,
        query: &'a AcquireQuery,
        replica: &'a Replica,
        capacity: &'a mut Capacity,
    ) -> Scan<'a> {
        let lock = Lock {
            holder: query.holder,
            expires_at: core.reactor().now() + query.terms.settings.record_lock_duration,
        };
        let record_limit = query
            .terms
            .has_record_limit
            .then_some(capacity.record_count);
        Scan {
            core,
            query,
            replica,
            capacity,
            acquisition: Acquisition::new(lock, query.terms.batch_size, record_limit),
            records: AcquiredRecords::default(),
            cursor: 0,
            steps: 0,
            is_full: false,
            is_loading: false,
        }
    }

    fn run(&mut self, hosted: &Rc<Hosted>, state: &mut HostedState) -> Result<(), Failure> {
        let now = self.core.reactor().now();
        state.fetched_at = now;
        state.is_read_committed = self.query.terms.settings.is_read_committed;
        if let Some(failure) = &state.failure {
            return Err(failure.clone());
        }
        if let Some(error) = state.reader.error.take() {
            return Err(Failure::from(error));
        }
        let view = View {
            log: self.replica.log(),
            bound: state.read_bound(self.replica),
            is_read_committed: state.is_read_committed,
            now,
        };
        let (Some(machine), true) = (&mut state.machine, state.is_verified) else {
            self.is_loading = true;
            return Ok(());
        };
        machine.limits = limits_of(self.query.terms.settings);
        machine.advance_to(self.replica.known_start());
        let mut result = Ok(());
        while let Some(wanted) = self.next_wanted(machine, view) {
            self.steps += 1;
            let size_max = self.capacity.size.min(self.capacity.memory_size);
            match state.reader.find(view, &wanted, size_max) {
                Ok(Some(found)) if found.next_offset > wanted.start => {
                    self.take(machine, &found, wanted);
                    continue;
                }
                Ok(Some(_)) => {}
                Ok(None) => {
                    state.reader.load(self.core, hosted, view, wanted.start);
                    self.is_loading = true;
                }
                Err(error) => result = Err(Failure::from(error.kafka_code())),
            }
            break;
        }
        machine.settle();
        state.reader.drop_before(self.cursor);
        result
    }

    /// Returns the next offsets to read, or `None` if the pass is over.
    fn next_wanted(&mut self, machine: &SharePartition, view: View<'_>) -> Option<Range<Offset>> {
        if self.is_full || self.capacity.is_exhausted() || self.steps >= STEPS_MAX {
            return None;
        }
        let available = machine.next_available(self.cursor)?;
        machine.throttle(available.start, &mut self.acquisition);
        let bound = view.bound.min(self.acquisition.end_offset);
        let (start, end) = (available.start, available.end.min(bound));
        let min_bytes = self.query.terms.min_bytes;
        let is_wanted = start < end
            && (!self.capacity.is_unused || has_bytes(view.log, start..view.bound, min_bytes));
        is_wanted.then(|| start..end.min(start.saturating_add_unsigned(self.capacity.record_count)))
    }

    /// Acquires the batches that overlap `wanted`, and skips the offsets without records.
    fn take(&mut self, machine: &mut SharePartition, found: &Found, wanted: Range<Offset>) {
        let mut copy = Vec::new();
        self.cursor = wanted.start;
        for batch in found.batches() {
            let (first, end) = (batch.header.base_offset, batch.header.next_offset());
            if first > self.cursor {
                machine.skip(self.cursor..first);
                self.cursor = first;
            }
            if first >= wanted.end || self.steps >= STEPS_MAX {
                break;
            }
            self.steps += 1;
            if !found.is_deliverable(&batch.header) {
                machine.skip(first..end);
            } else if self.add(&batch, found, &mut copy) {
                let count = machine.acquire(first..end, &mut self.acquisition);
                self.capacity.record_count = self.capacity.record_count.saturating_sub(count);
            } else {
                self.is_full = true;
                break;
            }
            self.cursor = end.min(self.acquisition.end_offset);
            if self.cursor == self.acquisition.end_offset {
                break;
            }
        }
        if found.size() == 0 {
            machine.skip(self.cursor..found.next_offset);
            self.cursor = found.next_offset;
        }
        if !copy.is_empty() {
            copy.shrink_to_fit();
            let copy = Bytes::from(copy);
            count_bytes(self.core, found.source, std::slice::from_ref(&copy));
            self.records.batches.push(copy);
        }
    }

    /// Adds a batch to the response if it fits. Batches are copied, because a reference would keep
    /// a whole cache chunk or read-ahead buffer in memory for a client that does not read.
    fn add(&mut self, batch: &Batch<'_>, found: &Found, copy: &mut Vec<u8>) -> bool {
        let (size, capacity) = (batch.header.size_in_bytes(), &mut *self.capacity);
        let size_max = capacity.size.min(capacity.memory_size);
        if size > size_max && !capacity.is_unused {
            return false;
        }
        if size > capacity.memory_size {
            self.records.deferred = Some(DeferredRange {
                partition: self.replica.partition(),
                offset: batch.header.base_offset.max(self.cursor),
                skipped_size: 0,
                end_offset: batch.header.next_offset(),
                size,
                preferred_size: size,
                generation: Some(found.generation),
            });
            capacity.size = 0;
        } else {
            if copy.is_empty() {
                copy.reserve_exact(found.size().min(size_max).max(size));
            }
            copy.extend_from_slice(batch.parts[0]);
            copy.extend_from_slice(batch.parts[1]);
            capacity.size = capacity.size.saturating_sub(size);
            capacity.memory_size -= size;
        }
        capacity.is_unused = false;
        true
    }

    /// Returns the acquired records. A failure after the first of them waits for the next fetch.
    fn finish(mut self, result: Result<(), Failure>) -> Result<AcquiredRecords, Failure> {
        if self.acquisition.ranges.is_empty() {
            return result.map(|()| self.records);
        }
        let deferred_size = self.records.deferred.map_or(0, |it| it.size);
        let size: usize = self.records.batches.iter().map(Bytes::len).sum();
        self.replica.traffic.add_out(size + deferred_size);
        self.records.ranges = self.acquisition.ranges;
        Ok(self.records)
    }
}
