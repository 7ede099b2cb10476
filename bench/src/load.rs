//! What the threads of a load share with the main thread, which watches them.

pub(crate) mod backlog;
pub(crate) mod busiest;
pub(crate) mod client_threads;
pub(crate) mod end_to_end;
pub(crate) mod membership;
pub(crate) mod producer;
pub(crate) mod retention;
pub(crate) mod schedule;
pub(crate) mod sizing;
pub(crate) mod transactions;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use ringlog_io::Reactor;
use ringlog_protocol::types::Monotonic;

use crate::base::interrupt::Interrupt;
use crate::base::progress::LoadBar;
use crate::environment::contention::{Contention, ContentionClock};
use crate::environment::host::{BrokerCpu, CpuMeter, CpuTimes, StealClock, thread_name};
use crate::environment::target::Target;
use crate::load::backlog::Backlog;
use crate::measurement::timeline::{Sampler, TimelinePoint};

/// How often the main thread looks: bounds what is lost of the CPU time of threads that end.
const WATCH_INTERVAL: Duration = Duration::from_millis(50);
/// How often a waiting thread checks the shared state.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Length of the windows whose rates a report gives.
const WINDOW: Duration = Duration::from_secs(1);
/// The length of a fill that has not ended: longer than any run, yet safe to add to.
const ENDLESS_NS: u64 = u64::MAX / 4;

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The state of a load: threads get ready, start together, and end together.
#[derive(Default)]
pub(crate) struct LoadState {
    ready_count: AtomicUsize,
    is_started: AtomicBool,
    /// The start on the threads' clock, and since the Unix epoch.
    origin: OnceLock<Monotonic>,
    origin_unix: OnceLock<Duration>,
    origin_instant: OnceLock<Instant>,
    /// The time before the warm-up of a steady run.
    fill_ns: AtomicU64,
    must_stop: AtomicBool,
    finished_count: AtomicUsize,
    is_released: AtomicBool,
    /// Acknowledged or read.
    records: AtomicU64,
    bytes: AtomicU64,
    /// By the groups of `e2e`.
    consumed: AtomicU64,
    /// See [`Progress::shape_readings`].
    shape_readings: AtomicU64,
    is_paused: AtomicBool,
    /// Whether the load spans machines. Only such a load needs the remaining fields.
    is_remote: bool,
    scheduled_start: OnceLock<Instant>,
    /// What this machine's clock has gained on the driver's since the start.
    drift_ns: AtomicI64,
    ended_producer_count: AtomicUsize,
    consumers_end: OnceLock<ConsumersEnd>,
    failure: OnceLock<String>,
    is_cancelled: AtomicBool,
}

/// Why the driver ends the consumers of its agents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) enum ConsumersEnd {
    Complete,
    /// Records are missing, and none has arrived for the API timeout.
    Stalled,
}

/// The counters of a load, including its warm-up.
#[derive(Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Progress {
    pub(crate) ready_count: usize,
    pub(crate) ended_producer_count: usize,
    pub(crate) records: u64,
    pub(crate) consumed: u64,
    /// The acknowledged records of a shape, counted once for each group of their topic.
    #[serde(default)]
    pub(crate) shape_readings: u64,
}

/// For a load that spans machines.
impl LoadState {
    /// Returns a state that starts only at the time given to [`LoadState::schedule_start`].
    pub(crate) fn remote() -> LoadState {
        LoadState {
            is_remote: true,
            ..LoadState::default()
        }
    }

    pub(crate) fn is_remote(&self) -> bool {
        self.is_remote
    }

    pub(crate) fn schedule_start(&self, start: Instant) {
        self.scheduled_start.get_or_init(|| start);
    }

    pub(crate) fn set_drift(&self, drift_ns: i64) {
        self.drift_ns.store(drift_ns, Ordering::Relaxed);
    }

    /// Converts a time to the clock of all machines: the driver's, counted from the start.
    pub(crate) fn common_time(&self, reactor: &Reactor, time: Monotonic) -> Monotonic {
        let since_start = time.0.saturating_sub(self.started(reactor).0);
        Monotonic(since_start.saturating_sub_signed(self.drift_ns.load(Ordering::Relaxed)))
    }

