//! Shared zeros. Most written data is zeros ahead of appends, which then need no memory and no
//! scan.

use std::borrow::Cow;

use bytes::Bytes;

/// The size of one write of zeros.
pub(super) static ZEROS: [u8; 256 << 10] = [0; 256 << 10];

/// Returns `size` zeros.
pub(crate) fn zeros(size: usize) -> Cow<'static, [u8]> {
    match ZEROS.get(..size) {
        Some(zeros) => Cow::Borrowed(zeros),
        None => Cow::Owned(vec![0; size]),
    }
}

/// Whether these bytes are a part of [`ZEROS`].
pub(super) fn are_known(bytes: &Bytes) -> bool {
    ZEROS.as_ptr_range().contains(&bytes.as_ptr())
}
