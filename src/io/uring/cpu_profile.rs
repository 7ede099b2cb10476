//! Samples the stacks of the shards' threads, for a flame graph.
//!
//! pprof supplies the SIGPROF handler, the unwinder and the symbols. A dedicated thread sets it up
//! and resolves the symbols, so that a shard only runs the handler.
//!
//! # Non-obvious
//! - **Only shards receive the signal.** pprof's process-wide timer would signal any thread,
//!   including one inside fsync, so it stays disarmed, and each shard gets a timer on its own CPU
//!   clock. A shard never flushes: the blocking pool and io_uring's workers do. The reactor, the
//!   socket calls and reads and writes of files all retry after EINTR.
//! - pprof builds its unwinder inside the first call of the handler, which allocates and opens
//!   files. The profiling thread therefore raises the first signal on itself, outside the
//!   allocator. Later calls do not allocate, and drop a sample rather than wait for pprof's lock.
//! - CPU timers expire only at the kernel's tick, and samples can be dropped. A stack's weight is
//!   therefore its share of its thread's samples, multiplied by the thread's measured CPU time.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::io::{Error, ErrorKind, Result};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::{Duration, Instant};
use std::{fs, ptr, thread};

use bytes::Bytes;
use nix::libc;
use nix::sched::{sched_getaffinity, sched_setaffinity};
use nix::sys::signal::{SigSet, Signal, raise};
use nix::unistd::Pid;

use super::scheduler_clock::{cpu_clock_of, read_clock_ns};

const THREAD_NAME: &str = "profiler";

/// Writable even in a container with a read-only root.
const SHARED_MEMORY: &str = "/dev/shm";

/// pprof iterates over its samples with a recursion depth of 4,096.
const STACK_SIZE: usize = 32 << 20;

/// At this frequency pprof computes an interval of zero, which leaves its timer disarmed.
const DISARMED_FREQUENCY: i32 = 2_000_000;

/// The frequency is lowered to stay below this, because pprof stores up to 1 KiB for a sample.
const SAMPLE_COUNT_MAX: u64 = 100_000;

/// Beyond this many bytes, the lightest stacks of a thread are merged.
const FOLDED_SIZE_MAX: usize = 16 << 20;

/// The signal handler belongs to the process, which may embed several brokers.
static IS_RUNNING: AtomicBool = AtomicBool::new(false);

/// Microseconds of CPU time by stack, whose frames are separated by semicolons.
type Weights = BTreeMap<String, u64>;

/// The result of a profile.
#[derive(Clone)]
pub struct Samples {
    /// Lines of the form `thread;outer;inner microseconds`.
    pub folded: Bytes,
    pub count: u64,
    pub duration: Duration,
}

enum Order {
    /// Sample the threads with these IDs.
    Start(Vec<i32>),
    Stop,
}

#[derive(Default)]
struct Progress {
    is_prepared: AtomicBool,
    result: OnceLock<std::result::Result<Samples, String>>,
}

/// A CPU profile. Dropping it stops the sampling.
pub struct CpuProfile {
    /// A send fails only if an error or the time limit has already ended the profile.
    orders: mpsc::Sender<Order>,
    progress: Arc<Progress>,
}

impl CpuProfile {
    /// Prepares to sample threads `frequency` times per second of their CPU time, for at most
    /// `time_max`. Fails with [`ErrorKind::ResourceBusy`] while another profile runs. Never blocks.
    pub fn prepare(frequency: u64, time_max: Duration) -> Result<Self> {
        if IS_RUNNING.swap(true, Ordering::Acquire) {
            let text = "another CPU profile is running; try again after it has ended";
            return Err(Error::new(ErrorKind::ResourceBusy, text));
        }
        let (orders, received) = mpsc::channel();
        let progress = Arc::new(Progress::default());
        let shared = Arc::clone(&progress);
        let builder = thread::Builder::new().name(THREAD_NAME.to_owned());
        let spawned = builder.stack_size(STACK_SIZE).spawn(move || {
            leave_the_shards_cpu();
            let samples = profile(&shared, &received, frequency, time_max);
            IS_RUNNING.store(false, Ordering::Release);
            shared
                .result
                .get_or_init(|| samples.map_err(|it| it.to_string()));
        });
        spawned.inspect_err(|_| IS_RUNNING.store(false, Ordering::Release))?;
        Ok(CpuProfile { orders, progress })
    }

    /// The first profile of a process builds the unwinder, which can take seconds.
    pub fn is_preparing(&self) -> bool {
        !self.progress.is_prepared.load(Ordering::Acquire) && self.progress.result.get().is_none()
    }

    pub fn start(&self, threads: Vec<i32>) {
        let _ = self.orders.send(Order::Start(threads));
    }

    pub fn stop(&self) {
        let _ = self.orders.send(Order::Stop);
    }

    /// Returns `None` until the profile has ended and its symbols are resolved.
    pub fn samples(&self) -> Option<std::result::Result<Samples, String>> {
        self.progress.result.get().cloned()
    }
}

