//! Sizes and paces the segment writes of batches that the journal already has.

use std::cell::Cell;

use super::release::KEPT_DIVISOR;
use crate::log::segment::align_down;
use crate::log::write::writer::WRITE_SIZE_MAX;

const GATHERED_SIZE_MIN: u64 = 64 << 10;

pub(in crate::log) struct Gathering {
    ring_size: u64,
    write_size: Cell<u64>,
    /// The bytes that gathered writes may still take.
    credit: Cell<u64>,
}

impl Gathering {
    pub(super) fn new(ring_size: u64) -> Gathering {
        let gathering = Gathering {
            ring_size,
            write_size: Cell::new(0),
            credit: Cell::new(0),
        };
        gathering.share_among(1);
        gathering
    }

    /// Returns the bytes that a log gathers for one write.
    pub(super) fn write_size(&self) -> u64 {
        self.write_size.get()
    }

    /// Chooses the write size with which `log_count` logs keep ahead of the ring's releases.
    pub(super) fn share_among(&self, log_count: usize) {
        let size = align_down(self.ring_size / KEPT_DIVISOR * 3 / 4 / log_count.max(1) as u64);
        self.write_size
            .set(size.clamp(GATHERED_SIZE_MIN, WRITE_SIZE_MAX));
    }

    /// Lets gathered writes proceed a quarter faster than appends. Logs that fill at the same pace
    /// would otherwise all write at once, ahead of the next commits.
    pub(super) fn appended(&self, size: u64) {
        self.credit
            .update(|it| it.min(WRITE_SIZE_MAX) + size + size / 4);
    }

    pub(in crate::log) fn allows(&self, size: u64) -> bool {
        size <= self.credit.get()
    }

    pub(in crate::log) fn submitted(&self, size: u64) {
        self.credit.update(|it| it - size);
    }
}
