//! Tells the scheduler of a log directory what happens, and runs the task that asks it for orders.

use std::cell::{Ref, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::or;
use ringlog_base::metrics::ShardCounter;
use ringlog_base::types::Monotonic;
use ringlog_runtime::io::{Notify, Reactor};
use ringlog_settings::config::FULL_BUDGET_SHARDS_MAX;

use super::shared_disk::{SAMPLE_TIME, SharedDisk};
use super::{committer, placing, writer};
use crate::log::journal::Journals;
use crate::log::landmark::WritePath;
use crate::log::log::LogInner;
use crate::log::schedule::{Alarm, DiskSizes, Ends, Order, Scheduler, Settings, WriteState};
use crate::log::{DirectoryOptions, Log, LogDirectory, LogError};

type LogScheduler = Scheduler<Weak<LogInner>>;

/// One shard's scheduler in one log directory.
pub(in crate::log) struct Scheduling {
    scheduler: RefCell<LogScheduler>,
    pub(in crate::log) changed: Notify,
    pub(in crate::log) disk: SharedDisk,
}

impl Scheduling {
    pub(in crate::log) fn new(
        reactor: &Reactor,
        options: &DirectoryOptions,
        journals: &Journals,
    ) -> Scheduling {
        let disk = options.shared_disk.clone();
        let sizes = *(disk.sizes).get_or_init(|| DiskSizes::default().with(journals.stated_limits));
        let settings = Settings {
            sizes,
            route: journals.fixed_route,
            paces_kill_safe_logs: !journals.is_unpaced,
            window_max: options.write_window_max as u64,
            shard_count: reactor.shard_count().min(FULL_BUDGET_SHARDS_MAX) as u64,
            ring_size: 0,
            is_journal_free: false,
        };
        Scheduling {
            scheduler: RefCell::new(Scheduler::new(settings, Arc::clone(&disk.round))),
            changed: Notify::new(),
            disk,
        }
    }
}

impl LogDirectory {
    pub(in crate::log) fn scheduler(&self) -> Ref<'_, LogScheduler> {
        self.scheduling().scheduler.borrow()
    }

    /// Tells the scheduler of an event. Its orders follow after what runs now, so that appends
    /// which arrive together share a write.
    pub(in crate::log) fn schedule<T>(&self, event: impl FnOnce(&mut LogScheduler) -> T) -> T {
        let scheduling = self.scheduling();
        let scheduler = &mut *scheduling.scheduler.borrow_mut();
        let outcome = event(scheduler);
        self.unwritten().update(scheduler.totals());
        scheduling.changed.notify_all();
        outcome
    }

    pub fn write_window_size(&self) -> usize {
        self.scheduler().window() as usize
    }

    /// Brings the metrics of the disk and of the scheduler up to date.
    pub fn report_traffic(&self) {
        let (scheduling, now) = (self.scheduling(), self.reactor().recent());
        let counts = scheduling.scheduler.borrow_mut().take_counts();
        let transfers = self.disk().take_transfers();
        scheduling.disk.count(transfers, counts.appended_size, now);
        self.metrics()
            .count(ShardCounter::DiskRounds, counts.round_count);
        (0..counts.round_count).for_each(|_| self.landmarks().count_path(|| WritePath::Round));
        (self.metrics()).count(ShardCounter::JournalPacedBytes, counts.paced_size);
    }
}

/// Carries out the scheduler's orders until the directory stops or fails.
pub(in crate::log) async fn run(directory: LogDirectory) {
    let (scheduling, reactor) = (directory.scheduling(), directory.reactor());
    let mut reported_at = Monotonic(0);
    while !directory.is_stopped() {
        let now = reactor.now();
        while !directory.has_failed()
            && let Some((log, order)) = directory.schedule(|it| it.next(now))
        {
            let log = log.upgrade().expect("a dropped log leaves its scheduler");
            match order {
                Order::Journal(bytes) => writer::journal(&log, bytes, placing::journal),
                Order::Cache(bytes) => writer::journal(&log, bytes, placing::cache),
                Order::Write => writer::write(&log),
                Order::Sync => reactor.spawn(committer::sync(log)).detach(),
            }
        }
        let changed = scheduling.changed.notified();
        directory.tail_budget().evict();
        if now.since(reported_at) >= SAMPLE_TIME / 10 {
            reported_at = now;
            directory.report_traffic();
        }
        let alarm = directory.scheduler().alarm();
        match alarm {
            _ if directory.is_stopped() => {}
            None => changed.await,
            Some(Alarm {
                at,
                round_version: None,
            }) => drop(reactor.timeout(at.since(now), changed).await),
            Some(Alarm {
                at,
                round_version: Some(version),
            }) => {
                let changed = or(changed, scheduling.disk.round.changed_since(version));
                reactor.timeout(at.since(now), changed).await;
            }
        }
    }
    directory.schedule(|it| it.close(reactor.now()));
}

impl LogInner {
    pub(in crate::log) fn write_state(&self) -> Ref<'_, WriteState> {
        Ref::map(self.directory.scheduler(), |it| it.state(self.slot))
    }

    pub(in crate::log) fn ends(&self) -> Ends {
        self.write_state().ends()
    }

    /// Applies an event to the log's part of the scheduler.
    pub(in crate::log) fn schedule<T>(&self, event: impl FnOnce(&mut WriteState) -> T) -> T {
        self.directory.schedule(|it| it.change(self.slot, event))
    }

    /// Notes that something which kept the log from writing has ended.
    pub(in crate::log) fn retry_writes(&self) {
        self.schedule(|_| ());
    }

    /// Waits until the segments have the first `bytes`.
    pub(in crate::log) async fn write_to(&self, bytes: u64) -> Result<(), LogError> {
        self.schedule(|it| it.demand_write(bytes));
        self.wait_until(|it| it.written.bytes >= bytes).await
    }

    /// Waits until the first `bytes` are durable in the segments.
    pub(in crate::log) async fn flush_to(&self, bytes: u64) -> Result<(), LogError> {
        self.write_to(bytes).await?;
        self.schedule(|it| it.demand_sync(bytes));
        self.wait_until(|it| it.synced.bytes >= bytes).await
    }

    /// Starts to flush all that survives a kill.
    pub(in crate::log) fn flush_written(&self) {
        self.schedule(|it| it.demand_sync(it.ends().kill_safe.bytes));
    }

    /// Reports that more of the log survives a kill, and applies `flush.messages` and `flush.ms`.
    pub(in crate::log) fn acknowledge(self: &Rc<Self>) {
        if !self.flushes_before_ack() {
            let (config, ends) = (self.config.borrow(), self.ends());
            if ends.kill_safe.end - ends.power_safe.end >= config.flush_messages {
                self.flush_written();
            } else if config.flush_ms != i64::MAX && !self.flush_timer_armed.replace(true) {
                let (log, reactor) = (Rc::downgrade(self), self.reactor.clone());
                let wait = Duration::from_millis(config.flush_ms.max(0) as u64);
                let flushing = async move {
                    reactor.sleep(wait).await;
                    if let Some(log) = log.upgrade() {
                        log.flush_timer_armed.set(false);
                        log.flush_written();
                    }
                };
                self.reactor.spawn(flushing).detach();
            }
        }
        self.tell_progress();
    }
}

impl Log {
    /// Makes the batches that were just appended survive a kill without waiting for their flush.
    pub fn hurry_write(&self) {
        self.inner.schedule(WriteState::hurry);
    }
}
