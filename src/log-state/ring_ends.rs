//! How far a journal has been written, so that recovery notices an older or shortened copy of it
//! (rule 15).

use std::path::Path;

use bytes::{Buf, BufMut};

use super::journal_link::JournalId;

/// In a log directory: the [`RingEnds`] of its journals, wherever those are.
pub const RING_ENDS_FILE: &str = "ringlog-ring-ends";

const HEADER_SIZE: usize = 8;
const ENTRY_SIZE: usize = 32;

/// Figures of a journal that only grow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RingEnds {
    pub journal: JournalId,
    /// A position in each ring, indexed by [`Ring`](super::journal::Ring).
    pub positions: [u64; 2],
    /// The size of the direct ring's file.
    pub file_size: u64,
}

impl RingEnds {
    /// Returns whether this is the journal of `other`, in the same or a later state.
    pub fn covers(&self, other: &RingEnds) -> bool {
        let mut rings = self.positions.iter().zip(other.positions);
        self.journal == other.journal
            && self.file_size >= other.file_size
            && rings.all(|(own, other)| *own >= other)
    }

    /// Returns whether `recorded` has a later state of this journal.
    pub fn is_outdated_by(&self, recorded: &[RingEnds]) -> bool {
        let is_later = |it: &RingEnds| it.journal == self.journal && !self.covers(it);
        recorded.iter().any(is_later)
    }

    /// Returns the size of a file with `count` journals.
    pub fn encoded_size(count: usize) -> usize {
        HEADER_SIZE + count * ENTRY_SIZE
    }

    pub fn encode_all(journals: &[RingEnds]) -> Vec<u8> {
        let mut body = Vec::new();
        body.put_u32(journals.len() as u32);
        for ends in journals {
            let [cached, direct] = ends.positions;
            for field in [ends.journal.0, cached, direct, ends.file_size] {
                body.put_u64(field);
            }
        }
        [&crc32c::crc32c(&body).to_be_bytes()[..], &body].concat()
    }

    /// Ignores the bytes after the last entry. Returns `None` if the file is torn or corrupt.
    pub fn decode_all(file: &[u8]) -> Option<Vec<RingEnds>> {
        let mut header = file;
        let (crc, count) = (header.try_get_u32().ok()?, header.try_get_u32().ok()?);
        let used = file.get(..RingEnds::encoded_size(count as usize))?;
        let entries = used[HEADER_SIZE..].chunks(ENTRY_SIZE);
        let entries = entries.map(|mut entry| RingEnds {
            journal: JournalId(entry.get_u64()),
            positions: [entry.get_u64(), entry.get_u64()],
            file_size: entry.get_u64(),
        });
        (crc == crc32c::crc32c(&used[4..])).then(|| entries.collect())
    }
}

/// Explains what to do about an outdated journal of `log_directory`.
pub fn outdated_journal(log_directory: &Path) -> String {
    format!(
        "this journal is an older copy, or is shortened or corrupt, so it may lack acknowledged \
         records. Restore its newest files. If they are lost, delete {} to start without those \
         records",
        log_directory.join(RING_ENDS_FILE).display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ends([journal, cached, direct, file_size]: [u64; 4]) -> RingEnds {
        RingEnds {
            journal: JournalId(journal),
            positions: [cached, direct],
            file_size,
        }
    }

    #[test]
    fn a_journal_is_outdated_if_any_of_its_figures_is_lower() {
        let recorded = [ends([1, 5, 5, 5]), ends([2, 9, 9, 9])];
        for (found, is_outdated) in [
            ([1, 5, 5, 5], false),
            ([1, 6, 7, 8], false),
            ([3, 0, 0, 0], false),
            ([1, 4, 9, 9], true),
            ([1, 9, 4, 9], true),
            ([1, 9, 9, 4], true),
        ] {
            assert_eq!(ends(found).is_outdated_by(&recorded), is_outdated);
        }
    }

    #[test]
    fn padding_is_ignored_and_every_flipped_or_missing_byte_is_noticed() {
        let journals = vec![ends([1, 2, 3, 4]), ends([5, 6, 7, 8])];
        let bytes = RingEnds::encode_all(&journals);
        assert_eq!(bytes.len(), RingEnds::encoded_size(2));
        let padded = [&bytes[..], &[0; 100]].concat();
        assert_eq!(RingEnds::decode_all(&padded), Some(journals));
        for position in 0..bytes.len() {
            let mut corrupt = padded.clone();
            corrupt[position] ^= 1;
            assert_eq!(RingEnds::decode_all(&corrupt), None);
            assert_eq!(RingEnds::decode_all(&bytes[..position]), None);
        }
    }
}
