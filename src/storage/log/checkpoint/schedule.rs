//! Decides when the logs of a directory get checkpoints.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::time::Duration;

use ringlog_io::{Notify, Semaphore};
use ringlog_protocol::metrics::Work;
use ringlog_protocol::types::Monotonic;

use super::advance;
use crate::log::directory_io::DirectoryIo;
use crate::log::flusher::Flusher;
use crate::log::log::LogInner;
use crate::log::open_logs::OpenLogs;
use crate::log::scheduling::Scheduling;

/// Every log with new records gets a checkpoint at this interval.
const INTERVAL: Duration = Duration::from_secs(5);

/// Beyond this many quiet logs, their checkpoints are spread over up to [`QUIET_ROUNDS_MAX`]
/// rounds.
const QUIET_LOGS_MAX: usize = 32;
const QUIET_ROUNDS_MAX: usize = 10;

/// Nothing postpones a checkpoint for longer than this. With the round that finds the records, the
/// round that finds them overdue and its steps, the recovery point passes them within a minute.
const POSTPONED_MAX: Duration = Duration::from_secs(44);

/// A timed round takes its logs in at most this many steps. All their writes and syncs at once
/// would hold up the appends of every partition on the disk. But each step needs its own flushes.
const ROUND_STEPS_MAX: usize = 64;
const ROUND_STEP_TIME: Duration = Duration::from_millis(60);

/// A log gets a checkpoint at once when it has written this fraction of
/// [`Schedule::round_size_max`] since its last one.
const LOG_DIVISOR: u64 = 4;

/// Checkpoints made at the same time, per directory and shard.
pub(in crate::log) const IN_FLIGHT_MAX: usize = 32;

/// A checkpoint rewrites all producers of its log. With more bytes of them than this, a timed one
/// waits for as many bytes of new records or for [`POSTPONED_MAX`], so that its cost follows what
/// has changed.
const SMALL_STATE_SIZE_MAX: usize = 32 << 10;

/// Each running checkpoint holds several copies of its producers. This many bytes of them count as
/// one more checkpoint against [`IN_FLIGHT_MAX`].
const STATE_SIZE_PER_SLOT: usize = 256 << 10;

/// When the logs of a directory get checkpoints.
pub(in crate::log) struct Schedule {
    directory: Rc<DirectoryIo>,
    flusher: Rc<Flusher>,
    logs: Rc<OpenLogs>,
    scheduling: Rc<Scheduling>,
    changed: Notify,
    wanted: RefCell<Vec<Weak<LogInner>>>,
    /// Written to segments since the last round.
    round_bytes: Cell<u64>,
    round_count: Cell<usize>,
    /// Checkpoints cover all records, so no rounds run.
    is_idle: Cell<bool>,
}

impl Schedule {
    pub(in crate::log) fn new(
        directory: &Rc<DirectoryIo>,
        flusher: &Rc<Flusher>,
        logs: &Rc<OpenLogs>,
        scheduling: &Rc<Scheduling>,
    ) -> Schedule {
        Schedule {
            directory: Rc::clone(directory),
            flusher: Rc::clone(flusher),
            logs: Rc::clone(logs),
            scheduling: Rc::clone(scheduling),
            changed: Notify::new(),
            wanted: RefCell::default(),
            round_bytes: Cell::new(0),
            round_count: Cell::new(0),
            is_idle: Cell::new(false),
        }
    }

    /// Lets the task see that the directory has stopped or failed.
    pub(in crate::log) fn wake_task(&self) {
        self.changed.notify_all();
    }

    /// Restarts the rounds, because a log may have new records.
    pub(in crate::log) fn resume(&self) {
        if self.is_idle.replace(false) {
            self.changed.notify_all();
        }
    }

    /// Makes a checkpoint of `log` soon.
    pub(in crate::log) fn want(&self, log: &Rc<LogInner>) {
        if !log.checkpoint.is_wanted.replace(true) {
            self.wanted.borrow_mut().push(Rc::downgrade(log));
            self.changed.notify_all();
        }
    }

    /// All logs get a checkpoint when they have written this many bytes since the last round. That
    /// bounds what recovery reads, however many logs there are.
    fn round_size_max(&self) -> u64 {
        self.scheduling.scheduler().sizes().checkpoint_size()
    }

    /// Counts `bytes` that a log has written to its segments, which makes `written_bytes` in all.
    /// Counting flushed bytes would miss kill-safe logs, which only a checkpoint flushes.
    pub(in crate::log) fn written(&self, log: &Rc<LogInner>, bytes: u64, written_bytes: u64) {
        let before = self.round_bytes.get();
        self.round_bytes.set(before + bytes);
        let size_max = self.round_size_max();
        if before < size_max && before + bytes >= size_max {
            self.changed.notify_all();
        }
        if written_bytes >= log.checkpoint.captured_bytes.get() + size_max / LOG_DIVISOR {
            self.want(log);
        }
    }

