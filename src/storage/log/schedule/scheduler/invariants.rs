//! Checks that a scheduler's totals and queues agree with its logs.

use super::{Phase, Scheduler, Slot};
use crate::log::schedule::write_state::Totals;

/// A check visits each log only up to this many slots, so that it does not slow tests of many logs.
const VISITED_COUNT_MAX: usize = 32;

impl<L: Clone> Scheduler<L> {
    /// Panics if an invariant is broken. They hold between any two calls until [`Self::close`].
    /// Each log's own invariants are checked after each of its events, in release builds too.
    pub(in crate::log::schedule) fn check_invariants(&self) {
        assert!(
            self.totals.waiting == 0 || !self.arrived.is_empty() || !self.waiting.is_empty(),
            "unplaced bytes are in a queue"
        );
        assert!(
            self.totals.paced == 0 || !self.arrived.is_empty() || !self.paced.is_empty(),
            "paced bytes are in a queue"
        );
        assert!(
            self.deferred_syncs.is_empty() || self.phase.defers_syncs(),
            "syncs are deferred only until the round is written"
        );
        assert!(
            self.phase == Phase::Idle || self.round_number > 0,
            "a shard in a round has joined it"
        );
        assert!(
            self.published <= self.round.in_flight(),
            "the disk's load includes this shard's"
        );
        if self.entries.len() <= VISITED_COUNT_MAX {
            self.check_logs();
        }
    }

    fn check_logs(&self) {
        let mut totals = Totals::default();
        let mut free_count = 0;
        let mut queued_count = 0;
        let mut large_backlog_count = 0;
        for (index, entry) in self.entries.iter().enumerate() {
            let Some(entry) = entry else {
                free_count += 1;
                continue;
            };
            totals.replace(Totals::default(), entry.state.totals());
            queued_count += usize::from(entry.is_queued);
            large_backlog_count += usize::from(entry.has_large_backlog);
            assert!(
                !entry.state.needs_sync() || self.deferred_syncs.contains(&Slot(index)),
                "a due sync is ordered or deferred"
            );
            let ends = entry.state.ends();
            assert!(
                ends.written.bytes == ends.submitted || self.writing_size > 0,
                "running writes count against the window"
            );
        }
        assert_eq!(self.totals, totals, "the totals are the sum of the logs");
        assert!(
            self.free.len() == free_count
                && self.free.iter().all(|it| self.entries[it.0].is_none()),
            "the free list has the unused slots"
        );
        assert!(
            self.write_queue.len() == queued_count
                && self.write_queue.iter().all(|it| self.entry(*it).is_queued),
            "the write queue has the logs that are marked as queued"
        );
        let is_marked = |slot: &Slot| self.entry(*slot).has_large_backlog;
        assert!(
            self.large_backlogs.len() == large_backlog_count
                && self.large_backlogs.iter().all(is_marked),
            "the backlog queue has the logs that are marked as large"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use ringlog_protocol::types::Monotonic;

    use super::*;
    use crate::log::schedule::tests::cloud_volume_settings;
    use crate::log::schedule::{Safety, WriteState};

    const SLOT: Slot = Slot(0);
    const SIZE: u64 = 4096;

    type Fault = fn(&mut Scheduler<()>);

    fn submit(scheduler: &mut Scheduler<()>) {
        scheduler.change(SLOT, |it| it.demand_write(SIZE));
        scheduler.submitted(SLOT, SIZE, Some(1), 0);
    }

    #[test]
    fn each_broken_invariant_is_reported() {
        let faults: [(&str, Fault); 10] = [
            ("unplaced bytes", |it| it.arrived.clear()),
            ("syncs are deferred", |it| it.deferred_syncs.extend([SLOT])),
            ("has joined", |it| it.phase = Phase::Writing),
            ("the disk's load", |it| it.published += 1),
            ("a due sync", |it| {
                submit(it);
                it.completed(SLOT, 0..SIZE, false, Default::default());
                it.apply(SLOT, |state| state.demand_sync(SIZE));
            }),
            ("running writes", |it| {
                submit(it);
                it.writing_size = 0;
            }),
            ("the totals", |it| it.entry_mut(SLOT).state.place(SIZE)),
            ("the free list", |it| it.free.push(SLOT)),
            ("the write queue", |it| it.entry_mut(SLOT).is_queued = true),
            ("the backlog queue", |it| it.large_backlogs.push_back(SLOT)),
        ];
        for (expected, fault) in faults {
            let mut scheduler = Scheduler::new(cloud_volume_settings(), Default::default());
            scheduler.insert((), WriteState::new(0, Safety::PowerLoss));
            scheduler.append(SLOT, SIZE, 1, Monotonic(1));
            scheduler.check_invariants();
            fault(&mut scheduler);
            let checked = catch_unwind(AssertUnwindSafe(|| scheduler.check_invariants()));
            let panic = checked.expect_err(expected);
            let formatted = panic.downcast_ref::<String>().map(String::as_str);
            let message = formatted.or(panic.downcast_ref::<&str>().copied()).unwrap();
            assert!(message.contains(expected), "{expected}: {message}");
        }
    }
}
