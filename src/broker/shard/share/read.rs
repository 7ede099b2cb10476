//! Finds the record batches of a share partition without waiting: in the tail cache, or in a buffer
//! that one disk read fills for many fetches.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ringlog_io::Permit;
use ringlog_log_state::AbortedTransaction;
use ringlog_protocol::batch::{BatchHeader, HEADER_SIZE};
use ringlog_protocol::types::{KafkaErrorCode, Monotonic, Offset, TopicIdPartition};
use ringlog_storage::log::{
    COLD_READ_SIZE, COLD_READ_SIZE_MIN, Log, LogError, ReadOutcome, ReadRequest, ReadSource,
};

use super::registry::{Hosted, Shares};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::fetch::ranges::copied;
use crate::shard::kernel::hanging_disk::{HANGS_AFTER, unless_it_hangs};

/// Bytes of a shard's read-ahead buffers for one log directory. Further share partitions wait.
pub(super) const READ_AHEAD_MEMORY_SIZE: usize = 32 << 20;

/// A buffer that no fetch has used for this long is freed.
const UNUSED_TIME_MAX: Duration = Duration::from_secs(2);

/// The same for a buffer before its first use, unless another load needs the memory. The fetch that
/// started the load may have returned other records, and its member processes those first.
const FIRST_USE_TIME_MAX: Duration = Duration::from_secs(300);

/// The part of the log that a group may read.
#[derive(Clone, Copy)]
pub(super) struct View<'a> {
    pub(super) log: &'a Log,
    pub(super) bound: Offset,
    pub(super) is_read_committed: bool,
    pub(super) now: Monotonic,
}

/// Whole batches. There are no others between the requested offset and `next_offset`.
#[derive(Clone)]
pub(super) struct Found {
    pub(super) chunks: Vec<Bytes>,
    pub(super) next_offset: Offset,
    /// Present for `read_committed`.
    aborted: Option<Rc<[AbortedTransaction]>>,
    pub(super) generation: u64,
    pub(super) source: ReadSource,
}

pub(super) struct Batch<'a> {
    pub(super) header: BatchHeader,
    pub(super) parts: [&'a [u8]; 2],
}

/// The result of one disk read.
struct ReadAhead {
    first_offset: Offset,
    /// It has exactly one buffer.
    all: Found,
    /// For each batch, the offset and the byte position that follow it.
    ends: Vec<(Offset, usize)>,
    used_at: Monotonic,
    is_used: bool,
    _memory: Permit,
}

#[derive(Default)]
pub(super) struct Reader {
    ahead: Option<ReadAhead>,
    pub(super) is_loading: bool,
    /// Why the latest load failed. The next fetch takes it.
    pub(super) error: Option<KafkaErrorCode>,
}

impl Found {
    pub(super) fn size(&self) -> usize {
        self.chunks.iter().map(Bytes::len).sum()
    }

    pub(super) fn batches(&self) -> impl Iterator<Item = Batch<'_>> {
        let mut chunks = self.chunks.iter();
        let mut rest: &[u8] = &[];
        std::iter::from_fn(move || {
            if rest.is_empty() {
                rest = &chunks.next()?[..];
            }
            if rest.len() >= HEADER_SIZE {
                let header = BatchHeader::parse(rest).ok()?;
                let (whole, after) = rest.split_at_checked(header.size_in_bytes())?;
                rest = after;
                let parts = [whole, &[]];
                return Some(Batch { header, parts });
            }
            // The tail cache holds the first bytes of a large batch apart from its body.
            let (head, body) = (std::mem::take(&mut rest), &chunks.next()?[..]);
            let mut bytes = [0; HEADER_SIZE];
            bytes[..head.len()].copy_from_slice(head);
            bytes[head.len()..].copy_from_slice(body.get(..HEADER_SIZE - head.len())?);
            let header = BatchHeader::parse(&bytes).ok()?;
            let parts = [head, body];
            Some(Batch { header, parts })
        })
    }

    /// Returns whether a batch has records for the group.
    pub(super) fn is_deliverable(&self, header: &BatchHeader) -> bool {
        let mut aborted = self.aborted.as_deref().unwrap_or_default().iter();
        let is_aborted = header.is_transactional()
            && aborted.any(|it| {
                it.producer_id == header.producer_id
                    && (it.first_offset..=it.last_offset).contains(&header.base_offset)
            });
        !is_aborted && !header.is_control() && header.record_count > 0
    }
}