    pub(crate) fn progress(&self) -> Progress {
        Progress {
            ready_count: self.ready_count.load(Ordering::Acquire),
            // Read before `records`, which then includes all records of these producers.
            ended_producer_count: self.ended_producer_count.load(Ordering::Acquire),
            records: self.records(),
            consumed: self.consumed.load(Ordering::Relaxed),
            shape_readings: self.shape_readings.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn add_shape_readings(&self, count: u64) {
        self.shape_readings.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn end_producer(&self) {
        self.ended_producer_count.fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn end_consumers(&self, end: ConsumersEnd) {
        self.consumers_end.get_or_init(|| end);
    }

    pub(crate) fn consumers_end(&self) -> Option<ConsumersEnd> {
        self.consumers_end.get().copied()
    }

    /// Keeps the first error of a client, so that the driver learns of it at once.
    pub(crate) fn record_failure<T>(&self, result: &anyhow::Result<T>) {
        if let Err(error) = result {
            self.failure.get_or_init(|| format!("{error:#}"));
        }
    }

    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.get().cloned()
    }

    /// Ends the load without waiting for its clients.
    pub(crate) fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Release);
        self.stop();
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Acquire)
    }
}

/// Converts a past instant to the reactor's clock. Takes the best of three readings, because
/// preemption between the two clocks makes a reading too early.
fn on_reactor_clock(reactor: &Reactor, instant: Instant) -> Monotonic {
    let read = |_| {
        reactor
            .now()
            .0
            .saturating_sub(instant.elapsed().as_nanos() as u64)
    };
    Monotonic((0..3).map(read).fold(0, u64::max))
}

impl LoadState {
    pub(crate) fn set_ready(&self) {
        self.ready_count.fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn is_started(&self) -> bool {
        self.is_started.load(Ordering::Acquire)
    }

    /// Reports the thread as ready, and waits until all are.
    pub(crate) async fn wait_for_start(&self, reactor: &Reactor) {
        self.set_ready();
        while !self.is_started() {
            reactor.sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the start of the load, which is the same for all threads. Call it after the start.
    pub(crate) fn started(&self, reactor: &Reactor) -> Monotonic {
        *self
            .origin
            .get_or_init(|| match self.scheduled_start.get() {
                Some(start) => on_reactor_clock(reactor, *start),
                None => reactor.now(),
            })
    }

    /// Returns the time since the start as the main thread sees it, which can be more than the
    /// time since [`LoadState::started`].
    pub(crate) fn elapsed(&self) -> Duration {
        let start = self.scheduled_start.get().or(self.origin_instant.get());
        start.map_or(Duration::ZERO, Instant::elapsed)
    }

    /// Returns [`LoadState::started`] as the time since the Unix epoch.
    pub(crate) fn started_unix(&self) -> Duration {
        self.origin_unix.get().copied().unwrap_or_default()
    }

    /// Starts the threads when `thread_count` are ready, after calling `prepare`.
    pub(crate) fn start(&self, thread_count: usize, interrupt: &Interrupt, prepare: impl FnOnce()) {
        let is_ready = || {
            self.ready_count.load(Ordering::Acquire) >= thread_count
                && (!self.is_remote || self.scheduled_start.get().is_some())
        };
        while !is_ready() && !self.must_stop() {
            std::thread::sleep(WATCH_INTERVAL / 10);
            if interrupt.is_set() {
                self.stop();
            }
        }
        if let Some(start) = self.scheduled_start.get() {
            std::thread::sleep(start.saturating_duration_since(Instant::now()));
        }
        prepare();
        self.origin_instant.get_or_init(Instant::now);
        self.origin_unix
            .get_or_init(|| SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
        self.is_started.store(true, Ordering::Release);
    }

    /// Postpones the warm-up until [`LoadState::end_fill`].
    pub(crate) fn begin_fill(&self) {
        self.fill_ns.store(ENDLESS_NS, Ordering::Relaxed);
    }

    /// Starts the warm-up, and returns the length of the fill.
    pub(crate) fn end_fill(&self) -> Duration {
        let elapsed = self
            .origin_instant
            .get()
            .map(Instant::elapsed)
            .unwrap_or_default();
        self.fill_ns
            .store(elapsed.as_nanos() as u64, Ordering::Relaxed);
        elapsed
    }

    /// Returns the time by which the warm-up is postponed.
    pub(crate) fn fill_time(&self) -> Duration {
        Duration::from_nanos(self.fill_ns.load(Ordering::Relaxed))
    }

    pub(crate) fn stop(&self) {
        self.must_stop.store(true, Ordering::Release);
    }

    pub(crate) fn must_stop(&self) -> bool {
        self.must_stop.load(Ordering::Acquire)
    }

    /// Ends a thread's work, and stops the others if it failed. Waits for the last CPU sample,
    /// because a thread's CPU time disappears with the thread.
    pub(crate) async fn finish(&self, reactor: &Reactor, has_failed: bool) {
        if has_failed {
            self.stop();
        }
        self.set_finished();
        while !self.is_released() {
            reactor.sleep(WATCH_INTERVAL / 5).await;
        }
    }

    pub(crate) fn set_finished(&self) {
        self.finished_count.fetch_add(1, Ordering::AcqRel);
    }

    /// Returns whether the last CPU sample has been taken.
    pub(crate) fn is_released(&self) -> bool {
        self.is_released.load(Ordering::Acquire)
    }

    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Ordering::Relaxed);
    }

    /// Returns whether the consumers must let a backlog build up.
    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Relaxed)
    }

