//! What the threads of a load share with the main thread, which watches them.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};

use ringlog::io::Reactor;
use ringlog::types::Monotonic;

use crate::host::{CpuMeter, CpuTimes, StealClock, thread_name};
use crate::interrupt::Interrupt;
use crate::profiler::Profiler;
use crate::progress::LoadBar;
use crate::timeline::{Sampler, TimelinePoint};

/// How often the main thread looks: bounds what is lost of the CPU time of threads that end.
const WATCH_INTERVAL: Duration = Duration::from_millis(50);
/// How often a waiting thread checks the shared state.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Length of the windows whose rates a report gives.
const WINDOW: Duration = Duration::from_secs(1);

/// The state of a load: threads get ready, start together, and end together.
#[derive(Default)]
pub(crate) struct LoadState {
    ready_count: AtomicUsize,
    is_started: AtomicBool,
    /// When the first thread saw the start, on the threads' clock and since the Unix epoch.
    origin: OnceLock<(Monotonic, Duration)>,
    must_stop: AtomicBool,
    finished_count: AtomicUsize,
    is_released: AtomicBool,
    /// Acknowledged or read.
    records: AtomicU64,
    bytes: AtomicU64,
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
        let unix_time = || SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        self.origin.get_or_init(|| (reactor.now(), unix_time())).0
    }

    /// Returns [`LoadState::started`] as the time since the Unix epoch.
    pub(crate) fn started_unix(&self) -> Duration {
        self.origin.get().map_or(Duration::ZERO, |origin| origin.1)
    }

    /// Starts the threads when `thread_count` are ready, after calling `prepare`.
    pub(crate) fn start(&self, thread_count: usize, interrupt: &Interrupt, prepare: impl FnOnce()) {
        while self.ready_count.load(Ordering::Acquire) < thread_count && !self.must_stop() {
            std::thread::sleep(WATCH_INTERVAL / 10);
            if interrupt.is_set() {
                self.stop();
            }
        }
        prepare();
        self.is_started.store(true, Ordering::Release);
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
        self.finished_count.fetch_add(1, Ordering::AcqRel);
        while !self.is_released.load(Ordering::Acquire) {
            reactor.sleep(POLL_INTERVAL).await;
        }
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
    /// MB/s of each whole second.
    pub(crate) windows: Vec<f64>,
    pub(crate) timeline: Vec<TimelinePoint>,
    pub(crate) is_interrupted: bool,
}

struct Mark {
    at: Instant,
    records: u64,
    bytes: u64,
    cpu: CpuTimes,
    threads: BTreeMap<i32, f64>,
    steal: StealClock,
}

impl Mark {
    fn now(state: &LoadState, meter: &mut CpuMeter) -> Mark {
        Mark {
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
/// [`LoadState::finish`]. `profiler` begins at the end of the warm-up.
pub(crate) fn watch(
    state: &LoadState,
    plan: LoadPlan,
    meter: &mut CpuMeter,
    profiler: &mut Profiler<'_>,
    interrupt: &Interrupt,
) -> Watched {
    let mut watched = Watched::default();
    let bar = LoadBar::start(plan.what);
    let mut warm = None;
    state.start(plan.thread_count, interrupt, || {
        if plan.warmup.is_zero() {
            profiler.begin(plan.duration);
            warm = Some(Mark::now(state, meter));
        }
    });
    let started = Instant::now();
    let mut window = (started, 0);
    let mut sampler = Sampler::default();
    while state.finished_count.load(Ordering::Acquire) < plan.thread_count {
        std::thread::sleep(match warm {
            None => WATCH_INTERVAL.min(plan.warmup.saturating_sub(started.elapsed())),
            Some(_) => WATCH_INTERVAL,
        });
        meter.sample();
        if interrupt.is_set() {
            watched.is_interrupted = true;
            state.stop();
        }
        let elapsed = started.elapsed();
        if warm.is_none() && elapsed >= plan.warmup {
            profiler.begin(plan.duration);
            warm = Some(Mark::now(state, meter));
            window = (Instant::now(), state.bytes());
        }
        if plan
            .duration
            .is_some_and(|duration| elapsed >= plan.warmup + duration)
        {
            state.stop();
        }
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
    watched.timeline = sampler.points();
    if let Some(warm) = warm {
        watched.elapsed = last.at - warm.at;
        watched.records = last.records - warm.records;
        watched.bytes = last.bytes - warm.bytes;
        watched.cpu = last.cpu.since(warm.cpu);
        watched.threads = last.threads_since(&warm);
        watched.steal_percent = last.steal.percent_since(warm.steal);
    }
    state.is_released.store(true, Ordering::Release);
    watched
}

fn show(bar: &LoadBar, state: &LoadState, plan: &LoadPlan, elapsed: Duration) {
    let seconds = elapsed.as_secs_f64().max(1e-3);
    let by_time = plan.duration.map(|duration| {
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