impl Reader {
    /// Returns batches from the start of `wanted` on, or `None` if they must be loaded.
    pub(super) fn find(
        &mut self,
        view: View<'_>,
        wanted: &Range<Offset>,
        size_max: usize,
    ) -> Result<Option<Found>, LogError> {
        if let Some(ahead) = &mut self.ahead
            && (ahead.first_offset..ahead.all.next_offset).contains(&wanted.start)
            && ahead.all.aborted.is_some() == view.is_read_committed
        {
            ahead.used_at = view.now;
            ahead.is_used = true;
            return Ok(Some(ahead.slice(wanted)));
        }
        // The object store has them, or else the share partition would have advanced.
        if wanted.start < view.log.state().log_start_offset {
            return Ok(None);
        }
        let request = ReadRequest {
            offset: wanted.start,
            size_max,
            end_bound: wanted.end,
        };
        let mut read = view.log.read(request)?;
        // The first batch may end after the wanted offsets.
        if matches!(&read, ReadOutcome::Batches(batches) if batches.size == 0) {
            read = view.log.read(ReadRequest {
                size_max: 0,
                end_bound: view.bound,
                ..request
            })?;
        }
        let ReadOutcome::Batches(batches) = read else {
            return Ok(None);
        };
        let mut aborted = None;
        if view.is_read_committed {
            aborted = view.log.loaded_aborts(&(wanted.start..batches.next_offset));
            if aborted.is_none() {
                return Ok(None);
            }
        }
        Ok(Some(Found {
            chunks: batches.chunks,
            next_offset: batches.next_offset,
            aborted: aborted.map(Rc::from),
            generation: view.log.generation(),
            source: batches.source,
        }))
    }

    /// Frees the buffer if a fetch has passed its last batch.
    pub(super) fn drop_before(&mut self, offset: Offset) {
        self.ahead.take_if(|ahead| ahead.all.next_offset <= offset);
    }

    pub(super) fn drop_unused(&mut self, now: Monotonic, is_memory_wanted: bool) {
        self.ahead.take_if(|ahead| {
            let time_max = if ahead.is_used || is_memory_wanted {
                UNUSED_TIME_MAX
            } else {
                FIRST_USE_TIME_MAX
            };
            now.since(ahead.used_at) > time_max
        });
    }

    /// Starts to load the batches from `offset` on, unless a load is running or the disk hangs.
    pub(super) fn load(
        &mut self,
        core: &Rc<Core>,
        hosted: &Rc<Hosted>,
        view: View<'_>,
        offset: Offset,
    ) {
        if self.is_loading || !view.log.may_read_cold(HANGS_AFTER) {
            return;
        }
        self.is_loading = true;
        self.ahead = None;
        let request = ReadRequest {
            offset,
            size_max: COLD_READ_SIZE,
            end_bound: view.bound,
        };
        let (log, hosted) = (view.log.clone(), Rc::clone(hosted));
        let load = load(
            Rc::clone(core),
            hosted,
            log,
            request,
            view.is_read_committed,
        );
        core.reactor().spawn(load).detach();
    }
}

impl ReadAhead {
    /// Returns the batches that overlap `wanted`, or the first one after it.
    fn slice(&self, wanted: &Range<Offset>) -> Found {
        let first = self.ends.partition_point(|it| it.0 <= wanted.start);
        let last = self.ends.partition_point(|it| it.0 < wanted.end);
        let data = &self.all.chunks[0];
        let start = first.checked_sub(1).map_or(0, |before| self.ends[before].1);
        let all = (self.all.next_offset, data.len());
        let (next_offset, end) = self.ends.get(last).copied().unwrap_or(all);
        Found {
            chunks: vec![data.slice(start..end)],
            next_offset,
            aborted: self.all.aborted.clone(),
            ..self.all
        }
    }
}

async fn load(
    core: Rc<Core>,
    hosted: Rc<Hosted>,
    log: Log,
    request: ReadRequest,
    is_read_committed: bool,
) {
    let read = |request| {
        read(
            &core,
            hosted.key.partition,
            &log,
            request,
            is_read_committed,
        )
    };
    let mut has_arrived = true;
    if request.offset < log.state().log_start_offset {
        // A store that hangs must not hold the memory that local reads wait for.
        let first_batch = read(ReadRequest {
            size_max: 0,
            ..request
        });
        has_arrived = !matches!(first_batch.await, Ok(None));
    }
    let mut memory = Shares::of(&core)
        .read_ahead_memory
        .of(&log)
        .acquire(COLD_READ_SIZE)
        .await;
    let found = if has_arrived {
        read(request).await
    } else {
        Ok(None)
    };
    let (mut ahead, mut error) = (None, None);
    match found {
        Ok(Some(all)) if all.next_offset > request.offset => {
            memory.shrink_to(all.size().clamp(COLD_READ_SIZE_MIN, COLD_READ_SIZE));
            let ends = all.batches().scan(0, |position, batch| {
                *position += batch.header.size_in_bytes();
                Some((batch.header.next_offset(), *position))
            });
            ahead = Some(ReadAhead {
                first_offset: request.offset,
                ends: ends.collect(),
                all,
                used_at: core.reactor().now(),
                is_used: false,
                _memory: memory,
            });
        }
        // The timer wakes a fetch, which tries again.
        Ok(_) => {}
        Err(failure) => error = Some(failure),
    }
    let has_result = ahead.is_some() || error.is_some();
    hosted.with(|state| {
        state.reader = Reader {
            ahead: ahead.filter(|_| !state.is_unloaded),
            is_loading: false,
            error,
        };
    });
    if has_result {
        hosted.wake_each(&core, |waiter| waiter.awaits_load);
        hosted.wake_next(&core);
    }
}

