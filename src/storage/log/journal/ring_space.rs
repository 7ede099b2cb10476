//! The free space of a ring, and how much of it is prepared for writes.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use ringlog_protocol::types::Monotonic;

use crate::log::segment::{align_down, align_up};

/// A ring is prepared in steps between these fractions of its size. A choice: small steps save
/// memory under a light load, and large ones keep ahead of a heavy one.
const STEP_DIVISOR_MAX: u64 = 128;
const STEP_DIVISOR_MIN: u64 = 8;

/// The step doubles if the last one lasted less than the first time beyond its preparation, and
/// halves after the second. Both grow with that preparation, which takes seconds on a slow disk.
/// The times are a choice, with the same trade-off.
const STEP_TIME_MIN: Duration = Duration::from_millis(50);
const STEP_TIME_MAX: Duration = Duration::from_millis(500);

/// Paced batches leave these fractions of a ring free, and prepared, for quiet logs. A release is
/// always due before the first is reached. The second is a choice: more holds paced batches back
/// for more preparations.
const FREE_DIVISOR: u64 = 8;
const PREPARED_DIVISOR: u64 = 32;

/// Positions in one ring.
///
/// **Invariant:** `start <= head <= min(prepared, start + size)`.
#[derive(Default)]
pub(super) struct RingSpace {
    size: Cell<u64>,
    /// The bytes at the ring's beginning that have blocks.
    allocated_size: Cell<u64>,
    /// Space before it may be reused (rule 13).
    pub(super) start: Cell<u64>,
    pub(super) head: Cell<u64>,
    /// Below this position the blocks exist and, in the cached ring, the pages are writable.
    pub(super) prepared: Cell<u64>,
    pub(super) is_preparing: Cell<bool>,
    step: Cell<u64>,
    /// When the preparation of the last step began and ended.
    began_at: Cell<Monotonic>,
    ended_at: Cell<Monotonic>,
}

impl RingSpace {
    pub(super) fn new(size: u64) -> RingSpace {
        assert_eq!(size, align_down(size), "a ring has whole units");
        RingSpace {
            size: Cell::new(size),
            step: Cell::new(align_up(size / STEP_DIVISOR_MAX)),
            ..RingSpace::default()
        }
    }

    pub(super) fn size(&self) -> u64 {
        self.size.get()
    }

    /// Continues an empty ring at `start`, where a lap of the new size begins.
    pub(super) fn restart(&self, size: u64, start: u64) {
        assert!(size > self.size() && start.is_multiple_of(size) && start > self.head.get());
        self.size.set(size);
        for position in [&self.start, &self.head, &self.prepared] {
            position.set(start);
        }
    }

    /// Returns whether `size` bytes fit only after a release. Their last unit may be written whole.
    fn is_full(&self, size: usize) -> bool {
        align_up(self.head.get() + size as u64) > align_down(self.start.get()) + self.size()
    }

    /// Returns whether little space is left until a release or the running preparation ends.
    pub(super) fn awaits_space(&self) -> bool {
        let prepared_size = self.prepared.get() - self.head.get();
        self.is_full((self.size() / FREE_DIVISOR) as usize)
            || (self.is_preparing.get() && prepared_size < self.size() / PREPARED_DIVISOR)
    }

    pub(super) fn release_to(&self, start: u64) {
        assert!((self.start.get()..=self.head.get()).contains(&start));
        self.start.set(start);
    }

    /// Takes `size` bytes and returns their position.
    pub(super) fn take(&self, size: usize) -> Option<u64> {
        let position = self.head.get();
        let end = position + size as u64;
        if self.is_full(size) {
            return None;
        }
        if end > self.prepared.get() {
            self.resize_step(self.step.get().max(size as u64) * 2);
            return None;
        }
        self.head.set(end);
        Some(position)
    }

    pub(super) fn needs_preparing(&self) -> bool {
        self.prepared.get() - self.head.get() < self.step.get() && !self.is_preparing.get()
    }

    /// Returns whether the ring has no blocks for `position` yet.
    pub(super) fn is_new(&self, position: u64) -> bool {
        position % self.size() >= self.allocated_size.get()
    }

    /// Notes that the positions of [`RingSpace::next_range`] are prepared.
    pub(super) fn extend(&self, range: Range<u64>, now: Monotonic) {
        self.ended_at.set(now);
        let end_in_ring = (range.end - 1) % self.size() + 1;
        self.allocated_size.update(|it| it.max(end_in_ring));
        self.prepared.set(range.end);
    }

    /// Counts all blocks as prepared, for a ring that needs nothing else.
    pub(super) fn skip_allocated(&self) {
        let prepared = self.prepared.get();
        let allocated_size = self.allocated_size.get();
        if allocated_size == self.size() {
            self.prepared.set(u64::MAX);
        } else {
            self.prepared
                .set(prepared - prepared % self.size() + allocated_size);
        }
    }

    /// Returns the positions to prepare next. They do not wrap around, and all or none are new.
    pub(super) fn next_range(&self, now: Monotonic) -> Range<u64> {
        let busy = self.ended_at.get().since(self.began_at.get());
        let idle = now.since(self.ended_at.get());
        self.began_at.set(now);
        self.ended_at.set(now);
        let from = self.prepared.get();
        if from > 0 && idle < STEP_TIME_MIN + busy {
            self.resize_step(self.step.get() * 2);
        } else if idle > STEP_TIME_MAX + 4 * busy {
            self.resize_step(self.step.get() / 2);
        }
        let limit = if self.is_new(from) {
            self.size()
        } else {
            self.allocated_size.get()
        };
        from..from + self.step.get().min(limit - from % self.size())
    }

    fn resize_step(&self, step: u64) {
        let step = step.clamp(
            self.size() / STEP_DIVISOR_MAX,
            self.size() / STEP_DIVISOR_MIN,
        );
        self.step.set(align_up(step));
    }
}
