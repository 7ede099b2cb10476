//! The `.manifest` file of a cleaned segment. `docs/disk-format.md` gives its layout.
//!
//! Offsets alone cannot show that a cleaned segment is complete, because gaps are normal in it.
//! The manifest records what the cleaner wrote, and how far it has cleaned.

use ringlog_protocol::batch::BatchHeader;
use ringlog_protocol::types::{Offset, Timestamp};

use super::FormatError;

const MAGIC: &[u8; 8] = b"RINGLOGM";
const VERSION: u32 = 1;
const CRC_POSITION: usize = 64;
const SIZE: usize = CRC_POSITION + 4;

/// A summary of a sequence of batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BatchDigest {
    pub size: u64,
    pub batch_count: u64,
    /// CRC32C of each batch's offset, length, leader epoch and own CRC, which covers the rest.
    pub checksum: u32,
}

impl BatchDigest {
    pub fn add(&mut self, batch: &BatchHeader) {
        let head = batch.head(batch.base_offset, batch.partition_leader_epoch);
        let checksum = crc32c::crc32c_append(self.checksum, &head);
        self.checksum = crc32c::crc32c_append(checksum, &batch.crc.to_be_bytes());
        self.size += batch.size_in_bytes() as u64;
        self.batch_count += 1;
    }
}

/// Describes one cleaned segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentManifest {
    pub base_offset: Offset,
    /// The base offset of the next segment.
    pub end_offset: Offset,
    /// No key occurs twice in the log below this offset. At most `end_offset`.
    pub clean_end: Offset,
    /// When the first tombstone below `clean_end` may be removed, or 0 if one has no horizon yet.
    pub delete_horizon: Option<Timestamp>,
    pub digest: BatchDigest,
}

impl SegmentManifest {
    /// Returns the offset up to which a cleaned segment has batches. That is its end, unless an
    /// imported segment is followed by a gap that its index cannot span.
    pub fn batches_end(base_offset: Offset, end_offset: Offset) -> Offset {
        end_offset.min(base_offset.saturating_add(1 << 31))
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.extend(VERSION.to_be_bytes());
        bytes.extend(self.digest.checksum.to_be_bytes());
        for field in [
            self.base_offset,
            self.end_offset,
            self.clean_end,
            self.delete_horizon.unwrap_or(-1),
            self.digest.size as i64,
            self.digest.batch_count as i64,
        ] {
            bytes.extend(field.to_be_bytes());
        }
        bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
        bytes
    }

    /// Decodes the manifest of the segment at `base_offset`.
    pub fn decode(bytes: &[u8], base_offset: Offset) -> Result<Self, FormatError> {
        let Ok(bytes) = <&[u8; SIZE]>::try_from(bytes) else {
            let text = format!("expected {SIZE} bytes, found {}", bytes.len());
            return Err(FormatError::Content(text));
        };
        let u32_at = |at: usize| u32::from_be_bytes(std::array::from_fn(|n| bytes[at + n]));
        let i64_at = |at: usize| i64::from_be_bytes(std::array::from_fn(|n| bytes[at + n]));
        let (stored, computed) = (u32_at(CRC_POSITION), crc32c::crc32c(&bytes[..CRC_POSITION]));
        if stored != computed {
            return Err(FormatError::Crc { stored, computed });
        }
        if u32_at(8) != VERSION {
            return Err(FormatError::Version(u32_at(8).into()));
        }
        let manifest = SegmentManifest {
            base_offset: i64_at(16),
            end_offset: i64_at(24),
            clean_end: i64_at(32),
            delete_horizon: Some(i64_at(40)).filter(|&horizon| horizon >= 0),
            digest: BatchDigest {
                size: i64_at(48) as u64,
                batch_count: i64_at(56) as u64,
                checksum: u32_at(12),
            },
        };
        let is_ordered =
            base_offset < manifest.end_offset && manifest.clean_end <= manifest.end_offset;
        if !bytes.starts_with(MAGIC) || manifest.base_offset != base_offset || !is_ordered {
            let text = format!("not a manifest of the segment at offset {base_offset}");
            return Err(FormatError::Content(text));
        }
        Ok(manifest)
    }

    /// Compares the batches found in the segment with those that the cleaner wrote.
    pub fn check(&self, found: &BatchDigest) -> Result<(), String> {
        let describe = |digest: &BatchDigest| {
            let (count, size, checksum) = (digest.batch_count, digest.size, digest.checksum);
            format!("{count} batches in {size} bytes with checksum {checksum:#010x}")
        };
        if *found == self.digest {
            Ok(())
        } else {
            Err(format!(
                "the cleaned segment has {}, but its manifest lists {}",
                describe(found),
                describe(&self.digest)
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_round_trips_and_any_change_is_detected() {
        let manifest = SegmentManifest {
            base_offset: 5,
            end_offset: 900,
            clean_end: 800,
            delete_horizon: Some(1 << 40),
            digest: BatchDigest {
                size: 4000,
                batch_count: 12,
                checksum: 0xdead_beef,
            },
        };
        let bytes = manifest.encode();
        assert_eq!(SegmentManifest::decode(&bytes, 5), Ok(manifest));
        assert!(SegmentManifest::decode(&bytes, 6).is_err());
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(SegmentManifest::decode(&changed, 5).is_err(), "byte {at}");
            assert!(SegmentManifest::decode(&bytes[..at], 5).is_err());
        }
    }
}
