//! Zeros that are written ahead are most of what is written: they take no memory, and nobody looks
//! through them.

use std::borrow::Cow;

use bytes::Bytes;

/// As many as one write of zeros has.
pub(super) static ZEROS: [u8; 256 << 10] = [0; 256 << 10];

/// So many zeros.
pub(in crate::io) fn zeros(size: usize) -> Cow<'static, [u8]> {
    match ZEROS.get(..size) {
        Some(zeros) => Cow::Borrowed(zeros),
        None => Cow::Owned(vec![0; size]),
    }
}

/// Whether these bytes are a part of [`ZEROS`].
pub(super) fn are_known(bytes: &Bytes) -> bool {
    ZEROS.as_ptr_range().contains(&bytes.as_ptr())
}
