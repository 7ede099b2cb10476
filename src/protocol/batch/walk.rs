//! One pass over the records of a batch that a producer sent, without keeping any of them.
//!
//! The same walk reads records from memory and from a decompressor's window, so it asks for bytes
//! where it needs to look at them and skips keys and values. [`fast_path`] accepts runs of valid
//! records that are entirely in memory. Any other record is read field by field, which is the only
//! source of errors.

mod fast_path;

use super::error::BatchError;
use super::header::{BatchHeader, NO_TIMESTAMP};
use super::record::{BAD_VARINT, CUT_OFF};
use super::varint::{VARINT_SIZE_MAX, VARLONG_SIZE_MAX, read_varint, read_varlong};
use crate::types::Timestamp;

/// Bytes that a walk reads from front to back.
pub(super) trait RecordSource {
    /// Returns the next bytes: at least `want` bytes, fewer only where the records end.
    fn fill(&mut self, want: usize) -> Result<&[u8], BatchError>;

    /// Returns the next bytes within which no `fill` of up to `want` bytes would read more input.
    fn buffered(&self, want: usize) -> &[u8];

    /// Skips `size` bytes that `fill` or `buffered` has returned.
    fn consume(&mut self, size: usize);

    /// Skips `size` bytes. Returns false if the records end earlier.
    fn skip(&mut self, size: usize) -> Result<bool, BatchError>;
}

impl RecordSource for &[u8] {
    #[inline(always)]
    fn fill(&mut self, _want: usize) -> Result<&[u8], BatchError> {
        Ok(self)
    }

    #[inline(always)]
    fn buffered(&self, _want: usize) -> &[u8] {
        self
    }

    #[inline(always)]
    fn consume(&mut self, size: usize) {
        *self = &self[size..];
    }

    #[inline(always)]
    fn skip(&mut self, size: usize) -> Result<bool, BatchError> {
        let rest = self.get(size..);
        *self = rest.unwrap_or_default();
        Ok(rest.is_some())
    }
}

/// The rules that every record must satisfy.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordRules {
    /// Timestamps that are accepted, both ends included. [`NO_TIMESTAMP`] always is.
    pub(super) timestamp_min: Timestamp,
    pub(super) timestamp_max: Timestamp,
    pub(super) needs_key: bool,
    /// The size limit of a record, without its length field.
    pub(super) size_max: usize,
}

impl RecordRules {
    #[inline(always)]
    pub(super) fn check(
        &self,
        index: i32,
        has_key: bool,
        timestamp: Timestamp,
    ) -> Result<(), BatchError> {
        if self.needs_key && !has_key {
            return Err(BatchError::MissingKey(index));
        }
        if !self.allows_timestamp(timestamp) {
            return Err(BatchError::Timestamp {
                index,
                timestamp,
                min: self.timestamp_min,
                max: self.timestamp_max,
            });
        }
        Ok(())
    }

    #[inline(always)]
    fn allows_timestamp(&self, timestamp: Timestamp) -> bool {
        (self.timestamp_min..=self.timestamp_max).contains(&timestamp) || timestamp == NO_TIMESTAMP
    }
}

/// The result of a walk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RecordSummary {
    /// Largest create time, [`NO_TIMESTAMP`] if no record has a later one.
    pub(super) max_timestamp: Timestamp,
    /// Offset delta of the first record with that timestamp; 0 without one.
    pub(super) max_timestamp_delta: i32,
}

impl RecordSummary {
    const EMPTY: RecordSummary = RecordSummary {
        max_timestamp: NO_TIMESTAMP,
        max_timestamp_delta: 0,
    };

    #[inline(always)]
    fn include(&mut self, index: i32, timestamp: Timestamp) {
        if timestamp > self.max_timestamp {
            self.max_timestamp = timestamp;
            self.max_timestamp_delta = index;
        }
    }
}

/// Longest start of a record: length, attributes, timestamp delta, offset delta, key length.
const PREFIX_SIZE_MAX: usize = VARINT_SIZE_MAX + 1 + VARLONG_SIZE_MAX + 2 * VARINT_SIZE_MAX;

/// Reads exactly the records that `header` declares. Their lengths must add up, their offset deltas
/// must be 0, 1, 2 and so on, each must satisfy `rules`, and nothing may follow the last.
pub(super) fn walk_records<S: RecordSource>(
    source: &mut S,
    header: &BatchHeader,
    rules: &RecordRules,
) -> Result<RecordSummary, BatchError> {
    let mut summary = RecordSummary::EMPTY;
    let mut index = 0;
    while index < header.record_count {
        // The margin keeps a decompressor's reads, and so the first error of a batch with several
        // faults, independent of the fast path.
        let bytes = source.buffered(PREFIX_SIZE_MAX);
        let run = fast_path::accept_records(bytes, index, header, rules, &mut summary);
        source.consume(run.size);
        index = run.next_index;
        if index < header.record_count {
            summary.include(index, read_record(source, index, header, rules)?);
            index += 1;
        }
    }
    check_end(source).map(|()| summary)
}

