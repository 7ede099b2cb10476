//! Finds batches that have a valid CRC, but were never appended (rule 7).
//!
//! The CRC covers neither the base offset nor the leader epoch. Releases up to 0.5.0 write over
//! the batches of a deleted segment, so their crash can leave a *mixed* batch:
//!
//! ```text
//!              new sector | old sectors
//! ... batch | base offset | length, epoch, CRC and records | old base offset ...
//! ```
//!
//! Such a batch was not completely written, so its segment has acknowledged nothing from there on.
//! Recovery ends the segment before it, and the journal supplies what the journal acknowledged.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringlog_io::SECTOR_SIZE;
use ringlog_log_state::journal::order_batches;
use ringlog_protocol::batch::{BatchHeader, CRC_START};
use ringlog_protocol::types::Offset;

const OFFSET_SIZE: u64 = size_of::<Offset>() as u64;

/// The classification of a batch that has a valid CRC and continues its log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Origin {
    /// Nothing suggests that it is mixed.
    Appended,
    /// It may be mixed or acknowledged, so it stays.
    Unknown,
    /// Mixed: the journal has the batch that was appended.
    DiffersFromJournal,
    /// Mixed: the sector with its last byte was never written.
    EndsInOldSector,
}

impl Origin {
    /// Returns why the batch must be dropped, if it must.
    pub(crate) fn fault(self) -> Option<&'static str> {
        match self {
            Origin::Appended | Origin::Unknown => None,
            Origin::DiffersFromJournal => Some("the batch differs from the one in the journal"),
            Origin::EndsInOldSector => Some("the batch has the records of a deleted segment"),
        }
    }
}

/// A batch in a segment's file.
pub(crate) struct StoredHeader<'a> {
    pub(crate) header: &'a BatchHeader,
    pub(crate) position: u64,
    pub(crate) segment_base_offset: Offset,
    /// The file has a write mark.
    pub(crate) is_recycled: bool,
}

impl StoredHeader<'_> {
    /// Returns whether new bytes may end, and old ones begin, before the CRC's range.
    fn may_be_mixed(&self) -> bool {
        self.is_recycled && to_boundary(self.position) < CRC_START as u64
    }

    /// Returns whether a significant byte of the base offset precedes the next sector boundary.
    /// Otherwise an old batch would keep its own offset.
    fn has_offset_in_first_sector(&self) -> bool {
        to_boundary(self.position) > u64::from(self.header.base_offset.leading_zeros() / 8)
    }

    /// Returns the position of the eight bytes that [`MixedCheck::origin`] needs: those after the
    /// batch, if its last sector has them.
    pub(crate) fn evidence_position(&self) -> Option<u64> {
        let end = self.position + self.header.size_in_bytes() as u64;
        (self.may_be_mixed() && to_boundary(end) >= OFFSET_SIZE).then_some(end)
    }
}

/// Decides the [`Origin`] of one log's batches.
#[derive(Default)]
pub(crate) struct MixedCheck {
    recovery_point: Offset,
    journaled: BTreeMap<Offset, BatchHeader>,
}

impl MixedCheck {
    /// Takes the log's batches in its linked journal, including torn ones.
    pub(crate) fn new(recovery_point: Offset, journaled: Vec<Bytes>) -> MixedCheck {
        let valid = order_batches(journaled, recovery_point).into_iter();
        MixedCheck {
            recovery_point,
            journaled: valid
                .map(|(header, _)| (header.base_offset, header))
                .collect(),
        }
    }

    /// `evidence` has the bytes at [`StoredHeader::evidence_position`], and is empty without one.
    pub(crate) fn origin(&self, stored: &StoredHeader<'_>, evidence: &[u8]) -> Origin {
        let header = stored.header;
        if header.base_offset < self.recovery_point {
            return Origin::Appended;
        }
        match self.journaled.get(&header.base_offset) {
            Some(journaled) if journaled == header => return Origin::Appended,
            Some(journaled) if stored.may_be_mixed() || must_be_equal(journaled, header) => {
                return Origin::DiffersFromJournal;
            }
            _ => {}
        }
        if !stored.may_be_mixed() || !stored.has_offset_in_first_sector() {
            return Origin::Appended;
        }
        // A written sector continues with zeros or with the next batch, never with an earlier one.
        match evidence.first_chunk().copied().map(Offset::from_be_bytes) {
            Some(next) if (1..stored.segment_base_offset).contains(&next) => {
                Origin::EndsInOldSector
            }
            Some(next) if next == 0 || next == header.next_offset() => Origin::Appended,
            _ => Origin::Unknown,
        }
    }
}

/// Returns whether two batches at one offset are the same batch. After two crashes in a row, a
/// journal may have one that the first recovery dropped. What the log appended in its place is
/// from another leader epoch, or from a replica that has compacted differently.
fn must_be_equal(journaled: &BatchHeader, stored: &BatchHeader) -> bool {
    let is_uncleaned = |it: &BatchHeader| {
        it.record_count.checked_sub(1) == Some(it.last_offset_delta)
            && it.delete_horizon_ms().is_none()
    };
    journaled.partition_leader_epoch == stored.partition_leader_epoch
        && is_uncleaned(journaled)
        && is_uncleaned(stored)
}

/// Returns whether zeros in the first sector of a batch at `position` could turn its base offset
/// into one inside the gap that starts at `end`. Recovery would accept it there.
pub(in crate::log) fn can_tear_into_gap(position: u64, end: Offset, base_offset: Offset) -> bool {
    let lost_size = to_boundary(position);
    (1..OFFSET_SIZE).contains(&lost_size)
        && (end..base_offset).contains(&(base_offset & (u64::MAX >> (8 * lost_size)) as Offset))
}

/// Returns whether [`can_tear_into_gap`] can hold for a gap between these offsets. Its ends must
/// differ in their number of significant bytes.
pub(in crate::log) fn may_have_tearable_gap(from: Offset, to: Offset) -> bool {
    let width = |offset: Offset| offset.max(1).ilog(256);
    width(from) < width(to)
}

/// Returns the bytes from `position` to the next sector boundary; 0 on a boundary.
fn to_boundary(position: u64) -> u64 {
    position.next_multiple_of(SECTOR_SIZE as u64) - position
}

#[cfg(test)]
mod tests;
