//! Runs the requests of a blocking store on threads, with one pool for each [`Lane`].
//!
//! # Non-obvious
//! - Nothing joins these threads, so a hung mount or server never delays shutdown.
//! - A thread may wake a task whose reactor has ended. The reactor's wakers then do nothing.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, RefUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use nix::libc;
use nix::sched::{sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

use super::progress::{LaneProgress, Progress};
use super::{Lane, Pending, StoreBackend, StoreError, StoreErrorKind, StoreRequest, StoreResponse};
use crate::Reactor;

/// Requests of one lane that wait for a thread.
pub(super) const QUEUED_REQUESTS_MAX: usize = 10_000;

/// Gives a copier thread a tenth of a shard's weight. Uploads still progress on busy CPUs.
const COPY_NICE_INCREMENT: libc::c_int = 10;

pub(super) type Outcome = Result<StoreResponse, StoreError>;

/// A store whose requests block the calling thread.
pub(super) trait BlockingStore: Send + Sync + RefUnwindSafe {
    /// Executes a request whose keys are valid. An error's message holds only the cause.
    fn execute(&self, request: &StoreRequest, progress: &Progress) -> Outcome;
}

#[derive(Clone, Copy)]
pub(super) struct LaneLimits {
    pub(super) reader_threads: usize,
    pub(super) copier_threads: usize,
    pub(super) metadata_threads: usize,
    /// How long a call may make no [`Progress`].
    pub(super) call_timeout: Duration,
}

/// The threads end when this is dropped and their requests have returned.
pub(super) struct Lanes {
    url: String,
    call_timeout: Duration,
    pools: [Arc<Pool>; 3],
}

struct Pool {
    lane: Lane,
    threads_max: usize,
    store: Arc<dyn BlockingStore>,
    queue: Mutex<Queue>,
    changed: Condvar,
    progress: LaneProgress,
}

#[derive(Default)]
struct Queue {
    /// By ticket, which is the order of arrival.
    jobs: BTreeMap<u64, Job>,
    next_ticket: u64,
    thread_count: usize,
    idle_count: usize,
    is_closed: bool,
}

struct Job {
    request: StoreRequest,
    reply: Arc<Mutex<Reply>>,
    progress: Arc<Progress>,
}

struct Reply {
    outcome: Option<std::thread::Result<Outcome>>,
    /// `None` once the caller has given up.
    waker: Option<Waker>,
}

/// The caller's end of a job. Dropping it frees a request that has not started.
struct Ticket {
    pool: Arc<Pool>,
    number: u64,
    reply: Arc<Mutex<Reply>>,
    progress: Arc<Progress>,
}

/// Locks a mutex whose value is valid after any panic.
pub(super) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Lanes {
    /// Starts no thread: each one starts when a request finds the others busy.
    pub(super) fn new(url: String, store: Arc<dyn BlockingStore>, limits: LaneLimits) -> Lanes {
        let pool = |lane, threads_max: usize| {
            Arc::new(Pool {
                lane,
                threads_max: threads_max.max(1),
                store: Arc::clone(&store),
                queue: Mutex::default(),
                changed: Condvar::new(),
                progress: LaneProgress::default(),
            })
        };
        Lanes {
            url,
            call_timeout: limits.call_timeout,
            pools: [
                pool(Lane::Read, limits.reader_threads),
                pool(Lane::Copy, limits.copier_threads),
                pool(Lane::Metadata, limits.metadata_threads),
            ],
        }
    }

    fn pool(&self, lane: Lane) -> &Arc<Pool> {
        let pool = self.pools.iter().find(|pool| pool.lane == lane);
        pool.expect("every lane has a pool")
    }
}

impl StoreBackend for Lanes {
    fn url(&self) -> &str {
        &self.url
    }

    fn concurrency(&self, lane: Lane) -> usize {
        self.pool(lane).threads_max
    }

    fn call(&self, reactor: &Reactor, lane: Lane, request: StoreRequest) -> Pending {
        let pool = Arc::clone(self.pool(lane));
        let (reactor, timeout) = (reactor.clone(), self.call_timeout);
        let operation = describe(&self.url, &request);
        let outcome = async move {
            check_keys(&request)?;
            let ticket = pool.submit(request)?;
            let mut remaining = timeout;
            while !remaining.is_zero() {
                let outcome = reactor.timeout(remaining, poll_fn(|cx| ticket.poll(cx)));
                if let Some(outcome) = outcome.await {
                    return outcome;
                }
                remaining = timeout.saturating_sub(ticket.progress.idle_time());
            }
            let cause = format!("no response within {} ms", timeout.as_millis());
            Err(StoreError::new(StoreErrorKind::Unavailable, cause))
        };
        Box::pin(async move {
            let outcome = outcome.await;
            outcome.map_err(|it| StoreError::new(it.kind, format!("cannot {operation}: {it}")))
        })
    }
}

impl Drop for Lanes {
    fn drop(&mut self) {
        for pool in &self.pools {
            locked(&pool.queue).is_closed = true;
            pool.changed.notify_all();
        }
    }
}

impl Pool {
    fn submit(self: Arc<Self>, request: StoreRequest) -> Result<Ticket, StoreError> {
        let unavailable = |cause| StoreError::new(StoreErrorKind::Unavailable, cause);
        let mut queue = locked(&self.queue);
        if queue.jobs.len() >= QUEUED_REQUESTS_MAX {
            let cause = format!("{QUEUED_REQUESTS_MAX} requests are already waiting for the store");
            return Err(unavailable(cause));
        }
        if queue.jobs.len() >= queue.idle_count && queue.thread_count < self.threads_max {
            let name = match self.lane {
                Lane::Read => "store-read",
                Lane::Copy => "store-copy",
                Lane::Metadata => "store-metadata",
            };
            let pool = Arc::clone(&self);
            let builder = std::thread::Builder::new().name(name.to_owned());
            match builder.spawn(move || pool.serve()) {
                Ok(_) => queue.thread_count += 1,
                Err(_) if queue.thread_count > 0 => {}
                Err(error) => return Err(unavailable(format!("cannot start a thread: {error}"))),
            }
        }
        let reply = Arc::new(Mutex::new(Reply {
            outcome: None,
            waker: Some(Waker::noop().clone()),
        }));
        let number = queue.next_ticket;
        queue.next_ticket += 1;
        let progress = Arc::new(Progress::new(Arc::clone(&self.progress)));
        let job = Job {
            request,
            reply: Arc::clone(&reply),
            progress: Arc::clone(&progress),
        };
        queue.jobs.insert(number, job);
        drop(queue);
        self.changed.notify_one();
        Ok(Ticket {
            pool: self,
            number,
            reply,
            progress,
        })
    }

    fn serve(&self) {
        // The thread has inherited the CPU of a pinned shard. The main thread is never a shard.
        if let Ok(cpus) = sched_getaffinity(Pid::this()) {
            let _ = sched_setaffinity(Pid::from_raw(0), &cpus);
        }
        if self.lane == Lane::Copy {
            // SAFETY: both take and return numbers. On Linux they concern only this thread.
            unsafe {
                let nice = libc::getpriority(libc::PRIO_PROCESS, 0);
                libc::setpriority(libc::PRIO_PROCESS, 0, nice + COPY_NICE_INCREMENT);
            }
        }
        while let Some(Job {
            request,
            reply,
            progress,
        }) = self.next_job()
        {
            progress.start();
            let execute = || self.store.execute(&request, &progress);
            let outcome = catch_unwind(AssertUnwindSafe(execute));
            if matches!(outcome, Ok(Ok(_))) {
                progress.advance();
            }
            // Free an upload's memory before the caller reads the next one.
            drop(request);
            let mut reply = locked(&reply);
            reply.outcome = Some(outcome);
            let waker = reply.waker.take();
            drop(reply);
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }

    /// Waits for a job. Returns `None` if the thread must end.
    fn next_job(&self) -> Option<Job> {
        let mut queue = locked(&self.queue);
        queue.idle_count += 1;
        let is_idle = |queue: &mut Queue| queue.jobs.is_empty() && !queue.is_closed;
        let queue = self.changed.wait_while(queue, is_idle);
        let mut queue = queue.unwrap_or_else(PoisonError::into_inner);
        queue.idle_count -= 1;
        let job = queue.jobs.pop_first().map(|(_, job)| job);
        queue.thread_count -= usize::from(job.is_none());
        job
    }
}

impl Ticket {
    fn poll(&self, cx: &Context<'_>) -> Poll<Outcome> {
        let mut reply = locked(&self.reply);
        let Some(outcome) = reply.outcome.take() else {
            reply.waker = Some(cx.waker().clone());
            return Poll::Pending;
        };
        Poll::Ready(outcome.unwrap_or_else(|panic| resume_unwind(panic)))
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.progress.abandon();
        locked(&self.reply).waker = None;
        // Bound to a name, so that the request is freed after the lock is released.
        let _job = locked(&self.pool.queue).jobs.remove(&self.number);
    }
}

/// Returns the operation and its object, to follow "cannot".
fn describe(url: &str, request: &StoreRequest) -> String {
    match request {
        StoreRequest::Put { key, .. } => format!("write {url}/{key}"),
        StoreRequest::Get { key, .. } => format!("read {url}/{key}"),
        StoreRequest::GetRange { key, range } => format!("read bytes {range:?} of {url}/{key}"),
        StoreRequest::List { prefix, .. } => format!("list {url}/{prefix}"),
        StoreRequest::ListTopLevel => format!("list {url}/"),
        StoreRequest::Delete { keys } => match keys.as_slice() {
            [] => format!("delete from {url}/"),
            [key] => format!("delete {url}/{key}"),
            [key, others @ ..] => format!("delete {url}/{key} and {} more", others.len()),
        },
    }
}

pub(super) fn is_valid_key(key: &str) -> bool {
    !key.split('/').any(|name| matches!(name, "" | "." | ".."))
}

/// Rejects a key that could lead out of the store. A restored topic's directory is user input.
fn check_keys(request: &StoreRequest) -> Result<(), StoreError> {
    let check = |key: &str| {
        if !is_valid_key(key) {
            let cause = format!("the key {key:?} has an empty, \".\" or \"..\" component");
            return Err(StoreError::new(StoreErrorKind::Rejected, cause));
        }
        Ok(())
    };
    match request {
        StoreRequest::Put { key, .. }
        | StoreRequest::Get { key, .. }
        | StoreRequest::GetRange { key, .. } => check(key),
        StoreRequest::List { prefix, .. } => check(prefix.strip_suffix('/').unwrap_or(prefix)),
        StoreRequest::ListTopLevel => Ok(()),
        StoreRequest::Delete { keys } => keys.iter().try_for_each(|key| check(key)),
    }
}

/// The causes that all blocking stores share.
impl StoreError {
    pub(super) fn not_found() -> StoreError {
        StoreError::new(StoreErrorKind::NotFound, "the object does not exist")
    }

    pub(super) fn too_large(size_max: usize) -> StoreError {
        let cause = format!("the object is larger than the limit of {size_max} bytes");
        StoreError::new(StoreErrorKind::Corrupt, cause)
    }

    pub(super) fn too_short(size: u64) -> StoreError {
        let cause = format!("the object has only {size} bytes");
        StoreError::new(StoreErrorKind::Corrupt, cause)
    }
}