    pub(crate) fn add_consumed(&self, records: u64) {
        self.consumed.fetch_add(records, Ordering::Relaxed);
    }

    pub(crate) fn add(&self, records: u64, bytes: u64) {
        self.records.fetch_add(records, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn records(&self) -> u64 {
        self.records.load(Ordering::Relaxed)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// How long a load goes on, and where it ends before.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoadPlan {
    pub(crate) what: &'static str,
    pub(crate) thread_count: usize,
    /// Not counted.
    pub(crate) warmup: Duration,
    /// From the end of the warm-up; `None`: until the threads finish.
    pub(crate) duration: Option<Duration>,
    /// Bytes at which the work is done, for the progress bar.
    pub(crate) bytes_expected: Option<u64>,
    pub(crate) backlog: Option<Backlog>,
}

impl LoadPlan {
    /// Returns the length of the measurement with its backlog, as far as it is known.
    pub(crate) fn length(&self) -> Option<Duration> {
        Some(
            self.duration?
                + self
                    .backlog
                    .map_or(Some(Duration::ZERO), |it| it.extension())?,
        )
    }

    /// Pauses, resumes or stops the load, `elapsed` after its start.
    fn steer(&mut self, state: &LoadState, elapsed: Duration) {
        let Some(measured) = elapsed.checked_sub(self.warmup) else {
            return;
        };
        let progress = state.progress();
        // A backlog that drains after the producers have ended says nothing about the broker.
        if let Some(backlog) = self
            .backlog
            .as_mut()
            .filter(|_| progress.ended_producer_count == 0)
        {
            backlog.update(measured, progress.records, progress.consumed);
            state.set_paused(backlog.is_building());
        }
        if self.length().is_some_and(|length| measured >= length) {
            state.stop();
        }
    }
}

/// What the main thread saw from the end of the warm-up to the end of the last thread's work.
#[derive(Clone, Debug, Default)]
pub(crate) struct Watched {
    pub(crate) elapsed: Duration,
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    pub(crate) cpu: CpuTimes,
    /// The name and the CPU seconds of each thread of this process.
    pub(crate) threads: Vec<(String, f64)>,
    pub(crate) steal_percent: f64,
    pub(crate) contention: Option<Contention>,
    /// MB/s of each whole second.
    pub(crate) windows: Vec<f64>,
    pub(crate) timeline: Vec<TimelinePoint>,
    pub(crate) is_interrupted: bool,
    pub(crate) backlog: Option<Backlog>,
}

impl Watched {
    /// Returns the contention, unless a local broker's CPU time is unknown and would count as
    /// another program's.
    pub(crate) fn contention_with(&self, target: &Target) -> Option<Contention> {
        if target.cpu() != BrokerCpu::Unknown || !target.is_local() {
            return self.contention;
        }
        let cores = self.cpu.broker? / self.elapsed.as_secs_f64().max(1e-9);
        Some(self.contention?.without(cores))
    }
}

struct Mark {
    at: Instant,
    records: u64,
    bytes: u64,
    cpu: CpuTimes,
    threads: BTreeMap<i32, f64>,
    steal: StealClock,
    contention: ContentionClock,
}

impl Mark {
    fn now(state: &LoadState, meter: &mut CpuMeter) -> Mark {
        Mark {
            contention: ContentionClock::now(meter.broker()),
            cpu: meter.sample(),
            threads: meter.thread_times(),
            records: state.records(),
            bytes: state.bytes(),
            at: Instant::now(),
            steal: StealClock::now(),
        }
    }

    fn threads_since(&self, earlier: &Mark) -> Vec<(String, f64)> {
        let before = |id| earlier.threads.get(id).unwrap_or(&0.0);
        let threads = self.threads.iter();
        threads
            .map(|(id, seconds)| (thread_name(*id), seconds - before(id)))
            .collect()
    }
}

/// Starts the threads when all are ready, and watches them to the end. Every thread must call
/// [`LoadState::finish`]. Calls `on_warm` at the end of the warm-up.
pub(crate) fn watch(
    state: &LoadState,
    mut plan: LoadPlan,
    meter: &mut CpuMeter,
    mut on_warm: impl FnMut(),
    interrupt: &Interrupt,
) -> Watched {
    let mut watched = Watched::default();
    let bar = LoadBar::start(plan.what);
    let (mut warm, warmup) = (None, plan.warmup);
    plan.warmup += state.fill_time();
    state.start(plan.thread_count, interrupt, || {
        if plan.warmup.is_zero() {
            on_warm();
            warm = Some(Mark::now(state, meter));
        }
    });
    let started = state
        .scheduled_start
        .get()
        .map_or_else(Instant::now, |it| *it);
    let mut window = (started, 0);
    let mut sampler = Sampler::default();
    while state.finished_count.load(Ordering::Acquire) < plan.thread_count && !state.is_cancelled()
    {
        std::thread::sleep(match warm {
            None => WATCH_INTERVAL.min(plan.warmup.saturating_sub(started.elapsed())),
            Some(_) => WATCH_INTERVAL,
        });
        meter.sample();
        if interrupt.is_set() {
            watched.is_interrupted = true;
            state.stop();
        }
        plan.warmup = warmup + state.fill_time();
        let elapsed = started.elapsed();
        if warm.is_none() && elapsed >= plan.warmup {
            on_warm();
            warm = Some(Mark::now(state, meter));
            window = (Instant::now(), state.bytes());
        }
        plan.steer(state, elapsed);
        show(&bar, state, &plan, elapsed);
        if let Some(warm) = &warm {
            let (records, bytes) = (state.records() - warm.records, state.bytes() - warm.bytes);
            sampler.sample(warm.at.elapsed(), records, bytes);
        }
        if warm.is_some() && window.0.elapsed() >= WINDOW {
            let bytes = state.bytes();
            let rate = (bytes - window.1) as f64 / 1e6 / window.0.elapsed().as_secs_f64();
            watched.windows.push(rate);
            window = (Instant::now(), bytes);
        }
    }
    let last = Mark::now(state, meter);
    watched.backlog = plan.backlog;
    watched.timeline = sampler.points();
    if let Some(warm) = warm {
        watched.elapsed = last.at - warm.at;
        watched.records = last.records - warm.records;
        watched.bytes = last.bytes - warm.bytes;
        watched.cpu = last.cpu.since(warm.cpu);
        watched.threads = last.threads_since(&warm);
        watched.steal_percent = last.steal.percent_since(warm.steal);
        watched.contention = last.contention.since(&warm.contention);
    }
    state.is_released.store(true, Ordering::Release);
    watched
}

fn show(bar: &LoadBar, state: &LoadState, plan: &LoadPlan, elapsed: Duration) {
    let seconds = elapsed.as_secs_f64().max(1e-3);
    let by_time = plan.length().map(|duration| {
        let whole = (plan.warmup + duration).as_secs_f64().max(1e-3);
        seconds / whole
    });
    let by_bytes = plan
        .bytes_expected
        .map(|bytes| state.bytes() as f64 / bytes.max(1) as f64);
    let share = by_time.into_iter().chain(by_bytes).fold(0.0, f64::max);
    let (bytes, records) = (state.bytes() as f64, state.records() as f64);
    bar.set(share.min(1.0), bytes / 1e6 / seconds, records / seconds);
}