/// A new thread inherits its creator's pinning. On failure it merely shares that CPU.
fn leave_the_shards_cpu() {
    if let Ok(cpus) = sched_getaffinity(Pid::this()) {
        let _ = sched_setaffinity(Pid::from_raw(0), &cpus);
    }
}

/// Finds a directory for pprof's temporary file. If pprof fails to create its first one, it never
/// tries again.
fn choose_temporary_directory() -> Result<()> {
    let Err(error) = tempfile::NamedTempFile::new() else {
        return Ok(());
    };
    if tempfile::NamedTempFile::new_in(SHARED_MEMORY).is_ok()
        && tempfile::env::override_temp_dir(SHARED_MEMORY.as_ref()).is_ok()
    {
        return Ok(());
    }
    Err(Error::other(format!(
        "the profiler cannot create a temporary file: {error}; make the broker's TMPDIR or \
         {SHARED_MEMORY} writable"
    )))
}

fn profile(
    progress: &Progress,
    orders: &mpsc::Receiver<Order>,
    frequency: u64,
    time_max: Duration,
) -> Result<Samples> {
    choose_temporary_directory()?;
    let guard = pprof::ProfilerGuardBuilder::default()
        .frequency(DISARMED_FREQUENCY)
        // The handler calls into libgcc, so it must not interrupt it.
        .blocklist(&["libgcc"])
        .build()
        .map_err(Error::other)?;
    SigSet::from(Signal::SIGPROF).thread_unblock()?;
    raise(Signal::SIGPROF)?;
    progress.is_prepared.store(true, Ordering::Release);
    let Ok(Order::Start(threads)) = orders.recv() else {
        return Err(Error::other("the profile was cancelled"));
    };
    let thread_seconds = threads.len() as u64 * time_max.as_secs();
    let frequency = frequency.min(SAMPLE_COUNT_MAX / thread_seconds.max(1));
    let interval = Duration::from_nanos(1_000_000_000 / frequency.max(2));
    let (before, began) = (CpuTimes::read(), Instant::now());
    let timers = threads.iter().map(|&id| ThreadTimer::start(id, interval));
    let timers = timers.collect::<Result<Vec<_>>>()?;
    let _ = orders.recv_timeout(time_max);
    drop(timers);
    let duration = began.elapsed();
    let used = CpuTimes::read().since(&before, &threads);
    let report = guard.report().build_unresolved().map_err(Error::other)?;
    drop(guard);
    let samples = resolve(&report);
    Ok(Samples {
        folded: fold(weigh(&samples, used), FOLDED_SIZE_MAX).into(),
        count: samples.values().flat_map(|it| it.values()).sum(),
        duration,
    })
}

/// Sends SIGPROF to one thread after each interval of that thread's CPU time, until dropped.
struct ThreadTimer(libc::timer_t);

impl ThreadTimer {
    /// `interval` is less than a second.
    fn start(thread_id: i32, interval: Duration) -> Result<ThreadTimer> {
        let interval = libc::timespec {
            tv_sec: 0,
            tv_nsec: interval.subsec_nanos().into(),
        };
        let times = libc::itimerspec {
            it_interval: interval,
            it_value: interval,
        };
        // SAFETY: zeros are a valid `sigevent`, and all pointers refer to live local variables.
        unsafe {
            let mut event: libc::sigevent = std::mem::zeroed();
            event.sigev_notify = libc::SIGEV_THREAD_ID;
            event.sigev_notify_thread_id = thread_id;
            event.sigev_signo = libc::SIGPROF;
            let mut id = ptr::null_mut();
            if libc::timer_create(cpu_clock_of(thread_id), &mut event, &mut id) != 0 {
                return Err(Error::last_os_error());
            }
            let timer = ThreadTimer(id);
            if libc::timer_settime(id, 0, &times, ptr::null_mut()) != 0 {
                return Err(Error::last_os_error());
            }
            Ok(timer)
        }
    }
}

impl Drop for ThreadTimer {
    fn drop(&mut self) {
        // SAFETY: the timer exists and is deleted only here.
        unsafe { libc::timer_delete(self.0) };
    }
}

/// Nanoseconds of CPU time so far.
struct CpuTimes {
    process: u64,
    /// With each thread's name, by thread ID.
    threads: BTreeMap<i32, (String, u64)>,
}

impl CpuTimes {
    fn read() -> CpuTimes {
        let tasks = fs::read_dir("/proc/self/task").into_iter().flatten();
        let threads = tasks.flatten().filter_map(|task| {
            let id = task.file_name().to_str()?.parse().ok()?;
            let name = fs::read_to_string(task.path().join("comm")).ok()?;
            let time = read_clock_ns(cpu_clock_of(id))?;
            Some((id, (frame_name(name.trim_end()), time)))
        });
        CpuTimes {
            threads: threads.collect(),
            process: read_clock_ns(libc::CLOCK_PROCESS_CPUTIME_ID).unwrap_or(0),
        }
    }