/// Reads from the disk or the object store. Returns the batches in one buffer, or `None` if the
/// read takes too long or the log has changed meanwhile.
pub(super) async fn read(
    core: &Rc<Core>,
    partition: TopicIdPartition,
    log: &Log,
    request: ReadRequest,
    is_read_committed: bool,
) -> Result<Option<Found>, KafkaErrorCode> {
    if let Some(replica) = (core.replica(&partition)).filter(|it| it.is_remote(request.offset)) {
        let batches = replica.history().read(core, &replica, request).await?;
        return Ok(batches.map(|batches| {
            Found {
                // A slice would keep its whole block alive.
                chunks: vec![Bytes::copy_from_slice(&batches.records)],
                next_offset: batches.next_offset,
                aborted: is_read_committed.then(|| batches.aborted.into()),
                generation: log.generation(),
                source: ReadSource::Remote,
            }
        }));
    }
    let task = (core.reactor()).spawn(read_local(log.clone(), request, is_read_committed));
    match unless_it_hangs(core.reactor(), log, (core.reactor().now(), task)).await {
        None | Some(Err(LogError::OffsetOutOfRange { .. })) => Ok(None),
        Some(read) => read.map_err(|error| {
            core.report_unreadable(&error);
            error.kafka_code()
        }),
    }
}

async fn read_local(
    log: Log,
    request: ReadRequest,
    is_read_committed: bool,
) -> Result<Option<Found>, LogError> {
    let generation = log.generation();
    let permit = log.cold_permit(&request).await;
    let (batches, _) = log.read_cold_with_permit(request, permit).await?;
    let offsets = request.offset..batches.next_offset;
    let aborted = if is_read_committed {
        Some(log.aborts(&offsets).await?.into())
    } else {
        None
    };
    let data = match &batches.chunks[..] {
        [whole] => whole.clone(),
        chunks => copied(chunks, 0, batches.size),
    };
    let found = Found {
        chunks: vec![data],
        next_offset: batches.next_offset,
        aborted,
        generation,
        source: batches.source,
    };
    Ok(log.has_same_batches(generation, &offsets).then_some(found))
}

/// Returns whether `offsets` hold at least `size` bytes. Records on disk always count as enough.
pub(super) fn has_bytes(log: &Log, offsets: Range<Offset>, size: usize) -> bool {
    if size <= 1 {
        return true;
    }
    let request = ReadRequest {
        offset: offsets.start,
        size_max: size,
        end_bound: offsets.end,
    };
    match log.read_taking(request, 0) {
        Ok(ReadOutcome::Batches(it)) => it.size >= size || it.next_offset < offsets.end,
        Ok(ReadOutcome::Cold) | Err(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use ringlog_io::Semaphore;

    use super::*;

    /// Returns whether a buffer that has been idle for `seconds` is kept.
    fn is_kept(seconds: u64, is_used: bool, is_memory_wanted: bool) -> bool {
        let ahead = ReadAhead {
            first_offset: 0,
            all: Found {
                chunks: vec![Bytes::new()],
                next_offset: 1,
                aborted: None,
                generation: 0,
                source: ReadSource::Disk,
            },
            ends: Vec::new(),
            used_at: Monotonic(0),
            is_used,
            _memory: Semaphore::new(1).try_acquire(1).unwrap(),
        };
        let mut reader = Reader {
            ahead: Some(ahead),
            ..Reader::default()
        };
        let now = Monotonic(0) + Duration::from_secs(seconds);
        reader.drop_unused(now, is_memory_wanted);
        reader.ahead.is_some()
    }

    #[test]
    fn a_new_buffer_is_kept_for_a_slow_member_unless_its_memory_is_wanted() {
        assert!(is_kept(3, false, false));
        assert!(!is_kept(3, false, true));
        assert!(!is_kept(3, true, false));
        assert!(!is_kept(301, false, false));
    }
}
