//! Replaces invalid UTF-8 in strings with U+FFFD, as Kafka does.
//!
//! The decoder accepts only UTF-8, so a body with an invalid string is copied first, with its
//! strings repaired and their lengths corrected. Valid bodies are never copied.

use std::ops::Range;

use super::gather::varint;
use super::length_check::STRING_SIZE_MAX;

/// Decodes `bytes`. The result is truncated if it has outgrown a protocol string.
pub(super) fn decode_lossy(bytes: &[u8]) -> String {
    let mut text = String::from_utf8_lossy(bytes).into_owned();
    text.truncate(text.floor_char_boundary(STRING_SIZE_MAX));
    text
}

/// Returns how many bytes a body may grow by when a string of `size` bytes is repaired. Each byte
/// may become three, and the lengths of the string and of enclosing tagged fields may widen.
pub(super) const fn growth_max(size: usize) -> usize {
    2 * size + 8
}

/// A copy of a body, built while the body is walked. Positions are those of the original.
pub(super) struct RepairedBody<'a> {
    original: &'a [u8],
    /// The position up to which the original has been copied or replaced.
    position: usize,
    copy: Vec<u8>,
}

impl<'a> RepairedBody<'a> {
    pub(super) fn new(original: &'a [u8], growth_max: usize) -> RepairedBody<'a> {
        RepairedBody {
            original,
            position: 0,
            copy: Vec::with_capacity(original.len() + growth_max),
        }
    }

    /// Replaces the string at `field`, which includes its length, with the repaired `text`.
    pub(super) fn replace_string(&mut self, field: Range<usize>, text: &[u8], is_compact: bool) {
        self.skip(field);
        let text = decode_lossy(text);
        if is_compact {
            self.copy.extend(varint(text.len() as u32 + 1))
        } else {
            self.copy.extend((text.len() as i16).to_be_bytes())
        }
        self.copy.extend_from_slice(text.as_bytes());
    }

    /// Omits the size of a tagged field. Pass the result to [`RepairedBody::end_tagged_field`].
    pub(super) fn begin_tagged_field(&mut self, size: Range<usize>) -> usize {
        self.skip(size);
        self.copy.len()
    }

    /// Inserts the new size of the tagged field that ends at `end`.
    pub(super) fn end_tagged_field(&mut self, begun: usize, end: usize) {
        self.skip(end..end);
        let size = varint((self.copy.len() - begun) as u32);
        self.copy.splice(begun..begun, size);
    }

    /// Returns the copy of a body that ends at `end`.
    pub(super) fn finish(mut self, end: usize) -> Vec<u8> {
        self.skip(end..end);
        self.copy
    }

    /// Copies everything before `range`, and continues after it.
    fn skip(&mut self, range: Range<usize>) {
        let unchanged = &self.original[self.position..range.start];
        self.copy.extend_from_slice(unchanged);
        self.position = range.end;
    }
}
