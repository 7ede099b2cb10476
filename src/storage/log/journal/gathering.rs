//! Sizes and paces the segment writes of batches that the journal already has.

use std::cell::Cell;

use super::release::KEPT_DIVISOR;
use crate::log::segment::{WRITE_SIZE_MAX, align_down};

const GATHERED_SIZE_MIN: u64 = 64 << 10;

/// Bounds on these writes.
struct Limits {
    write_size_max: u64,
    /// The bytes that may start at once after a pause.
    credit_max: u64,
}

const USUAL: Limits = Limits {
    write_size_max: WRITE_SIZE_MAX,
    credit_max: WRITE_SIZE_MAX,
};

/// While acknowledgements wait for the writes, they are smaller and catch up after each wait for
/// the window. The backlog would otherwise grow until a release demands all of it at once.
const BEHIND: Limits = Limits {
    write_size_max: WRITE_SIZE_MAX / 2,
    credit_max: 8 * WRITE_SIZE_MAX,
};

pub(in crate::log) struct Gathering {
    first_ring_size: u64,
    ring_size: Cell<u64>,
    /// The write size for which the rings have grown.
    efficient_size: Cell<u64>,
    write_size: Cell<u64>,
    /// The bytes that gathered writes may still take.
    credit: Cell<u64>,
    /// The disk counts as behind until this many more bytes are appended.
    behind_size: Cell<u64>,
}

impl Gathering {
    pub(super) fn new(ring_size: u64) -> Gathering {
        let gathering = Gathering {
            first_ring_size: ring_size,
            ring_size: Cell::new(ring_size),
            efficient_size: Cell::new(0),
            write_size: Cell::new(0),
            credit: Cell::new(0),
            behind_size: Cell::new(0),
        };
        gathering.share_among(1);
        gathering
    }

    pub(super) fn resize(&self, ring_size: u64, efficient_size: u64) {
        self.ring_size.set(ring_size);
        self.efficient_size.set(efficient_size);
    }

    /// Returns the bytes that a log gathers for one write.
    pub(super) fn write_size(&self) -> u64 {
        self.write_size.get().min(self.limits().write_size_max)
    }

    /// Notes that an acknowledgement waits for gathered writes, as more will during this lap.
    pub(super) fn fell_behind(&self) {
        self.behind_size.set(self.ring_size.get());
    }

    fn limits(&self) -> Limits {
        if self.behind_size.get() > 0 {
            BEHIND
        } else {
            USUAL
        }
    }

    /// Chooses the write size with which `log_count` logs keep ahead of the ring's releases. Grown
    /// rings gather no more than is efficient, or the disk would be idle while they fill.
    pub(super) fn share_among(&self, log_count: usize) {
        let share = |ring_size: u64| ring_size / KEPT_DIVISOR * 3 / 4 / log_count.max(1) as u64;
        let grown_size = share(self.ring_size.get()).min(self.efficient_size.get());
        let size = align_down(share(self.first_ring_size).max(grown_size));
        self.write_size.set(size.max(GATHERED_SIZE_MIN));
    }

    /// Lets gathered writes proceed a quarter faster than appends. Logs that fill at the same pace
    /// would otherwise all write at once, ahead of the next commits.
    pub(super) fn appended(&self, size: u64) {
        self.credit
            .update(|it| it.min(self.limits().credit_max) + size + size / 4);
        self.behind_size.update(|it| it.saturating_sub(size));
    }

    pub(in crate::log) fn allows(&self, size: u64) -> bool {
        size <= self.credit.get()
    }

    pub(in crate::log) fn submitted(&self, size: u64) {
        self.credit.update(|it| it - size);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grown_rings_gather_efficient_writes_and_no_larger_ones() {
        let gathering = Gathering::new(32 << 20);
        gathering.resize(256 << 20, 96 << 10);
        let sizes = [16, 500, 1200, 5000].map(|count| {
            gathering.share_among(count);
            gathering.write_size() >> 10
        });
        assert_eq!(sizes, [768, 96, 80, 64]);
    }

    #[test]
    fn writes_are_smaller_and_catch_up_for_one_lap_after_the_disk_fell_behind() {
        let gathering = Gathering::new(32 << 20);
        let after_20_mib = || {
            (0..160).for_each(|_| gathering.appended(128 << 10));
            (gathering.write_size() >> 10, gathering.allows(8 << 20))
        };
        assert_eq!(after_20_mib(), (1024, false));
        gathering.fell_behind();
        assert_eq!(after_20_mib(), (512, true));
        assert_eq!(after_20_mib(), (1024, false));
    }
}
