//! When a copy deletes or skips records, and when it may be promoted. These functions have no I/O
//! and no clock. [`MirrorCursor`](ringlog_state::partition::MirrorCursor) decides on each fetch.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringlog_log_state::LogState;
use ringlog_protocol::batch::{
    BatchHeader, BatchView, HEAD_SIZE, NO_LEADER_EPOCH, NO_TIMESTAMP, TransactionMarker,
    empty_batch, producer_reset_batch,
};
use ringlog_protocol::types::{CopyStatus, Offset, Timestamp, TopicIdPartition, TopicPartition};

pub(super) type Statuses = BTreeMap<TopicPartition, (TopicIdPartition, CopyStatus)>;
pub(super) type Ends = BTreeMap<TopicPartition, Offset>;

/// Returns the copy's next log start offset, if the source's raises it.
pub(super) fn next_start(
    source_start: Offset,
    start: Offset,
    high_watermark: Offset,
) -> Option<Offset> {
    Some(source_start.min(high_watermark)).filter(|&it| it > start)
}

/// Fails with the reason unless a promotion may begin: each copy ends where its source does.
pub(super) fn check_complete(source: &Ends, copies: &Statuses) -> Result<(), String> {
    if !source.keys().eq(copies.keys()) {
        return Err("the source's partitions differ from those that are mirrored".to_owned());
    }
    let Some((key, (_, copy))) = copies.iter().find(|(key, it)| it.1.end != source[*key]) else {
        return Ok(());
    };
    let hint = if copy.source_end == Some(copy.end) {
        "; if that lasts, check the source's in-sync replicas"
    } else {
        ""
    };
    Err(format!(
        "{key} ends at offset {} here and at {} at the source{hint}",
        copy.end, source[key]
    ))
}

/// Returns whether sealed copies, which have markers of their own, reach the source's ends.
pub(super) fn covers(source: &Ends, sealed: &Statuses) -> bool {
    source.keys().eq(sealed.keys()) && sealed.iter().all(|(key, it)| it.1.end >= source[key])
}

/// Returns the batches that end all transactions and take a log from `end` to `next`, and the last
/// header. If there are too few offsets for the markers, it fails with the least `next` that has
/// enough.
pub(super) fn skip(
    log: &LogState,
    end: Offset,
    next: Offset,
    now: Timestamp,
) -> Result<(Bytes, BatchHeader), Offset> {
    let mut batches = Vec::from_iter(abort_markers(log, now).zip(end..));
    let markers_end = end + batches.len() as Offset;
    if markers_end > next {
        return Err(markers_end);
    }
    if markers_end < next {
        let filler = empty_batch(next - 1, NO_LEADER_EPOCH, NO_TIMESTAMP);
        batches.push((Bytes::copy_from_slice(&filler), next - 1));
    }
    let (records, last) = place(batches.into_iter());
    assert_eq!(last.next_offset(), next, "offsets stay those of the source");
    Ok((records, last))
}

/// Returns an abort marker for each open transaction, then any reset record, and the last header.
pub(super) fn seal(log: &LogState, has_reset: bool, now: Timestamp) -> (Bytes, BatchHeader) {
    let reset = has_reset.then(|| producer_reset_batch(now));
    place(
        abort_markers(log, now)
            .chain(reset)
            .zip(log.log_end_offset..),
    )
}

fn abort_markers(log: &LogState, now: Timestamp) -> impl Iterator<Item = Bytes> {
    let open = log
        .producers
        .iter()
        .filter(|it| it.current_txn_first_offset.is_some());
    open.map(move |it| {
        let marker = TransactionMarker {
            producer_id: it.producer_id,
            producer_epoch: it.producer_epoch,
            coordinator_epoch: it.coordinator_epoch.max(0),
            is_commit: false,
            is_epoch_bumped: false,
        };
        marker.bytes(now)
    })
}

/// Gives at least one batch its offset. Returns them all, and the last one's header.
fn place(batches: impl Iterator<Item = (Bytes, Offset)>) -> (Bytes, BatchHeader) {
    let (mut records, mut last_at) = (Vec::new(), 0);
    for (bytes, offset) in batches {
        let batch = BatchView::parse(&bytes).expect("it was just built");
        last_at = records.len();
        records.extend_from_slice(&batch.head(offset, batch.partition_leader_epoch));
        records.extend_from_slice(&bytes[HEAD_SIZE..]);
    }
    let last = BatchHeader::parse(&records[last_at..]).expect("it was just built");
    (records.into(), last)
}

#[cfg(test)]
mod tests;
