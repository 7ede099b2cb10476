//! Checks a log's stored producer state and leader epochs against its batches.

use std::path::Path;

use ringlog_log_state::{LeaderEpochCache, ProducerState};
use ringlog_protocol::batch::BatchHeader;
use ringlog_protocol::types::Offset;

use super::report::Report;

/// Wrong producers that are reported per snapshot. Further ones are only counted.
const FINDINGS_MAX: usize = 10;

/// Compares a producer snapshot with the state replayed from `scanned_from` to the snapshot's
/// offset. A producer whose last batch is below `scanned_from` cannot be checked, and one that the
/// snapshot lacks may have expired.
pub(super) fn check_producers(
    path: &Path,
    stored: &ProducerState,
    replayed: &ProducerState,
    scanned_from: Offset,
    report: &mut Report<'_>,
) {
    let mut faults = Vec::new();
    for entry in stored.iter() {
        let Some(last) = entry.batches().last() else {
            continue;
        };
        if last.base_offset() < scanned_from {
            continue;
        }
        let id = entry.producer_id;
        let Some(found) = replayed.get(id) else {
            faults.push(format!("producer {id} has no batch in the log"));
            continue;
        };
        let place = found.batches().last();
        if found.producer_epoch != entry.producer_epoch
            || place.map(|b| (b.last_sequence, b.last_offset))
                != Some((last.last_sequence, last.last_offset))
        {
            let place = place.map_or("none".to_owned(), |place| {
                format!(
                    "sequence {} at offset {}",
                    place.last_sequence, place.last_offset
                )
            });
            faults.push(format!(
                "producer {id}: the saved state has epoch {} sequence {} at offset {}, but the log \
                 has epoch {} {place}",
                entry.producer_epoch, last.last_sequence, last.last_offset, found.producer_epoch
            ));
        } else if found.current_txn_first_offset != entry.current_txn_first_offset
            && entry
                .current_txn_first_offset
                .is_none_or(|first| first >= scanned_from)
        {
            faults.push(format!(
                "producer {id}: the open transaction starts at {:?} in the saved state, but at \
                 {:?} in the log",
                entry.current_txn_first_offset, found.current_txn_first_offset
            ));
        }
    }
    let unsaid = faults.len().saturating_sub(FINDINGS_MAX);
    for fault in faults.into_iter().take(FINDINGS_MAX) {
        report.problem(path, fault);
    }
    if unsaid > 0 {
        report.problem(
            path,
            format!("{unsaid} more producers do not match the log"),
        );
    }
}

/// Returns a message if a batch's leader epoch differs from the one in `epochs`. Unless the file
/// `is_current`, it may still lack epochs after its last one.
pub(super) fn wrong_epoch(
    epochs: &LeaderEpochCache,
    batch: &BatchHeader,
    is_current: bool,
) -> Option<String> {
    let (offset, epoch) = (batch.base_offset, batch.partition_leader_epoch);
    let said = epochs.epoch_for_offset(offset)?;
    let is_newer = !is_current && epochs.latest_epoch() == Some(said) && epoch > said;
    (epoch >= 0 && epoch != said && !is_newer).then(|| {
        format!(
            "offset {offset} is listed under leader epoch {said}, but its batch has epoch {epoch}"
        )
    })
}
