//! A shard's threads for calls that block.
//!
//! One thread always runs, so a call completes even if no other can start. More start while all are
//! busy, and exit when they have been idle for a while.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io::{Error, Result};
use std::os::unix::thread::JoinHandleExt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use std::thread::{self, Builder, JoinHandle, Thread};
use std::time::{Duration, Instant};

use nix::libc;

use super::wakes::locked;

/// Longer than the interval of checkpoints, so that a steady load keeps its threads.
const IDLE_TIME_MAX: Duration = Duration::from_secs(8);

/// Returns the waker of its caller.
type Call = Box<dyn FnOnce() -> Waker + Send>;

/// The threads end when it is dropped and their calls have returned.
pub(super) struct Threads {
    pool: Arc<Mutex<Pool>>,
    permanent: JoinHandle<()>,
    count_max: usize,
    idle_time_max: Duration,
    builder: fn() -> Builder,
    has_warned: Cell<bool>,
}

#[derive(Default)]
struct Pool {
    /// The callers' semaphores bound them.
    calls: VecDeque<Call>,
    /// The calls that are queued or running.
    call_count: usize,
    thread_count: usize,
    last_number: u64,
    /// By number. The oldest thread is woken first, so that surplus ones stay idle and exit.
    parked: BTreeMap<u64, Thread>,
    is_closed: bool,
}

struct Outcome<T> {
    result: Option<thread::Result<T>>,
    waker: Waker,
}

impl Threads {
    /// Starts the first of at most `count_max` threads. All have the caller's name, and the CPUs
    /// that the caller has now.
    pub(super) fn start(count_max: usize) -> Result<Threads> {
        let pool = Arc::new(Mutex::new(Pool {
            thread_count: 1,
            ..Pool::default()
        }));
        let shared = Arc::clone(&pool);
        Ok(Threads {
            pool,
            permanent: Builder::new().spawn(move || serve(&shared, 0, None))?,
            count_max,
            idle_time_max: IDLE_TIME_MAX,
            builder: Builder::new,
            has_warned: Cell::new(false),
        })
    }

    /// Runs `call` to its end, even if the future is dropped. Its panic is the caller's.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let outcome = Arc::new(Mutex::new(Outcome {
            result: None,
            waker: Waker::noop().clone(),
        }));
        let shared = Arc::clone(&outcome);
        self.submit(Box::new(move || {
            let result = catch_unwind(AssertUnwindSafe(call));
            let mut outcome = locked(&shared);
            outcome.result = Some(result);
            outcome.waker.clone()
        }));
        let result = poll_fn(|cx| {
            let mut outcome = locked(&outcome);
            outcome.waker.clone_from(cx.waker());
            outcome.result.take().map_or(Poll::Pending, Poll::Ready)
        });
        result.await.unwrap_or_else(|panic| resume_unwind(panic))
    }

    fn submit(&self, call: Call) {
        let mut pool = locked(&self.pool);
        pool.calls.push_back(call);
        pool.call_count += 1;
        let (parked, grown) = (pool.parked.pop_first(), self.grow(&mut pool));
        drop(pool);
        if let Some((_, thread)) = parked {
            thread.unpark();
        }
        if let Err(error) = grown
            && !self.has_warned.replace(true)
        {
            logging::warn!(%error,
                "failed to set up another thread for file operations, so a slow disk can delay \
                 others; check `ulimit -u` and `pids.max`");
        }
    }

    /// Starts a thread for each call that has none. The next call retries a failure.
    fn grow(&self, pool: &mut Pool) -> Result<()> {
        while pool.thread_count < pool.call_count.min(self.count_max) {
            pool.last_number += 1;
            let (shared, number) = (Arc::clone(&self.pool), pool.last_number);
            let idle_time_max = Some(self.idle_time_max);
            let thread = (self.builder)().spawn(move || serve(&shared, number, idle_time_max))?;
            pool.thread_count += 1;
            // It has inherited the shard's pinning, but runs no call while the pool is locked.
            copy_affinity(&self.permanent, &thread)?;
        }
        Ok(())
    }
}

