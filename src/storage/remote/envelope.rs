//! The framing of manifests and indexes: 8 magic bytes, a version, the payload, and a CRC32C of all
//! that. Numbers are big-endian.

use bytes::{Buf, BufMut, TryGetError};
use ringlog_log_state::FormatError;
use ringlog_protocol::batch::checksum;

const VERSION: u16 = 1;

/// Returns a buffer to which the payload is appended.
pub(super) fn begin(magic: &[u8; 8], payload_size: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(payload_size + 14);
    bytes.put_slice(magic);
    bytes.put_u16(VERSION);
    bytes
}

pub(super) fn finish(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.put_u32(checksum(&bytes));
    bytes
}

/// Returns the CRC at the end of an object, without checking it.
pub(super) fn stored_crc(bytes: &[u8]) -> Option<u32> {
    bytes.last_chunk().map(|crc| u32::from_be_bytes(*crc))
}

/// Checks an object and decodes its payload, which `decode` must use up.
pub(super) fn open<T>(
    magic: &[u8; 8],
    bytes: &[u8],
    decode: impl FnOnce(&mut &[u8]) -> Result<T, TryGetError>,
) -> Result<T, FormatError> {
    let truncated = |_| FormatError::Truncated("the payload");
    let split = bytes.split_last_chunk();
    let (covered, stored) = split.ok_or(FormatError::Truncated("the checksum"))?;
    let (stored, computed) = (u32::from_be_bytes(*stored), checksum(covered));
    if stored != computed {
        return Err(FormatError::Crc { stored, computed });
    }
    let payload = covered.strip_prefix(magic);
    let mut payload = payload.ok_or_else(|| invalid("wrong magic bytes"))?;
    match payload.try_get_u16().map_err(truncated)? {
        VERSION => {}
        version => return Err(FormatError::Version(version.into())),
    }
    let decoded = decode(&mut payload).map_err(truncated)?;
    if !payload.is_empty() {
        return Err(invalid("bytes follow the payload"));
    }
    Ok(decoded)
}

pub(super) fn invalid(fault: &str) -> FormatError {
    FormatError::Content(fault.to_owned())
}

pub(super) fn put_count(bytes: &mut Vec<u8>, count: usize) {
    bytes.put_u32(u32::try_from(count).expect("lists are limited"));
}

/// Reads a count and as many items.
pub(super) fn list<T>(
    payload: &mut &[u8],
    mut item: impl FnMut(&mut &[u8]) -> Result<T, TryGetError>,
) -> Result<Vec<T>, TryGetError> {
    let count = payload.try_get_u32()?;
    let items: Result<Vec<T>, _> = (0..count).map(|_| item(payload)).collect();
    let mut items = items?;
    items.shrink_to_fit();
    Ok(items)
}

pub(super) fn put_text(bytes: &mut Vec<u8>, text: &str) {
    put_count(bytes, text.len());
    bytes.put_slice(text.as_bytes());
}

pub(super) fn text(payload: &mut &[u8]) -> Result<String, TryGetError> {
    let bytes = list(payload, |it| it.try_get_u8())?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