    /// Returns the microseconds of each root of the flame graph.
    fn since(self, before: &CpuTimes, sampled: &[i32]) -> Weights {
        let mut rest = self.process.saturating_sub(before.process);
        let mut used = Weights::new();
        for (id, (name, time)) in self.threads {
            let time = time.saturating_sub(before.threads.get(&id).map_or(0, |it| it.1));
            rest = rest.saturating_sub(time);
            let root = match name {
                _ if sampled.contains(&id) => name,
                _ if name == THREAD_NAME => continue,
                _ if name.starts_with("iou-wrk") => "io_uring workers".to_owned(),
                // These threads inherit the name of their shard.
                _ if name.starts_with("shard-") => "blocking pool".to_owned(),
                _ => name,
            };
            *used.entry(root).or_default() += time / 1000;
        }
        used.insert("exited threads".to_owned(), rest / 1000);
        used
    }
}

/// Removes the separators of the folded format, which occur in names such as `[u8; 4]`.
fn frame_name(name: &str) -> String {
    name.replace(';', ",").replace('\n', " ")
}

/// Names all of Ringlog's crates `ringlog`, as its log targets and `ringlog profile` do.
fn function_name(symbol: &str) -> String {
    let mut name = String::new();
    let mut rest = symbol;
    while let Some(start) = rest.find("ringlog_") {
        let (before, path) = rest.split_at(start);
        let after_crate = path.trim_start_matches(|it: char| it.is_ascii_lowercase() || it == '_');
        if after_crate.starts_with("::") {
            let (module, within) = logging::target::without_crate(path);
            name.extend([before, "ringlog", module]);
            rest = within;
        } else {
            name.push_str(&rest[..rest.len() - after_crate.len()]);
            rest = after_crate;
        }
    }
    name.push_str(rest);
    frame_name(&name)
}

/// Returns the number of samples by thread name and stack.
fn resolve(report: &pprof::UnresolvedReport) -> BTreeMap<String, Weights> {
    let mut names = BTreeMap::<usize, String>::new();
    let mut threads = BTreeMap::<String, Weights>::new();
    for (sample, &count) in &report.data {
        let thread = String::from_utf8_lossy(&sample.thread_name[..sample.thread_name_length]);
        if thread == THREAD_NAME {
            continue;
        }
        let mut stack = String::new();
        for frame in sample.frames.iter().rev() {
            let name = names.entry(frame.ip).or_insert_with(|| {
                let mut single = sample.clone();
                single.frames.clear();
                single.frames.push(frame.clone());
                // pprof merges the addresses of a function, so its inlined frames are arbitrary.
                let resolved = pprof::Frames::from(single);
                let symbol = resolved.frames.first().and_then(|it| it.last());
                symbol.map_or_else(|| "[unknown]".to_owned(), |it| function_name(&it.name()))
            });
            stack.push(';');
            stack.push_str(name);
        }
        let stacks = threads.entry(frame_name(&thread)).or_default();
        *stacks.entry(stack).or_default() += count.unsigned_abs() as u64;
    }
    threads
}

/// Divides each root's CPU time among its stacks. A root without samples is a single frame.
fn weigh(samples: &BTreeMap<String, Weights>, used: Weights) -> Weights {
    let mut weights = Weights::new();
    for (root, time_us) in used {
        let Some(stacks) = samples.get(&root) else {
            weights.insert(root, time_us);
            continue;
        };
        let total = stacks.values().sum::<u64>().max(1);
        for (stack, count) in stacks {
            weights.insert(format!("{root}{stack}"), time_us * count / total);
        }
    }
    weights
}

fn fold(weights: Weights, size_max: usize) -> String {
    let mut stacks: Vec<_> = weights.into_iter().filter(|it| it.1 > 0).collect();
    stacks.sort_by_key(|it| std::cmp::Reverse(it.1));
    let (mut folded, mut merged) = (String::new(), Weights::new());
    for (stack, weight) in stacks {
        if folded.len() + stack.len() <= size_max {
            let _ = writeln!(folded, "{stack} {weight}");
        } else {
            let root = stack.split(';').next().unwrap_or_default();
            *merged.entry(root.to_owned()).or_default() += weight;
        }
    }
    for (root, weight) in merged {
        let _ = writeln!(folded, "{root};[other stacks] {weight}");
    }
    folded
}

#[cfg(test)]
mod tests {
    use super::*;

    fn weights(entries: &[(&str, u64)]) -> Weights {
        let entries = entries.iter();
        entries.map(|it| (it.0.to_owned(), it.1)).collect()
    }

    #[test]
    fn stacks_share_their_threads_cpu_time_and_light_ones_are_merged() {
        let stacks = weights(&[(";main;a", 6), (";main;b", 3), (";main;c", 1)]);
        let samples = BTreeMap::from([("shard-0".to_owned(), stacks)]);
        let used = weights(&[("shard-0", 1000), ("pool", 700), ("idle", 0)]);
        assert_eq!(
            fold(weigh(&samples, used), 30),
            "pool 700\nshard-0;main;a 600\nshard-0;[other stacks] 400\n"
        );
    }
}
