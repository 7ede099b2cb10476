//! Passes events to the scheduler of a log directory, and publishes its figures.

pub(super) mod unwritten;

use std::cell::{Ref, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;

use ringlog_config::FULL_BUDGET_SHARDS_MAX;
use ringlog_io::Notify;
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::types::Monotonic;

use super::shared_disk::{Doubt, Estimate, SharedDisk};
use crate::log::coverage_point::WritePath;
use crate::log::directory_io::DirectoryIo;
use crate::log::log::LogInner;
use crate::log::schedule::{FixedRoute, Scheduler, Settings};
use crate::log::{StatedLimits, UnwrittenBytes};
use unwritten::OwnUnwritten;

type LogScheduler = Scheduler<Weak<LogInner>>;

pub(super) struct SchedulingOptions {
    pub(super) stated_limits: StatedLimits,
    pub(super) measures_disk: bool,
    pub(super) fixed_route: Option<FixedRoute>,
    pub(super) is_unpaced: bool,
    pub(super) write_window_max: usize,
}

/// One shard's scheduler in one log directory.
pub struct Scheduling {
    directory: Rc<DirectoryIo>,
    unwritten: OwnUnwritten,
    scheduler: RefCell<LogScheduler>,
    pub(super) changed: Notify,
    pub(super) disk: SharedDisk,
    /// It may measure the disk under load. A fixed route could not be held back for that.
    measures_again: bool,
}

impl Scheduling {
    pub(super) fn new(
        directory: &Rc<DirectoryIo>,
        disk: SharedDisk,
        unwritten: UnwrittenBytes,
        options: SchedulingOptions,
    ) -> Scheduling {
        let reactor = directory.reactor();
        let estimate = disk.estimate_or(Estimate {
            stated: options.stated_limits,
            ..Estimate::default()
        });
        let settings = Settings {
            sizes: estimate.sizes(),
            route: options.fixed_route,
            paces_kill_safe_logs: !options.is_unpaced,
            window_max: options.write_window_max as u64,
            shard_count: reactor.shard_count().min(FULL_BUDGET_SHARDS_MAX) as u64,
            ring_size: 0,
            is_journal_free: false,
        };
        Scheduling {
            scheduler: RefCell::new(Scheduler::new(settings, Arc::clone(&disk.round))),
            changed: Notify::new(),
            directory: Rc::clone(directory),
            unwritten: OwnUnwritten::new(reactor.clone(), unwritten),
            disk,
            measures_again: options.measures_disk && options.fixed_route.is_none(),
        }
    }

    pub(super) fn scheduler(&self) -> Ref<'_, LogScheduler> {
        self.scheduler.borrow()
    }

    /// Tells the scheduler of an event. Its orders follow after what runs now, so that appends
    /// which arrive together share a write.
    pub(super) fn schedule<T>(&self, event: impl FnOnce(&mut LogScheduler) -> T) -> T {
        let scheduler = &mut *self.scheduler.borrow_mut();
        let outcome = event(scheduler);
        self.unwritten.update(scheduler.totals());
        self.changed.notify_all();
        outcome
    }

    /// Wakes the scheduler if it has paced batches, which may wait for that space.
    pub(super) fn ring_space_added(&self) {
        if self.scheduler().totals().paced > 0 {
            self.changed.notify_all();
        }
    }

    pub fn window_size(&self) -> usize {
        self.scheduler().window() as usize
    }

    /// Brings the metrics of the disk and of the scheduler up to date, and its sizes.
    pub fn report_traffic(&self) {
        let now = self.directory.reactor().recent();
        let counts = self.scheduler.borrow_mut().take_counts();
        let transfers = self.directory.disk().take_transfers();
        let sizes = self.disk.count(transfers, &counts, now);
        self.scheduler.borrow_mut().set_sizes(sizes);
        self.directory
            .metrics()
            .count(Counter::DiskRounds, counts.round_count);
        (0..counts.round_count)
            .for_each(|_| self.directory.coverage().count_path(|| WritePath::Round));
        (self.directory.metrics()).count(Counter::JournalPacedBytes, counts.paced_size);
    }

    /// Returns a doubt if this shard must measure the disk again.
    pub(super) fn take_doubt(&self, now: Monotonic) -> Option<Doubt> {
        self.measures_again.then(|| self.disk.take_doubt(now))?
    }

    /// Returns the counter of appended bytes that the disk has not written yet.
    pub(super) fn unwritten(&self) -> &OwnUnwritten {
        &self.unwritten
    }
}
