//! Decides which records stay. It does no I/O, so it can run on the shard or on a worker thread.

use std::collections::BTreeSet;

use ringlog_protocol::batch::{
    BatchError, BatchHeader, BatchView, DECOMPRESSED_SIZE_MAX, Decompressor, Record, RecordIter,
    write_placeholder, write_retained,
};
use ringlog_protocol::types::{Offset, Timestamp};

use super::key_map::KeyMap;
use super::markers::Markers;
use super::transactions::Transactions;

/// The position of a corrupt batch within its slice, and its error.
pub(super) type Fault = (usize, BatchError);

/// A pass's information about its log.
pub(super) struct Filter {
    pub(super) map: KeyMap,
    /// Present once the dirty range is known to contain transactional batches.
    pub(super) transactions: Option<Transactions>,
    pub(super) markers: Markers,
    pub(super) decompressor: Decompressor,
    pub(super) first_dirty: Offset,
    /// The map covers the offsets from `first_dirty` to here. It drops when the map fills up.
    pub(super) map_end: Offset,
    pub(super) log_start_offset: Offset,
    /// The last offset of each active producer. Its batch stays, if necessary without records.
    pub(super) producer_ends: BTreeSet<Offset>,
    /// The first offset of each leader epoch above the log start. A batch stays there too, because
    /// a new replica learns the epochs from the batches, and as a leader tells followers where to
    /// truncate.
    pub(super) epoch_starts: BTreeSet<Offset>,
    /// See [`CleanRequest::expiry_time`](super::CleanRequest::expiry_time).
    pub(super) now: Option<Timestamp>,
    /// The delete horizon for tombstones that have none yet.
    pub(super) new_horizon: Option<Timestamp>,
    /// [`BrokenCleaning::KeepsFirstValues`](super::BrokenCleaning::KeepsFirstValues)
    pub(super) keeps_first_values: bool,
}

/// The retained part of a slice.
#[derive(Default)]
pub(super) struct Retained {
    pub(super) bytes: Vec<u8>,
    /// The earliest delete horizon of the remaining tombstones below the map's end.
    pub(super) delete_horizon: Option<Timestamp>,
    pub(super) removed_count: u64,
}

/// Returns the earlier of two optional times.
pub(super) fn earliest(one: Option<Timestamp>, other: Option<Timestamp>) -> Option<Timestamp> {
    one.into_iter().chain(other).min()
}

/// Returns whether a delete horizon is known to have passed.
pub(super) fn has_passed(horizon: Option<Timestamp>, now: Option<Timestamp>) -> bool {
    horizon
        .zip(now)
        .is_some_and(|(horizon, now)| horizon <= now)
}

