//! The budget for blocks that one shard allocates ahead of its logs' writes in a log directory.

use std::cell::Cell;

use crate::log::segment::Segment;

pub(super) struct AheadBudget {
    size_max: u64,
    used_size: Cell<u64>,
}

impl AheadBudget {
    pub(super) fn new(size_max: u64) -> AheadBudget {
        AheadBudget {
            size_max,
            used_size: Cell::new(0),
        }
    }

    pub(super) fn free_size(&self) -> u64 {
        self.size_max.saturating_sub(self.used_size.get())
    }

    /// Returns the equal share of one of `log_count` logs.
    pub(super) fn size_per_log(&self, log_count: usize) -> u64 {
        self.size_max / log_count.max(1) as u64
    }

    /// Charges the budget with `size` more bytes of `segment`.
    pub(super) fn add(&self, segment: &Segment, size: u64) {
        segment.ahead_size.update(|it| it + size);
        self.used_size.update(|it| it + size);
    }

    /// Refunds all but `size` of the bytes that `segment` has of the budget.
    pub(super) fn keep(&self, segment: &Segment, size: u64) {
        let freed = segment.ahead_size.get().saturating_sub(size);
        segment.ahead_size.update(|it| it - freed);
        self.used_size.update(|it| it - freed);
    }
}
