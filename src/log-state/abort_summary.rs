//! A checkpoint's summary of a segment's `.txnindex`.
//!
//! Kafka's format has no checksum, and a missing file means "no aborts". The summary therefore
//! decides what the file must contain, and which reads need it.

use ringlog_protocol::types::Offset;

use super::AbortedTransaction;

/// Describes the aborted transactions whose markers are in one segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AbortSummary {
    pub base_offset: Offset,
    pub count: u32,
    /// The checksum of the encoded entries.
    pub crc: u32,
    /// The lowest first offset, which may be in an earlier segment.
    pub first_offset: Offset,
    /// The offset of the last marker.
    pub last_offset: Offset,
}

impl AbortSummary {
    pub fn of(base_offset: Offset, entries: &[AbortedTransaction]) -> AbortSummary {
        let mut summary = AbortSummary {
            base_offset,
            count: 0,
            crc: 0,
            first_offset: Offset::MAX,
            last_offset: -1,
        };
        entries.iter().for_each(|entry| summary.add(entry));
        summary
    }

    /// Returns a summary that matches no file and concerns every read, so that the first one
    /// rebuilds the index from the segment.
    pub fn unknown(base_offset: Offset) -> AbortSummary {
        AbortSummary {
            base_offset,
            count: u32::MAX,
            crc: 0,
            first_offset: 0,
            last_offset: Offset::MAX,
        }
    }

    pub fn add(&mut self, entry: &AbortedTransaction) {
        self.count += 1;
        self.crc = crc32c::crc32c_append(self.crc, &entry.encode());
        self.first_offset = self.first_offset.min(entry.first_offset);
        self.last_offset = entry.last_offset;
    }

    /// Returns the entries if `file` begins with those that this summary describes. The file of
    /// the active segment may be ahead of a checkpoint.
    pub fn verify(&self, file: &[u8]) -> Option<Vec<AbortedTransaction>> {
        let bytes = file.get(..self.count as usize * AbortedTransaction::SIZE)?;
        let entries = AbortedTransaction::decode_all(bytes).ok()?;
        (crc32c::crc32c(bytes) == self.crc).then_some(entries)
    }
}
