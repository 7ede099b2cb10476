//! Accepts valid records that are entirely in memory, without working out why another is invalid.
//!
//! A record is parsed with few branches. If the following ones repeat its lengths and timestamp,
//! they are only compared with it, a word at a time.
//!
//! **Invariant:** the field-by-field walk accepts every record that this module accepts.
//!
//! # Non-obvious
//! - Varints stay in zigzag form: an odd number is negative, and an even one is twice its value.
//! - A record's length alone gives the start of the next, so the CPU overlaps their checks.
//! - The CRC is computed first. Its sequential reads load the batch into the cache, where this
//!   chain of dependent reads would wait for each miss in turn.

use std::hint::cold_path;

use super::{RecordRules, RecordSummary};
use crate::batch::header::BatchHeader;
use crate::batch::varint::unzigzag64;
use crate::types::prefetch;

/// The longest varint that cannot overflow an `i32`. It holds values below 2^27.
const INT_SIZE_MAX: usize = 4;

/// The longest varint that cannot overflow an `i64`.
const LONG_SIZE_MAX: usize = 9;

/// Length, attributes, timestamp delta, offset delta and key length. Requiring this many bytes
/// once lets the compiler drop their bounds checks.
const START_SIZE_MAX: usize = 3 * INT_SIZE_MAX + 1 + LONG_SIZE_MAX;

/// The offset deltas of a group of this many records differ only in their first byte.
const GROUP_RECORD_COUNT: i32 = 64;

/// How many records ahead to prefetch, assuming that they are as long as the current one.
const PREFETCH_DISTANCE: usize = 4;

/// Consecutive valid records.
pub(super) struct Run {
    pub(super) size: usize,
    /// The index in the batch of the first record after the run.
    pub(super) next_index: i32,
}

/// Accepts records from the start of `bytes`, where record `index` begins, and adds them to
/// `summary`. Stops before a record that is invalid, is incomplete, has a varint of maximum size or
/// starts less than [`START_SIZE_MAX`] bytes from the end.
#[inline(always)]
pub(super) fn accept_records(
    bytes: &[u8],
    index: i32,
    header: &BatchHeader,
    rules: &RecordRules,
    summary: &mut RecordSummary,
) -> Run {
    // Setting up the loops costs as much as checking a record.
    if header.record_count == 1
        && let Some(layout) = accept_record(bytes, 0, header, rules, summary)
    {
        return Run {
            size: layout.size,
            next_index: 1,
        };
    }
    accept_groups(bytes, index, header, rules, summary)
}

#[inline(never)]
fn accept_groups(
    bytes: &[u8],
    mut index: i32,
    header: &BatchHeader,
    rules: &RecordRules,
    summary: &mut RecordSummary,
) -> Run {
    let mut rest = bytes;
    'groups: while index < header.record_count {
        let last_index = (index | (GROUP_RECORD_COUNT - 1)).min(header.record_count - 1);
        while index < last_index {
            let Some(layout) = accept_record(rest, index, header, rules, summary) else {
                break 'groups;
            };
            let repeats = count_repeats(rest, &layout, (last_index - index) as usize).unwrap_or(0);
            rest = &rest[(1 + repeats) * layout.size..];
            index += 1 + repeats as i32;
            // Irregular records pay for one failed comparison in each group.
            if repeats == 0 {
                break;
            }
        }
        while index <= last_index {
            let Some(layout) = accept_record(rest, index, header, rules, summary) else {
                break 'groups;
            };
            prefetch(rest.as_ptr().wrapping_add(PREFETCH_DISTANCE * layout.size));
            rest = &rest[layout.size..];
            index += 1;
        }
    }
    Run {
        size: bytes.len() - rest.len(),
        next_index: index,
    }
}

/// Where the fields of a valid record start, counted from its length field.
struct Layout {
    offset_delta: usize,
    key: usize,
    value_length: usize,
    value: usize,
    header_count: usize,
    size: usize,
}