    /// Makes checkpoints until the directory stops or fails.
    pub(in crate::log) async fn run(&self) {
        let reactor = self.directory.reactor();
        let slots = Semaphore::new(IN_FLIGHT_MAX);
        let mut round = Round {
            began_at: reactor.now(),
            ..Round::default()
        };
        while !self.directory.is_stopped() {
            let changed = self.changed.notified();
            let is_urgent = self.round_bytes.get() >= self.round_size_max();
            if is_urgent || (round.waiting.is_empty() && reactor.now() >= round.due_at()) {
                self.flusher.renew().await;
                round = Round::begin(self, if is_urgent { 1 } else { ROUND_STEPS_MAX });
            }
            let mut due = self.wanted.take();
            round.step(self, &mut due);
            if due.is_empty() {
                let wait = round.due_at().since(reactor.now());
                if self.is_idle.get() {
                    let wait = wait.max(self.flusher.until_renewal());
                    if reactor.timeout(wait, changed).await.is_some() {
                        round.skip_to(reactor.now());
                    }
                } else {
                    reactor.timeout(wait, changed).await;
                }
                continue;
            }
            for log in due.iter().filter_map(Weak::upgrade) {
                let weight = 1 + state_size(&log) / STATE_SIZE_PER_SLOT;
                let permit = slots.acquire(weight.min(IN_FLIGHT_MAX / 2)).await;
                reactor
                    .spawn(async move {
                        log.directory.working(Work::Checkpoints, serve(&log)).await;
                        drop(permit);
                    })
                    .detach();
            }
        }
    }
}

/// The checkpoints of all logs that have new records.
#[derive(Default)]
struct Round {
    began_at: Monotonic,
    waiting: VecDeque<Weak<LogInner>>,
    step_size: usize,
    next_step_at: Monotonic,
    /// The part of [`Schedule::round_bytes`] that this round covers.
    bytes: u64,
}

impl Round {
    fn begin(schedule: &Schedule, step_count: usize) -> Round {
        let (logs, count) = (schedule.logs.all(), &schedule.round_count);
        let now = schedule.directory.reactor().now();
        for log in logs.iter().map(|it| &it.inner) {
            if log.ends().appended.bytes > log.checkpoint.captured_bytes.get() {
                let since = &log.checkpoint.uncovered_since;
                since.set(since.get().or(Some(now)));
            }
        }
        let quiet_count = logs.iter().filter(|it| is_quiet(&it.inner)).count();
        let turn_count = quiet_count
            .div_ceil(QUIET_LOGS_MAX)
            .clamp(1, QUIET_ROUNDS_MAX);
        let due = logs
            .iter()
            .zip(count.replace(count.get() + 1)..)
            .filter(|(it, permit)| {
                let log = &it.inner;
                is_behind(log) && (permit % turn_count == 0 || !is_quiet(log) || is_overdue(log))
            });
        let waiting: VecDeque<_> = due.map(|(it, _)| Rc::downgrade(&it.inner)).collect();
        let is_covered =
            |log: &LogInner| log.ends().appended.bytes <= log.checkpoint.covered_bytes.get();
        let is_idle = waiting.is_empty() && logs.iter().all(|it| is_covered(&it.inner));
        schedule.is_idle.set(is_idle);
        let step_size_min = (schedule.scheduling.scheduler().sizes()).checkpoints_per_flush();
        Round {
            began_at: now,
            step_size: waiting.len().div_ceil(step_count).max(step_size_min),
            waiting,
            next_step_at: now,
            bytes: schedule.round_bytes.get(),
        }
    }

    /// Returns when its next step is due, or else the next round.
    fn due_at(&self) -> Monotonic {
        if self.waiting.is_empty() {
            self.began_at + INTERVAL
        } else {
            self.next_step_at
        }
    }

    /// Omits the rounds that were due before `now`.
    fn skip_to(&mut self, now: Monotonic) {
        let passed = now.since(self.began_at).as_nanos() % INTERVAL.as_nanos();
        self.began_at = now.before(Duration::from_nanos(passed as u64));
    }

    /// Adds the logs of the next step to `due`, if it is time for that.
    fn step(&mut self, schedule: &Schedule, due: &mut Vec<Weak<LogInner>>) {
        if schedule.directory.reactor().now() >= self.next_step_at {
            self.next_step_at = self.next_step_at + ROUND_STEP_TIME;
            due.extend(self.waiting.drain(..self.step_size.min(self.waiting.len())));
        }
        if self.waiting.is_empty() {
            let covered = std::mem::take(&mut self.bytes);
            schedule.round_bytes.update(|it| it - covered);
        }
    }
}

/// Returns whether a round has work for a log: a checkpoint, or only its flush.
fn is_behind(log: &LogInner) -> bool {
    let ends = log.ends();
    if is_too_costly(log) {
        return ends.appended.bytes > ends.synced.bytes;
    }
    ends.appended.bytes > log.checkpoint.covered_bytes.get()
}

fn state_size(log: &LogInner) -> usize {
    log.state.borrow().producers.memory_size()
}

fn is_too_costly(log: &LogInner) -> bool {
    let size = state_size(log);
    size > SMALL_STATE_SIZE_MAX
        && log.ends().appended.bytes < log.checkpoint.covered_bytes.get() + size as u64
        && !is_overdue(log)
}

fn is_overdue(log: &LogInner) -> bool {
    let since = log.checkpoint.uncovered_since.get();
    since.is_some_and(|it| log.reactor.now().since(it) >= POSTPONED_MAX)
}

/// Makes the checkpoint of a log that is due.
async fn serve(log: &Rc<LogInner>) {
    let is_wanted = log.checkpoint.is_wanted.replace(false);
    if log.is_closed.get() || log.is_leaving.get() || !(is_wanted || is_behind(log)) {
        return;
    }
    if is_wanted || !is_too_costly(log) {
        // An error has failed the directory.
        let _ = advance(log).await;
    } else {
        let bytes = log.ends().appended.bytes;
        log.schedule(|it| it.demand_sync(bytes));
    }
}

/// Returns whether a power-safe log has new records, but only in the journal. A checkpoint would
/// make them no safer, and cost two writes and a sync.
fn is_quiet(log: &LogInner) -> bool {
    let is_unwritten = log.ends().submitted <= log.checkpoint.covered_bytes.get();
    is_behind(log) && is_unwritten && log.flushes_before_ack()
}
