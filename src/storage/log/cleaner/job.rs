//! A running pass: its cancellation, its I/O throttle and its use of the CPU.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use ringlog_config::{CleanerConfig, CompactionConfig};
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::types::{Monotonic, Offset, Timestamp};

use super::resources::{BrokenCleaning, CleanerResources, QueueTicket};
use crate::log::LogError;
use crate::log::log::LogInner;

/// A throttled pass notices cancellation and a new rate within this time.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Shorter pauses are saved up.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// A pass stops waiting for the key map budget if those that have it do nothing for this long.
const STALL_MAX: Duration = Duration::from_secs(60);

/// The arguments of [`Log::clean`](crate::log::Log::clean).
pub struct CleanRequest<'a> {
    pub config: CompactionConfig,
    /// The last stable offset. Records from here on are neither removed nor replace others.
    pub stable_end: Offset,
    /// `None` while deletion by time is paused. The pass then removes no tombstone or marker, sets
    /// no delete horizon, and considers no record older than `min.compaction.lag.ms`.
    pub now: Option<Timestamp>,
    /// Another replica may still need the tombstones and markers, so none expires.
    pub keeps_tombstones: bool,
    pub resources: &'a CleanerResources,
    /// Returns the broker's current settings, or `None` to cancel the pass.
    pub settings: &'a dyn Fn() -> Option<CleanerConfig>,
}

impl CleanRequest<'_> {
    /// Returns the time with which delete horizons are compared, or `None` if none may pass.
    pub(super) fn expiry_time(&self) -> Option<Timestamp> {
        self.now.filter(|_| !self.keeps_tombstones)
    }
}

impl LogInner {
    /// Returns whether the log is moving to another log directory or another shard.
    pub(super) fn suspends_cleaning(&self) -> bool {
        self.replication.is_copied.get() || self.is_leaving.get()
    }
}

pub(super) struct Job<'a> {
    pub(super) log: &'a Rc<LogInner>,
    pub(super) request: &'a CleanRequest<'a>,
    /// Bytes of I/O beyond the allowed rate, as of `paid_at`.
    debt: Cell<f64>,
    paid_at: Cell<Monotonic>,
}

impl<'a> Job<'a> {
    pub(super) fn new(log: &'a Rc<LogInner>, request: &'a CleanRequest<'a>) -> Job<'a> {
        Job {
            log,
            request,
            debt: Cell::new(0.0),
            paid_at: Cell::new(log.reactor.now()),
        }
    }

    /// Returns the current settings, or [`LogError::Closed`] if the pass is cancelled.
    pub(super) fn check(&self) -> Result<CleanerConfig, LogError> {
        self.log.check_open()?;
        let is_paused = self.log.is_truncating.get() || self.log.suspends_cleaning();
        let settings = (self.request.settings)().filter(|_| !is_paused);
        settings.ok_or(LogError::Closed)
    }

    pub(super) fn breaks(&self, rule: BrokenCleaning) -> bool {
        self.request.resources.broken == Some(rule)
    }

    /// Counts `size` bytes of I/O, and waits until the rate limit allows more.
    pub(super) async fn throttle(&self, counter: Counter, size: usize) -> Result<(), LogError> {
        let reactor = &self.log.reactor;
        self.log.directory.metrics().count(counter, size as u64);
        self.debt.update(|debt| debt + size as f64);
        loop {
            let elapsed = reactor.now().since(self.paid_at.replace(reactor.now()));
            let Some(total_rate) = self.check()?.bytes_per_second else {
                self.debt.set(0.0);
                return Ok(());
            };
            let rate = total_rate / self.request.resources.running_count() as f64;
            let paid = elapsed.as_secs_f64() * rate;
            self.debt.update(|debt| (debt - paid).max(0.0));
            let pause = (self.debt.get() / rate).min(PAUSE_MAX.as_secs_f64());
            if pause < PAUSE_MIN.as_secs_f64() {
                return Ok(());
            }
            reactor.sleep(Duration::from_secs_f64(pause)).await;
        }
    }

    /// Waits until the pass can have the largest key map, or the passes ahead of it hang.
    pub(super) async fn wait_for_turn(&self) -> Result<QueueTicket, LogError> {
        let (reactor, ticket) = (&self.log.reactor, self.request.resources.take_turn());
        let (mut progress, mut seen_at) = (ticket.progress(), reactor.now());
        while !ticket.is_due() {
            reactor.sleep(PAUSE_MAX).await;
            self.check()?;
            if progress != ticket.progress() {
                progress = ticket.progress();
                seen_at = reactor.now();
            } else if reactor.now().since(seen_at) > STALL_MAX {
                logging::warn!(log = %self.log.path.display(),
                    "compacting with a smaller key map, because another pass that has the memory \
                     makes no progress; check its disk");
                break;
            }
        }
        Ok(ticket)
    }

    /// Runs CPU work. Light work runs on the shard, which then serves its requests; heavy work runs
    /// on a worker thread.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        is_heavy: bool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        if is_heavy {
            return self.log.reactor.beside(work).await;
        }
        let result = work();
        self.log.reactor.yield_now().await;
        result
    }
}
