//! Acknowledges the batches of kill-safe logs at the rate of their second writes.
//!
//! Otherwise producers would fill the ring, and every log would wait until all are written.

use ringlog_io::OPERATION_SIZE_MAX;

use super::{Arrival, Scheduler};

impl<L: Clone> Scheduler<L> {
    /// Returns whether new batches of busy kill-safe logs must wait.
    pub(super) fn is_paced(&self) -> bool {
        self.settings.paces_kill_safe_logs && (!self.paced.is_empty() || self.is_lagging())
    }

    pub(super) fn pace(&mut self, arrival: Arrival) {
        if !self.pass_if_quiet(&arrival) {
            self.counts.paced_size += arrival.bytes.end - arrival.bytes.start;
            self.paced.push_back(arrival);
        }
    }

    /// Places the oldest paced batches. It takes only a few, so that the next step sees what they
    /// have added to the backlogs and the ring.
    ///
    /// Power-safe logs can keep the second writes lagging, so each of their placements lets as many
    /// paced bytes follow.
    pub(super) fn admit_paced(&mut self) {
        if self.totals.paced == 0 {
            self.paced.clear();
            self.paced_credit = 0;
            return;
        }
        if self.awaits_ring_space || (self.paced_credit == 0 && self.is_lagging()) {
            return;
        }
        let left_size = self.totals.paced.saturating_sub(OPERATION_SIZE_MAX);
        let paced_size = self.totals.paced;
        while self.totals.paced > left_size {
            let arrival = self.paced.pop_front().expect("paced bytes are queued");
            self.journal(arrival.slot, arrival.bytes.end);
        }
        let placed_size = paced_size - self.totals.paced;
        self.paced_credit = self.paced_credit.saturating_sub(placed_size);
        self.passed_size = 0;
    }
}
