//! Buffers for disk writes.

use std::borrow::Cow;
use std::ops::Range;

use bytes::Bytes;

use super::{WRITE_UNIT, uring};

/// A copy of fewer bytes costs less than another segment of the disk's request.
const SHARED_SIZE_MIN: usize = 16 << 10;

/// An aligned buffer for one write. Its size is a multiple of [`WRITE_UNIT`].
/// One that was not [filled](BufferFiller) starts as zeros (fresh DMA memory is not zeroed by
/// itself).
///
/// A write takes ownership and returns the buffer afterwards, so it cannot change while in flight.
pub struct WriteBuffer {
    pub(crate) side: BufferSide,
}

pub(crate) enum BufferSide {
    Uring(uring::DmaMemory),
    /// Borrows shared zeros until it is first modified.
    Sim(Cow<'static, [u8]>),
}

impl BufferSide {
    fn size(&self) -> usize {
        match self {
            BufferSide::Uring(memory) => memory.size(),
            BufferSide::Sim(memory) => memory.len(),
        }
    }
}

impl WriteBuffer {
    /// Size in bytes.
    pub fn size(&self) -> usize {
        self.side.size()
    }

    /// Returns the bytes that [`BufferFiller::extend_shared`] has not copied.
    pub(crate) fn shared_size(&self) -> usize {
        match &self.side {
            BufferSide::Uring(memory) => memory.shared_size(),
            BufferSide::Sim(_) => 0,
        }
    }

    /// Returns the last unit, which must have been only partly filled.
    #[doc(hidden)]
    pub fn last_unit(&self) -> &[u8] {
        let from = self.size() - WRITE_UNIT;
        match &self.side {
            BufferSide::Uring(memory) => memory.suffix(from),
            BufferSide::Sim(memory) => &memory[from..],
        }
    }

    pub fn as_slice(&self) -> &[u8] {
        match &self.side {
            BufferSide::Uring(memory) => memory.as_slice(),
            BufferSide::Sim(memory) => memory,
        }
    }

    pub fn as_mut_slice(&mut self) -> &mut [u8] {
        match &mut self.side {
            BufferSide::Uring(memory) => memory.as_mut_slice(),
            BufferSide::Sim(memory) => memory.to_mut(),
        }
    }
}

impl std::fmt::Debug for WriteBuffer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "WriteBuffer({} bytes)", self.size())
    }
}

/// A [`WriteBuffer`] that is being filled from its start, without having been zeroed before: that
/// would touch all of it twice.
pub struct BufferFiller {
    pub(crate) side: BufferSide,
    filled: usize,
}

impl BufferFiller {
    pub(crate) fn new(side: BufferSide) -> BufferFiller {
        BufferFiller { side, filled: 0 }
    }

    /// Fills a buffer that was used before.
    pub fn refill(buffer: WriteBuffer) -> BufferFiller {
        BufferFiller::new(buffer.side)
    }

    /// Size of the whole buffer in bytes.
    pub fn size(&self) -> usize {
        self.side.size()
    }

    /// Returns the number of bytes appended so far.
    pub fn filled(&self) -> usize {
        self.filled
    }

    /// Appends bytes.
    ///
    /// # Panics
    /// The bytes do not fit.
    pub fn extend(&mut self, bytes: &[u8]) {
        let end = self.filled + bytes.len();
        assert!(end <= self.size(), "more bytes than the buffer holds");
        match &mut self.side {
            BufferSide::Uring(memory) => memory.put(self.filled, bytes),
            BufferSide::Sim(memory) => memory.to_mut()[self.filled..end].copy_from_slice(bytes),
        }
        self.filled = end;
    }

    /// Appends a range of `bytes`. If it has the same position within a unit as in the buffer, its
    /// whole units are written from where they are. Such a buffer cannot be read or filled again.
    #[doc(hidden)]
    pub fn extend_shared(&mut self, bytes: &Bytes, mut range: Range<usize>) {
        let at = self.filled.next_multiple_of(WRITE_UNIT);
        let from = range.start + (at - self.filled);
        let size = range.end.saturating_sub(from) / WRITE_UNIT * WRITE_UNIT;
        if size >= SHARED_SIZE_MIN
            && (bytes.as_ptr().addr() + from).is_multiple_of(WRITE_UNIT)
            && let BufferSide::Uring(memory) = &mut self.side
        {
            memory.put(self.filled, &bytes[range.start..from]);
            memory.share(at, bytes.slice(from..from + size));
            (self.filled, range.start) = (at + size, from + size);
        }
        self.extend(&bytes[range]);
    }

    /// Returns the buffer, with its unfilled rest zeroed.
    pub fn finish(mut self) -> WriteBuffer {
        let filled = self.filled;
        match &mut self.side {
            BufferSide::Uring(memory) => memory.put_zeros(filled),
            BufferSide::Sim(memory) => memory.to_mut()[filled..].fill(0),
        }
        WriteBuffer { side: self.side }
    }
}

const _: () = assert!(WRITE_UNIT.is_power_of_two());

impl WriteBuffer {
    pub(crate) fn check_size(size: usize) {
        assert!(
            size > 0 && size.is_multiple_of(WRITE_UNIT),
            "a write buffer of {size} bytes is not a multiple of {}",
            WRITE_UNIT
        );
    }
}
