//! ListOffsets and DeleteRecords on the leader of a tiered partition. Both may have to wait for the
//! store, within a limit and not during a shutdown.

use std::cmp::Reverse;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future;
use ringlog_protocol::batch::{
    BatchError, BatchIter, CrcCheck, DECOMPRESSED_SIZE_MAX, Decompressor, NO_LEADER_EPOCH,
};
use ringlog_protocol::types::{KafkaErrorCode, Offset, Timestamp};
use ringlog_storage::log::{TimestampOffset, first_of_batch, latest_of_batch};
use ringlog_storage::remote::{Manifest, RemoteError, RemoteSegment, SegmentIndex};

use super::download::Extent;
use super::session::{Failure, Leadership};
use super::state::Tiering;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::history::HistoryOffset;
use crate::shard::kernel::items::ListedOffset;
use crate::shard::kernel::replicas::replica::Replica;

/// Lookups wait for the manifest only this early in a session, because later responses on their
/// connections wait too.
const MANIFEST_WAIT_MAX: Duration = Duration::from_secs(2);

/// How often a waiting request checks for a shutdown or the end of the leadership.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The record that a search looks for.
#[derive(Clone, Copy)]
enum Wanted {
    FirstFrom(Timestamp),
    Latest,
}

/// Looks up an offset, as Kafka's `UnifiedLog.fetchOffsetByTimestamp` does.
pub(in crate::shard) async fn offset(
    core: &Rc<Core>,
    replica: &Rc<Replica>,
    wanted: HistoryOffset,
) -> Result<ListedOffset, KafkaErrorCode> {
    let manifest = match wanted {
        HistoryOffset::Earliest if replica.local_start() == 0 => Arc::default(),
        _ => opened(core, replica).await?.1,
    };
    let state = replica.log().state();
    let start = manifest.readable_start(state.log_start_offset);
    let tiered_end = manifest.segments().last().map(|it| it.end_offset);
    let offset = match (wanted, tiered_end) {
        (HistoryOffset::LatestTiered, None) => return Ok(ListedOffset::NONE),
        (HistoryOffset::LatestTiered, Some(end)) => end - 1,
        (HistoryOffset::EarliestPendingUpload, Some(end)) => end.max(state.log_start_offset),
        _ => start,
    };
    let epochs = if offset < state.log_start_offset {
        &manifest.epochs
    } else {
        &state.epochs
    };
    Ok(ListedOffset {
        offset,
        leader_epoch: epochs.epoch_for_offset(offset).unwrap_or(NO_LEADER_EPOCH),
        ..ListedOffset::NONE
    })
}

/// Returns the first record at or after `timestamp`, or without one the first record with the
/// largest timestamp. `known` is the result in the local log. That is searched first, so that no
/// record is missed by leaving the disk between the two searches.
pub(in crate::shard) async fn search(
    core: &Rc<Core>,
    replica: &Rc<Replica>,
    timestamp: Option<Timestamp>,
    known: Option<TimestampOffset>,
    timeout: Option<Duration>,
) -> Result<Option<TimestampOffset>, KafkaErrorCode> {
    if replica.local_start() == 0 {
        return Ok(known);
    }
    let (leadership, manifest) = opened(core, replica).await?;
    let offsets = manifest.readable_start(replica.local_start())..replica.local_start();
    let mut search = Search {
        wanted: timestamp.map_or(Wanted::Latest, Wanted::FirstFrom),
        offsets,
        best: known,
    };
    let timeout = timeout.unwrap_or(Tiering::of(core).settings.get().lookup_timeout);
    let searched = leadership.within(timeout, search.run(&leadership, &manifest));
    searched.await??;
    Ok(search.best)
}