/// Verifies each batch of a slice and passes it to `visit`.
fn for_each_batch(
    slice: &[u8],
    mut visit: impl FnMut(&BatchView<'_>) -> Result<(), BatchError>,
) -> Result<(), Fault> {
    let mut position = 0;
    while position < slice.len() {
        let batch = BatchView::parse(&slice[position..]).map_err(|error| (position, error))?;
        let visited = batch.check_crc().and_then(|()| visit(&batch));
        visited.map_err(|error| (position, error))?;
        position += batch.size_in_bytes();
    }
    Ok(())
}

impl Filter {
    fn is_aborted(&self, batch: &BatchHeader) -> bool {
        let transactions = self.transactions.as_ref();
        transactions.is_some_and(|transactions| transactions.is_aborted(batch))
    }

    /// Adds the dirty keys of a slice to the map, until it is full.
    pub(super) fn map_keys(&mut self, slice: &[u8]) -> Result<(), Fault> {
        for_each_batch(slice, |batch| {
            let is_dirty = batch.last_offset() >= self.first_dirty;
            let has_keys = batch.record_count > 0 && !batch.is_control() && !self.is_aborted(batch);
            if !is_dirty || !has_keys || batch.base_offset >= self.map_end {
                return Ok(());
            }
            let records = self.decompressor.records(batch, DECOMPRESSED_SIZE_MAX)?;
            for record in RecordIter::new(batch, &records) {
                let Record { offset, key, .. } = record?;
                let Some(key) = key.filter(|_| offset >= self.first_dirty) else {
                    continue;
                };
                if self.keeps_first_values && self.map.get(key).is_some() {
                    continue;
                }
                if !self.map.insert(key, offset) {
                    self.map_end = offset;
                    break;
                }
            }
            Ok(())
        })
    }

    /// Returns the batches of a slice without the records that are obsolete.
    pub(super) fn retain(&mut self, slice: &[u8]) -> Result<Retained, Fault> {
        let mut retained = Retained::default();
        for_each_batch(slice, |batch| {
            let size = retained.bytes.len();
            if batch.base_offset >= self.map_end {
                retained.bytes.extend_from_slice(batch.bytes());
            } else if batch.is_control() {
                return self.retain_marker(batch, &mut retained);
            } else if batch.record_count <= 0 || self.is_aborted(batch) {
                self.remove_batch(batch, &mut retained)?;
            } else {
                self.retain_records(batch, &mut retained)?;
            }
            if retained.bytes.len() > size {
                self.markers
                    .add_retained(&BatchHeader::parse(&retained.bytes[size..])?);
            }
            Ok(())
        })?;
        Ok(retained)
    }

    /// Returns the batches of a slice as they are, once their CRCs have been checked.
    pub(super) fn copy(&mut self, slice: &[u8]) -> Result<Retained, Fault> {
        for_each_batch(slice, |_| Ok(()))?;
        Ok(Retained {
            bytes: slice.to_vec(),
            ..Retained::default()
        })
    }

    fn retain_marker(
        &mut self,
        batch: &BatchView<'_>,
        out: &mut Retained,
    ) -> Result<(), BatchError> {
        let horizon = batch.delete_horizon_ms();
        if self.markers.is_needed(batch) || (horizon.is_none() && !self.markers.is_complete) {
            out.bytes.extend_from_slice(batch.bytes());
        } else if batch.record_count <= 0 || has_passed(horizon, self.now) {
            self.remove_batch(batch, out)?;
        } else {
            let horizon = horizon.or(self.new_horizon);
            out.delete_horizon = earliest(out.delete_horizon, horizon);
            let payload = self.decompressor.records(batch, DECOMPRESSED_SIZE_MAX)?;
            let records: Result<Vec<_>, _> = RecordIter::new(batch, &payload).collect();
            write_retained(batch, records?.into_iter(), horizon, &mut out.bytes)?;
        }
        Ok(())
    }

    fn remove_batch(&self, batch: &BatchHeader, out: &mut Retained) -> Result<(), BatchError> {
        out.removed_count += u64::from(batch.record_count.max(0).unsigned_abs());
        if self.producer_ends.contains(&batch.last_offset()) {
            write_retained(batch, std::iter::empty(), None, &mut out.bytes)
        } else if self.epoch_starts.contains(&batch.base_offset) {
            write_placeholder(batch, &mut out.bytes)
        } else {
            Ok(())
        }
    }

    fn retain_records(
        &mut self,
        batch: &BatchView<'_>,
        out: &mut Retained,
    ) -> Result<(), BatchError> {
        // A tombstone's time starts only when this pass or an earlier one removes its key's values.
        let is_mapped = batch.last_offset() < self.map_end;
        let old_horizon = batch.delete_horizon_ms();
        let is_expired = is_mapped && has_passed(old_horizon, self.now);
        let payload = self.decompressor.records(batch, DECOMPRESSED_SIZE_MAX)?;
        let (mut is_kept, mut has_tombstones) = (Vec::new(), false);
        for record in RecordIter::new(batch, &payload) {
            let record = record?;
            let is_tombstone = record.value.is_none();
            let keeps = self.is_latest(&record) && !(is_tombstone && is_expired);
            has_tombstones |= keeps && is_tombstone;
            is_kept.push(keeps);
        }
        let removed_count = is_kept.iter().filter(|keeps| !**keeps).count();
        if removed_count == is_kept.len() {
            return self.remove_batch(batch, out);
        }
        let horizon = old_horizon.or(self.new_horizon.filter(|_| is_mapped));
        let horizon = horizon.filter(|_| has_tombstones);
        if is_mapped && has_tombstones {
            // Without a horizon, the segment is due as soon as a pass can set one.
            out.delete_horizon = earliest(out.delete_horizon, horizon.or(Some(0)));
        }
        out.removed_count += removed_count as u64;
        if removed_count == 0 && horizon == old_horizon {
            out.bytes.extend_from_slice(batch.bytes());
            return Ok(());
        }
        let records = RecordIter::new(batch, &payload).flatten().zip(is_kept);
        let kept = records.filter_map(|(record, keeps)| keeps.then_some(record));
        write_retained(batch, kept, horizon, &mut out.bytes)
    }

    /// Records without a key date from before the topic was compacted. Kafka removes them too.
    fn is_latest(&self, record: &Record<'_>) -> bool {
        let Some(key) = record
            .key
            .filter(|_| record.offset >= self.log_start_offset)
        else {
            return false;
        };
        self.map.get(key).is_none_or(|latest| {
            if self.keeps_first_values {
                record.offset == latest
            } else {
                record.offset >= latest
            }
        })
    }
}