/// Does the work of [`walk_records`] without the fast path, as a reference for tests and fuzzing.
pub(super) fn walk_field_by_field<S: RecordSource>(
    source: &mut S,
    header: &BatchHeader,
    rules: &RecordRules,
) -> Result<RecordSummary, BatchError> {
    let mut summary = RecordSummary::EMPTY;
    for index in 0..header.record_count {
        summary.include(index, read_record(source, index, header, rules)?);
    }
    check_end(source).map(|()| summary)
}

/// Checks one record field by field, and returns its timestamp.
#[inline(never)]
fn read_record<S: RecordSource>(
    source: &mut S,
    index: i32,
    header: &BatchHeader,
    rules: &RecordRules,
) -> Result<Timestamp, BatchError> {
    let start = record_start(source, index)?;
    if start.offset_delta != index {
        let fault = "offset deltas must be consecutive, starting at 0";
        return Err(BatchError::Record { index, fault });
    }
    if start.size > rules.size_max {
        let fault = "its decompressed size exceeds max.decompressed.message.bytes";
        return Err(BatchError::Record { index, fault });
    }
    let timestamp = header.base_timestamp.wrapping_add(start.timestamp_delta);
    rules.check(index, start.key_length >= 0, timestamp)?;
    let mut body = Body {
        source,
        index,
        rest: start.rest,
    };
    body.skip(start.key_length)?;
    body.value_and_headers()?;
    Ok(timestamp)
}

#[inline(always)]
fn check_end<S: RecordSource>(source: &mut S) -> Result<(), BatchError> {
    if source.fill(1)?.is_empty() {
        Ok(())
    } else {
        Err(BatchError::TrailingBytes)
    }
}

/// The numbers before a record's key.
struct RecordStart {
    size: usize,
    timestamp_delta: i64,
    offset_delta: i32,
    key_length: i32,
    /// Bytes of the record from the key on.
    rest: usize,
}

#[inline(always)]
fn record_start<S: RecordSource>(source: &mut S, index: i32) -> Result<RecordStart, BatchError> {
    let bytes = source.fill(PREFIX_SIZE_MAX)?;
    let parsed = parse_start(bytes);
    let (start, size) = parsed.map_err(|fault| BatchError::Record { index, fault })?;
    source.consume(size);
    Ok(start)
}

/// The start of a record and its size.
#[inline(always)]
fn parse_start(bytes: &[u8]) -> Result<(RecordStart, usize), &'static str> {
    let (length, length_size) = read_varint(bytes).ok_or(BAD_VARINT)?;
    let length = usize::try_from(length).map_err(|_| "negative length")?;
    let mut position = length_size + 1;
    let rest = bytes.get(position..).ok_or(CUT_OFF)?;
    let (timestamp_delta, size) = read_varlong(rest).ok_or(BAD_VARINT)?;
    position += size;
    let (offset_delta, size) = read_varint(&bytes[position..]).ok_or(BAD_VARINT)?;
    position += size;
    let (key_length, size) = read_varint(&bytes[position..]).ok_or(BAD_VARINT)?;
    position += size;
    let rest = (length + length_size)
        .checked_sub(position)
        .ok_or(CUT_OFF)?;
    let start = RecordStart {
        size: length,
        timestamp_delta,
        offset_delta,
        key_length,
        rest,
    };
    Ok((start, position))
}

/// A record from its key on. Every step is charged to `rest`, so that nothing outside is touched.
struct Body<'a, S> {
    source: &'a mut S,
    index: i32,
    rest: usize,
}

impl<S: RecordSource> Body<'_, S> {
    #[inline(always)]
    fn value_and_headers(&mut self) -> Result<(), BatchError> {
        let value_length = self.varint()?;
        self.skip(value_length)?;
        let header_count = self.varint()?;
        if header_count < 0 {
            return Err(self.fault("negative header count"));
        }
        for _ in 0..header_count {
            let key_length = self.varint()?;
            if key_length < 0 {
                return Err(self.fault("null header key"));
            }
            self.skip(key_length)?;
            let value_length = self.varint()?;
            self.skip(value_length)?;
        }
        if self.rest != 0 {
            return Err(self.fault("record length exceeds the size of its fields"));
        }
        Ok(())
    }

    #[inline(always)]
    fn varint(&mut self) -> Result<i32, BatchError> {
        let bytes = self.source.fill(VARINT_SIZE_MAX)?;
        let Some((value, size)) = read_varint(bytes) else {
            return Err(self.fault(BAD_VARINT));
        };
        self.source.consume(size);
        self.charge(size)?;
        Ok(value)
    }

    /// Skips a key or value of that length; a negative one is null.
    #[inline(always)]
    fn skip(&mut self, length: i32) -> Result<(), BatchError> {
        let size = length.max(0) as usize;
        self.charge(size)?;
        if self.source.skip(size)? {
            Ok(())
        } else {
            Err(self.fault(CUT_OFF))
        }
    }

    #[inline(always)]
    fn charge(&mut self, size: usize) -> Result<(), BatchError> {
        let Some(rest) = self.rest.checked_sub(size) else {
            return Err(self.fault(CUT_OFF));
        };
        self.rest = rest;
        Ok(())
    }

    #[inline(always)]
    fn fault(&self, fault: &'static str) -> BatchError {
        BatchError::Record {
            index: self.index,
            fault,
        }
    }
}

#[cfg(test)]
mod tests;
