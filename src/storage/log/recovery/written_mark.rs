//! The write mark of a recycled file.
//!
//! Releases up to 0.5.0 write a new segment over the file of a deleted one. After their crash, old
//! batches follow the log's end, and the file's last unit says how far it may have been written.
//!
//! ```text
//! 0                    written                  end            size - 4096   size
//! +----------------------+------------------------+------------------+---------+
//! | batches              | old, or torn writes    | old batches only | mark    |
//! +----------------------+------------------------+------------------+---------+
//! ```
//!
//! # Non-obvious
//! - **A record's value can imitate a mark.** A mark within a valid batch is ignored. One within a
//!   torn batch looks real, so no mark ever ends the valid batches or hides later ones.
//! - The segment overwrites the mark when it gets there, so a nearly full file may have none.
//! - The mark names its segment, so that one from an earlier use of the file is ignored.

use ringlog_io::{File, IoClass, WRITE_UNIT};
use ringlog_log_state::LogState;
use ringlog_protocol::types::Offset;

use crate::log::LogError;
use crate::log::index::entries::SegmentIndex;
use crate::log::replay::batches::SegmentScan;

const MAGIC: &[u8; 8] = b"RINGLOGW";
/// The magic, the base offset, the mark's position, the end, and the CRC32C of these.
const SIZE: usize = 36;
const END_POSITION: usize = 24;
const CRC_POSITION: usize = SIZE - 4;
const UNIT: u64 = WRITE_UNIT as u64;

pub(in crate::log) fn encode(base_offset: Offset, position: u64, end: u64) -> [u8; SIZE] {
    let mut bytes = [0; SIZE];
    bytes[..8].copy_from_slice(MAGIC);
    bytes[8..16].copy_from_slice(&base_offset.to_be_bytes());
    bytes[16..END_POSITION].copy_from_slice(&position.to_be_bytes());
    bytes[END_POSITION..CRC_POSITION].copy_from_slice(&end.to_be_bytes());
    let crc = crc32c::crc32c(&bytes[..CRC_POSITION]);
    bytes[CRC_POSITION..].copy_from_slice(&crc.to_be_bytes());
    bytes
}

/// Returns the position at which a file of `size` bytes would have its mark.
pub fn mark_position(size: u64) -> Option<u64> {
    let is_whole = size.is_multiple_of(UNIT);
    size.checked_sub(UNIT).filter(|_| is_whole)
}

/// Returns the position from which nothing was written to the recycled file of the segment at
/// `base_offset`, or `None` if `unit`, read at its [`mark_position`], is not that segment's mark.
/// The unit may instead be part of a record's value, which only the file's batches can show.
pub fn written_at_most(unit: &[u8], base_offset: Offset, position: u64) -> Option<u64> {
    let bytes = unit.first_chunk::<SIZE>()?;
    let end = u64::from_be_bytes(*bytes[END_POSITION..].first_chunk()?);
    (encode(base_offset, position, end) == *bytes).then(|| end.min(position + UNIT))
}

/// Reads a file's mark; see [`written_at_most`].
pub(in crate::log) async fn read(
    file: &File,
    base_offset: Offset,
) -> Result<Option<u64>, LogError> {
    let Some(position) = mark_position(file.size()) else {
        return Ok(None);
    };
    let read = file.read_at(position, SIZE, IoClass::Background).await;
    let bytes = read.map_err(|error| LogError::io(file.path(), error))?;
    Ok(written_at_most(&bytes, base_offset, position))
}

/// Reads the mark of the file that `scan` is about to replay from `from` on, where `first_offset`
/// begins. Returns `None` if the valid batches pass it.
pub(in crate::log) async fn read_outside_batches(
    scan: &SegmentScan<'_>,
    base_offset: Offset,
    from: u64,
    first_offset: Offset,
) -> Result<Option<u64>, LogError> {
    let Some(end) = read(scan.file, base_offset).await? else {
        return Ok(None);
    };
    let (mut state, mut index) = (LogState::default(), SegmentIndex::new(base_offset));
    // Only the stop position is needed; the state is not updated.
    let stop = scan.replay(&mut state, &mut index, from, u64::MAX, first_offset);
    Ok((Some(stop.await?.position) <= mark_position(scan.size)).then_some(end))
}