fn copy_affinity(from: &JoinHandle<()>, to: &JoinHandle<()>) -> Result<()> {
    let size = size_of::<libc::cpu_set_t>();
    // SAFETY: zeros are an empty set of that size, and the handles keep both IDs valid.
    let code = unsafe {
        let mut cpus: libc::cpu_set_t = std::mem::zeroed();
        match libc::pthread_getaffinity_np(from.as_pthread_t() as _, size, &mut cpus) {
            0 => libc::pthread_setaffinity_np(to.as_pthread_t() as _, size, &cpus),
            code => code,
        }
    };
    match code {
        0 => Ok(()),
        // Where the host denies pinning, the thread has inherited none.
        _ if super::sandbox::check_pinning().is_err() => Ok(()),
        _ => Err(Error::from_raw_os_error(code)),
    }
}

fn serve(shared: &Mutex<Pool>, number: u64, idle_time_max: Option<Duration>) {
    let (mut caller, mut idle_since) = (None::<Waker>, Instant::now());
    loop {
        let mut pool = locked(shared);
        pool.call_count -= usize::from(caller.is_some());
        pool.parked.remove(&number);
        let call = pool.calls.pop_front();
        let time_left = idle_time_max.map(|it| it.saturating_sub(idle_since.elapsed()));
        let exits = call.is_none() && (pool.is_closed || time_left == Some(Duration::ZERO));
        if exits {
            pool.thread_count -= 1;
        } else if call.is_none() {
            pool.parked.insert(number, thread::current());
        }
        drop(pool);
        // Only now, so that the caller's next call finds this thread free.
        if let Some(waker) = caller.take() {
            waker.wake();
        }
        match (call, time_left) {
            (Some(call), _) => (caller, idle_since) = (Some(call()), Instant::now()),
            _ if exits => return,
            (None, Some(time)) => thread::park_timeout(time),
            (None, None) => thread::park(),
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        let mut pool = locked(&self.pool);
        pool.is_closed = true;
        pool.parked.values().for_each(Thread::unpark);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Barrier, RwLock};

    use futures_lite::future::{block_on, poll_once, zip};
    use nix::sched::{CpuSet, sched_setaffinity};
    use nix::unistd::Pid;

    use super::*;
    use crate::allowed_cpus;

    /// Runs calls that all block at first, and returns the number of threads at that time.
    fn threads_for(threads: &Threads, call_count: usize) -> usize {
        let (gate, mut calls) = (Arc::new(RwLock::new(())), Vec::new());
        let closed = gate.write().unwrap();
        for _ in 0..call_count {
            let gate = Arc::clone(&gate);
            let mut call = Box::pin(threads.run(move || drop(gate.read())));
            assert!(block_on(poll_once(&mut call)).is_none());
            calls.push(call);
        }
        let count = locked(&threads.pool).thread_count;
        drop(closed);
        calls.into_iter().for_each(block_on);
        count
    }

    #[test]
    fn threads_start_on_demand_up_to_the_limit_and_exit_when_idle() {
        let mut threads = Threads::start(4).unwrap();
        threads.idle_time_max = Duration::ZERO;
        let is_at_rest = |pool: &Pool| (pool.thread_count, pool.call_count) == (1, 0);
        for (call_count, thread_count) in [(1, 1), (3, 3), (9, 4), (2, 2)] {
            assert_eq!(threads_for(&threads, call_count), thread_count);
            let began = Instant::now();
            while !is_at_rest(&locked(&threads.pool)) {
                assert!(began.elapsed().as_secs() < 60, "idle threads remain");
                thread::yield_now();
            }
        }
    }

    #[test]
    fn calls_complete_if_no_thread_can_start() {
        let mut threads = Threads::start(4).unwrap();
        threads.builder = || Builder::new().stack_size(1 << 60);
        assert_eq!(threads_for(&threads, 3), 1);
        assert!(threads.has_warned.get());
        threads.builder = Builder::new;
        assert_eq!(threads_for(&threads, 4), 4);
    }

    #[test]
    fn a_late_thread_does_not_inherit_the_pinning() {
        let shard = thread::spawn(|| {
            let (all, threads) = (allowed_cpus(), Threads::start(2).unwrap());
            let mut pinned = CpuSet::new();
            pinned.set(all[0]).unwrap();
            sched_setaffinity(Pid::from_raw(0), &pinned).unwrap();
            let both = Arc::new(Barrier::new(2));
            let call = move || {
                both.wait();
                allowed_cpus()
            };
            let masks = block_on(zip(threads.run(call.clone()), threads.run(call)));
            assert_eq!(masks, (all.clone(), all));
        });
        shard.join().unwrap();
    }
}