/// Waits briefly for the manifest.
async fn opened(
    core: &Rc<Core>,
    replica: &Rc<Replica>,
) -> Result<(Leadership, Arc<Manifest>), KafkaErrorCode> {
    let leadership = Leadership::of(core, replica).ok_or(KafkaErrorCode::OFFSET_NOT_AVAILABLE)?;
    let session = Rc::clone(&leadership.session);
    let read = async {
        while session.manifest().is_none() && !session.is_failing() {
            session.changed.notified().await;
        }
    };
    let left = MANIFEST_WAIT_MAX.saturating_sub(core.reactor().now().since(session.began_at));
    let _ = leadership.within(left, read).await;
    let manifest = session
        .manifest()
        .ok_or(KafkaErrorCode::OFFSET_NOT_AVAILABLE)?;
    Ok((leadership, manifest))
}

/// Moves the partition's start to `offset` in the store. The caller then moves the local start.
pub(in crate::shard) async fn delete_records(
    core: &Rc<Core>,
    replica: &Rc<Replica>,
    offset: Offset,
    timeout: Duration,
) -> Result<(), KafkaErrorCode> {
    let leadership = Leadership::of(core, replica).ok_or(KafkaErrorCode::KAFKA_STORAGE_ERROR)?;
    let session = &leadership.session;
    let raise = async {
        while session.claim().is_none() {
            session.changed.notified().await;
        }
        if session
            .confirmed()
            .is_some_and(|it| it.start_offset() >= offset)
        {
            return Ok(());
        }
        // In a task, because a commit must not be dropped.
        let raising = leadership.clone();
        (core
            .reactor()
            .spawn(async move { raising.raise_start(offset).await }))
        .await
    };
    match leadership.within(timeout, raise).await? {
        // A replica that no longer leads must not move its local start.
        Ok(()) => {
            (leadership.policy().map(drop)).map_err(|_| KafkaErrorCode::NOT_LEADER_OR_FOLLOWER)
        }
        Err(Failure::Remote(RemoteError::Store(error))) => {
            logging::warn!(partition = %replica.log().partition(), %error,
                "failed to delete records");
            Err(KafkaErrorCode::REQUEST_TIMED_OUT)
        }
        Err(error @ Failure::Held(_)) => {
            logging::warn!(partition = %replica.log().partition(), %error,
                "rejected DeleteRecords");
            Err(KafkaErrorCode::POLICY_VIOLATION)
        }
        Err(_) => Err(KafkaErrorCode::NOT_LEADER_OR_FOLLOWER),
    }
}

impl Leadership {
    /// Gives `work` at most `timeout`, and less if the leadership ends or the broker stops.
    async fn within<T>(
        &self,
        timeout: Duration,
        work: impl Future<Output = T>,
    ) -> Result<T, KafkaErrorCode> {
        let (reactor, began) = (self.core.reactor(), self.core.reactor().now());
        let ended = async {
            loop {
                let left = timeout.saturating_sub(reactor.now().since(began));
                if self.policy().is_err() || Tiering::of(&self.core).is_draining.get() {
                    return Err(KafkaErrorCode::NOT_LEADER_OR_FOLLOWER);
                } else if left.is_zero() {
                    return Err(KafkaErrorCode::REQUEST_TIMED_OUT);
                }
                reactor.sleep(left.min(POLL_INTERVAL)).await;
            }
        };
        future::or(async { Ok(work.await) }, ended).await
    }
}

/// A search of the remote records in `offsets`. It downloads only the indexes and chunks whose
/// largest timestamp can improve on `best`.
struct Search {
    wanted: Wanted,
    offsets: Range<Offset>,
    best: Option<TimestampOffset>,
}

impl Search {
    /// Orders records, and the best that a segment or a chunk can hold: the lowest rank wins.
    fn rank(&self, timestamp: Timestamp, offset: Offset) -> Option<(Reverse<Timestamp>, Offset)> {
        match self.wanted {
            Wanted::FirstFrom(wanted) => (timestamp >= wanted).then_some((Reverse(0), offset)),
            Wanted::Latest => (timestamp >= 0).then_some((Reverse(timestamp), offset)),
        }
    }

