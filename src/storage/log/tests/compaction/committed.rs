//! Writing transactions, and reading them as a `read_committed` consumer does.

use std::collections::BTreeSet;

use ringlog_protocol::batch::{BatchIter, ControlRecord, CrcCheck, control_batch};
use ringlog_protocol::types::ProducerId;

use super::fixture::*;

fn of_producer(id: ProducerId, epoch: i16, base_sequence: i32) -> BatchOptions {
    BatchOptions {
        producer: Some(Producer {
            id,
            epoch,
            base_sequence,
        }),
        is_transactional: true,
        ..BatchOptions::default()
    }
}

/// Appends the producer's next transactional record.
pub(super) fn write(log: &Log, id: ProducerId, pair: Pair) {
    let known = log.state().producers.get(id).cloned();
    let (epoch, sequence) = known.map_or((0, 0), |it| (it.producer_epoch, it.last_sequence() + 1));
    let now = log.inner.reactor.wall_clock();
    put_at(log, of_producer(id, epoch, sequence), now, &[pair]);
}

/// Appends a marker. Producers with even IDs use transaction version 2, and so get a new epoch.
pub(super) fn end(log: &Log, id: ProducerId, is_commit: bool) {
    let epoch = log.state().producers.get(id).map(|it| it.producer_epoch);
    let epoch = epoch.unwrap_or(0) + i16::from(id % 2 == 0);
    let marker = ControlRecord::EndTransaction {
        is_commit,
        coordinator_epoch: 1,
    };
    let now = log.inner.reactor.wall_clock();
    put_bytes(
        log,
        &control_batch(&marker, now, of_producer(id, epoch, -1)),
    );
}

/// One Fetch response.
pub(super) struct Fetched {
    /// Each record, and whether the consumer passes it to its application.
    pub(super) records: Vec<(Stored, bool)>,
    pub(super) next_offset: Offset,
}

/// Returns `None` if the log has changed in a way that makes the consumer fetch again.
pub(super) async fn fetch(log: &Log, request: ReadRequest) -> Result<Option<Fetched>, LogError> {
    let generation = log.generation();
    let read = log.read_cold(request).await?;
    let offsets = request.offset..read.next_offset;
    let mut listed = log.aborts(&offsets).await?;
    if !log.has_same_batches(generation, &offsets) {
        return Ok(None);
    }
    listed.sort_by_key(|it| std::cmp::Reverse(it.first_offset));
    let (bytes, mut records, mut skipped) = (read.chunks.concat(), Vec::new(), BTreeSet::new());
    for batch in BatchIter::new(&bytes, CrcCheck::Verify) {
        while let Some(begun) = listed.pop_if(|it| it.first_offset <= batch.last_offset()) {
            skipped.insert(begun.producer_id);
        }
        if batch.is_control() && is_abort(&batch) {
            skipped.remove(&batch.producer_id);
        }
        let is_shown = !batch.is_transactional() || !skipped.contains(&batch.producer_id);
        records.extend(decode(batch.bytes()).into_iter().map(|it| (it, is_shown)));
    }
    Ok(Some(Fetched {
        records,
        next_offset: read.next_offset,
    }))
}

fn is_abort(batch: &ringlog_protocol::batch::BatchView<'_>) -> bool {
    let record = ringlog_protocol::batch::RecordIter::new(batch, batch.payload()).next();
    let marker = ControlRecord::parse(&record.unwrap().unwrap()).unwrap();
    matches!(marker, ControlRecord::EndTransaction { is_commit, .. } if !is_commit)
}

/// Returns what a consumer sees of a log that nothing else changes.
pub(super) async fn consume(log: &Log, high_watermark: Offset, size_max: usize) -> Vec<Stored> {
    let end_bound = log.state().last_stable_offset(high_watermark);
    let (mut offset, mut shown) = (log.state().log_start_offset, Vec::new());
    while offset < end_bound {
        let request = ReadRequest {
            offset,
            size_max,
            end_bound,
        };
        let fetched = fetch(log, request).await.unwrap().unwrap();
        assert!(fetched.next_offset > offset, "no progress at {offset}");
        offset = fetched.next_offset;
        let records = fetched.records.into_iter();
        shown.extend(records.filter_map(|(record, is_shown)| is_shown.then_some(record)));
    }
    shown
}

pub(super) async fn committed_pairs(log: &Log) -> Vec<Pair> {
    log.flush_all().await.unwrap();
    let shown = consume(log, log.durable_end(), 1).await;
    shown.iter().map(|record| record.pair).collect()
}