/// Checks the first record of `bytes`, and adds it to `summary` if it is accepted.
#[inline(always)]
fn accept_record(
    bytes: &[u8],
    index: i32,
    header: &BatchHeader,
    rules: &RecordRules,
    summary: &mut RecordSummary,
) -> Option<Layout> {
    let start = bytes.first_chunk::<START_SIZE_MAX>()?;
    let (length, attributes) = read_zigzag::<INT_SIZE_MAX>(start, 0)?;
    require(length & 1 == 0 && length as usize / 2 <= rules.size_max)?;
    let record = bytes.get(..attributes + length as usize / 2)?;
    let (timestamp_delta, offset_delta) = read_zigzag::<LONG_SIZE_MAX>(start, attributes + 1)?;
    let (delta, key_length) = read_zigzag::<INT_SIZE_MAX>(start, offset_delta)?;
    require(delta == 2 * index as u64)?;
    let (length, key) = read_zigzag::<INT_SIZE_MAX>(start, key_length)?;
    require(length & u64::from(rules.needs_key) == 0)?;
    let value_length = key + nullable_size(length);
    let (length, value) = read_zigzag::<INT_SIZE_MAX>(record, value_length)?;
    let header_count = value + nullable_size(length);
    require(ends_with_headers(record, header_count))?;
    let timestamp = (header.base_timestamp).wrapping_add(unzigzag64(timestamp_delta));
    // Most records repeat the largest timestamp, which is known to be allowed.
    if timestamp != summary.max_timestamp {
        require(rules.allows_timestamp(timestamp))?;
        summary.include(index, timestamp);
    }
    Some(Layout {
        offset_delta,
        key,
        value_length,
        value,
        header_count,
        size: record.len(),
    })
}

/// Counts the records after the first, valid one of `bytes` that have its layout and timestamp, the
/// next offset deltas and valid headers. `count_max` must not reach into the next group. Returns
/// `None` if the fields to compare do not fit their words.
#[inline(never)]
fn count_repeats(bytes: &[u8], layout: &Layout, count_max: usize) -> Option<usize> {
    let read_words = |record: &[u8]| {
        let start = u64::from_le_bytes(*record.first_chunk()?);
        let value_length = u32::from_le_bytes(*record.get(layout.value_length..)?.first_chunk()?);
        Some((start, value_length))
    };
    let start_mask = u64::MAX >> (8 * size_of::<u64>().checked_sub(layout.key)?);
    let length_mask = u32::MAX >> (8 * (size_of::<u32>() - (layout.value - layout.value_length)));
    let (first, mut rest) = bytes.split_at_checked(layout.size)?;
    let (mut expected_start, expected_length) = read_words(first)?;
    let mut count = 0;
    while count < count_max
        && let Some((record, after)) = rest.split_at_checked(layout.size)
    {
        expected_start += 2 << (8 * layout.offset_delta);
        let (start, value_length) = read_words(record)?;
        if (start ^ expected_start) & start_mask != 0
            || (value_length ^ expected_length) & length_mask != 0
            || !ends_with_headers(record, layout.header_count)
        {
            break;
        }
        rest = after;
        count += 1;
    }
    Some(count)
}

/// Returns whether `record` holds exactly a header count and its headers from `position` on.
#[inline(always)]
fn ends_with_headers(record: &[u8], position: usize) -> bool {
    if position + 1 == record.len() {
        return record[position] == 0;
    }
    skip_headers(record, position) == Some(record.len())
}

/// Returns the position after the headers whose count is at `position`.
#[inline(always)]
fn skip_headers(record: &[u8], position: usize) -> Option<usize> {
    let (count, mut position) = read_zigzag::<INT_SIZE_MAX>(record, position)?;
    require(count & 1 == 0)?;
    for _ in 0..count / 2 {
        let (length, key) = read_zigzag::<INT_SIZE_MAX>(record, position)?;
        require(length & 1 == 0)?;
        let (length, value) = read_zigzag::<INT_SIZE_MAX>(record, key + length as usize / 2)?;
        position = value + nullable_size(length);
    }
    Some(position)
}

/// Returns the size of a key or value. Any negative length is null.
#[inline(always)]
fn nullable_size(zigzag: u64) -> usize {
    if zigzag & 1 == 0 {
        zigzag as usize / 2
    } else {
        0
    }
}

/// Reads a varint of at most `SIZE_MAX` bytes. Returns its zigzag form and the position after it.
#[inline(always)]
fn read_zigzag<const SIZE_MAX: usize>(bytes: &[u8], position: usize) -> Option<(u64, usize)> {
    let first = u64::from(*bytes.get(position)?);
    if first < 0x80 {
        return Some((first, position + 1));
    }
    let second = u64::from(*bytes.get(position + 1)?);
    // Each subtraction clears the continuation bit of the previous byte.
    let mut value = first - 0x80 + (second << 7);
    if second < 0x80 {
        return Some((value, position + 2));
    }
    cold_path();
    for index in 2..SIZE_MAX {
        let byte = u64::from(*bytes.get(position + index)?);
        value = value - (1 << (7 * index)) + (byte << (7 * index));
        if byte < 0x80 {
            return Some((value, position + index + 1));
        }
    }
    None
}

#[inline(always)]
fn require(condition: bool) -> Option<()> {
    if condition {
        return Some(());
    }
    cold_path();
    None
}