    fn improves(&self, timestamp: Timestamp, offsets: Range<Offset>) -> bool {
        let best = self.best.and_then(|it| self.rank(it.timestamp, it.offset));
        let rank = self.rank(timestamp, offsets.start);
        offsets.start < self.offsets.end
            && offsets.end > self.offsets.start
            && rank.is_some_and(|rank| best.is_none_or(|best| rank < best))
    }

    async fn run(
        &mut self,
        leadership: &Leadership,
        manifest: &Manifest,
    ) -> Result<(), KafkaErrorCode> {
        let mut searched = None;
        loop {
            let rank = |it: &RemoteSegment| self.rank(it.max_timestamp, it.id.base_offset);
            let candidates = manifest.segments().iter().filter(|it| {
                rank(it) > searched
                    && !it.is_placeholder()
                    && self.improves(it.max_timestamp, it.id.base_offset..it.end_offset)
            });
            let Some(segment) = candidates.min_by_key(|it| rank(it)) else {
                return Ok(());
            };
            searched = rank(segment);
            if let Err(error) = self.run_in(leadership, segment).await {
                let error = leadership.read_failed(segment, error).await;
                return Err(error.unwrap_or(KafkaErrorCode::REQUEST_TIMED_OUT));
            }
        }
    }

    async fn run_in(
        &mut self,
        leadership: &Leadership,
        segment: &RemoteSegment,
    ) -> Result<(), RemoteError> {
        let index: Rc<SegmentIndex> = leadership.index(segment).await?;
        let offsets = |slot: usize| index.offsets(segment.id.base_offset, &(slot..slot + 1));
        let mut slots: Vec<usize> = (0..index.chunks.len()).collect();
        slots.sort_by_key(|&it| self.rank(index.chunks[it].max_timestamp, offsets(it).start));
        for slot in slots {
            if !self.improves(index.chunks[slot].max_timestamp, offsets(slot)) {
                continue;
            }
            let extent = Extent {
                segment: *segment,
                index: Rc::clone(&index),
                slots: slot..slot + 1,
            };
            let memory = leadership.memory_for(&extent).await;
            let block = leadership.download(&extent, memory).await?;
            let (bytes, wanted, start) = (block.bytes.clone(), self.wanted, self.offsets.start);
            let found = (leadership.core.reactor()).beside(move || find(&bytes, wanted, start));
            let key = || (leadership.session.keys).part(segment.id, index.chunks[slot].part);
            let found = found
                .await
                .map_err(|it| leadership.store.corrupt(&key(), it))?;
            let is_better =
                |it: &TimestampOffset| self.improves(it.timestamp, it.offset..it.offset + 1);
            self.best = found.filter(is_better).or(self.best);
        }
        Ok(())
    }
}

/// Searches the records of `batches` from offset `start` on.
fn find(
    batches: &[u8],
    wanted: Wanted,
    start: Offset,
) -> Result<Option<TimestampOffset>, BatchError> {
    let (mut decompressor, mut best) = (Decompressor::new(), None::<TimestampOffset>);
    for batch in BatchIter::new(batches, CrcCheck::Skip) {
        let lowest = match wanted {
            Wanted::FirstFrom(timestamp) => timestamp,
            Wanted::Latest => best.map_or(0, |it| it.timestamp.saturating_add(1)),
        };
        if batch.last_offset() < start || batch.max_timestamp < lowest {
            continue;
        }
        let records = decompressor.records(&batch, DECOMPRESSED_SIZE_MAX)?;
        let found = match wanted {
            Wanted::FirstFrom(_) => first_of_batch(&batch, &records, start, |it| it >= lowest)?,
            Wanted::Latest => latest_of_batch(&batch, &records, start)?,
        };
        best = found.filter(|it| it.timestamp >= lowest).or(best);
        if best.is_some() && matches!(wanted, Wanted::FirstFrom(_)) {
            break;
        }
    }
    Ok(best)
}
