//! The handle through which a shard's tasks use their executor.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::Future;
use std::io::Result;
use std::net::{SocketAddr, ToSocketAddrs};
use std::ops::Range;
use std::path::PathBuf;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::libc;
use nix::sys::utsname::uname;
use ringlog_protocol::metrics::ShardMetrics;
use ringlog_protocol::types::{Monotonic, ShardId, Timestamp};

use super::disk_threads::DiskThreads;
use super::driver::Driver;
use super::memory::{DmaMemory, Pool};
use super::receive_pool::ReceivePool;
use super::ring::Ring;
use super::scheduler_clock::read_clock_ns;
use super::tasks::Tasks;
use super::threads::Threads;
use super::worker_share::WorkerShare;
use crate::{Notify, ReactorLoad, ReactorOptions, Semaphore, SharedSemaphore};

/// How often an ending shard checks whether its last operations have finished.
const SETTLE_POLL_INTERVAL: Duration = Duration::from_micros(100);
/// The most rounds of cancellation at shutdown. Dropping a task may start others.
const WIND_UP_ROUNDS_MAX: usize = 10;

/// Blocking calls of one log directory at a time.
pub(super) const BLOCKING_CALLS_MAX: usize = 4;

/// A shard's calls that may hang on another machine, at a time.
const DETACHED_CALLS_MAX: usize = 4;

/// The reactor of one shard, on the real machine. Stays on its thread.
#[derive(Clone)]
pub struct Handle {
    inner: Rc<HandleInner>,
    share: Rc<Share>,
}

/// The threads that one log directory may occupy, or all work that belongs to none.
struct Share {
    blocking_calls: Semaphore,
    /// The blocking calls that may wait for the page cache. One is left for all others.
    loads: Semaphore,
    workers: Option<WorkerShare>,
    /// `None` on io_uring.
    disk_threads: Option<Rc<DiskThreads>>,
}

impl Share {
    fn new(workers: Option<WorkerShare>, disk_threads: Option<Rc<DiskThreads>>) -> Rc<Share> {
        Rc::new(Share {
            blocking_calls: Semaphore::new(BLOCKING_CALLS_MAX),
            loads: Semaphore::new(BLOCKING_CALLS_MAX - 1),
            workers,
            disk_threads,
        })
    }
}

struct HandleInner {
    shard: ShardId,
    shard_count: usize,
    directory_count: usize,
    worker_count: u32,
    driver: Driver,
    /// A reading of the wall clock, and the value of [`Handle::recent`] then.
    wall_clock: Cell<(Monotonic, Timestamp)>,
    threads: Threads,
    detached_calls: SharedSemaphore,
    /// The result of [`DiskThreads::divide`]. Empty on io_uring.
    disk_threads: Vec<Rc<DiskThreads>>,
    pool: Rc<Pool>,
    receive_pool: Arc<Mutex<ReceivePool>>,
    /// The buffer that all connections receive into when their own have no space.
    scratch: RefCell<Vec<u8>>,
    background: Semaphore,
    tasks: Tasks,
    in_flight: Rc<Cell<usize>>,
    primed_devices: RefCell<BTreeSet<u64>>,
    priming: Semaphore,
    paths_replaced: RefCell<BTreeSet<PathBuf>>,
    path_released: Notify,
    kept: RefCell<Vec<Box<dyn Any>>>,
}

/// Counts an operation that must finish before the executor may end.
pub(super) struct InFlight {
    count: Rc<Cell<usize>>,
}

impl InFlight {
    fn new(count: &Rc<Cell<usize>>) -> InFlight {
        count.set(count.get() + 1);
        InFlight {
            count: Rc::clone(count),
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.count.set(self.count.get() - 1);
    }
}

impl Handle {
    pub(super) fn new(
        shard: ShardId,
        options: &ReactorOptions,
        driver: Driver,
        threads: Threads,
        tasks: Tasks,
        worker_count: u32,
        disk_threads: Vec<Rc<DiskThreads>>,
    ) -> Handle {
        Handle {
            share: Share::new(None, disk_threads.first().cloned()),
            inner: Rc::new(HandleInner {
                shard,
                shard_count: options.shard_count,
                directory_count: options.directory_count,
                worker_count,
                driver,
                wall_clock: Cell::new((Monotonic::MAX, 0)),
                threads,
                detached_calls: SharedSemaphore::new(DETACHED_CALLS_MAX),
                disk_threads,
                pool: Rc::default(),
                receive_pool: Arc::default(),
                scratch: RefCell::default(),
                background: Semaphore::new(options.background_bytes_in_flight_max),
                tasks,

                in_flight: Rc::default(),

                primed_devices: RefCell::default(),
                priming: Semaphore::new(1),
                paths_replaced: RefCell::default(),
                path_released: Notify::new(),
                kept: RefCell::default(),
            }),
        }
    }

    /// Returns the same reactor with its own share of the threads and the kernel workers.
    pub(crate) fn for_directory(&self) -> Handle {
        let inner = Rc::clone(&self.inner);
        let workers = WorkerShare::new(inner.worker_count, inner.directory_count);
        // The pools of other directories have further references.
        let pools = inner.disk_threads.iter().skip(1);
        let unused = pools.min_by_key(|it| Rc::strong_count(it));
        let share = Share::new(workers, unused.or(inner.disk_threads.first()).cloned());
        Handle { inner, share }
    }

    pub(crate) fn uses_epoll(&self) -> bool {
        self.share.disk_threads.is_some()
    }

    pub(super) fn disk_threads(&self) -> Option<&Rc<DiskThreads>> {
        self.share.disk_threads.as_ref()
    }

    pub(super) fn loads(&self) -> &Semaphore {
        &self.share.loads
    }

    pub(super) fn worker_share(&self) -> Option<&WorkerShare> {
        self.share.workers.as_ref()
    }

    pub(crate) fn shard(&self) -> ShardId {
        self.inner.shard
    }

    pub(crate) fn shard_count(&self) -> usize {
        self.inner.shard_count
    }

    pub(crate) fn now(&self) -> Monotonic {
        self.driver().now()
    }

    pub(crate) fn recent(&self) -> Monotonic {
        self.driver().recent.get()
    }

    pub(crate) fn adapt_polling(&self) {
        self.driver().adapts_polling.set(true);
    }

    pub(crate) fn record_absences(&self, metrics: &ShardMetrics) {
        self.driver().metrics.get_or_init(|| metrics.clone());
    }

    pub(crate) fn take_last_sleep(&self) -> Range<Monotonic> {
        let [start, end] = self.driver().last_sleep.take();
        start..end
    }

    pub(crate) fn sleep_time(&self) -> Duration {
        self.driver().sleep_time.get()
    }

    pub(crate) fn spin_time(&self) -> Duration {
        self.driver().spin_time.get()
    }

    pub(crate) fn background_time(&self) -> Duration {
        self.driver().background_time.get()
    }

    /// Adds the CPU time of `poll` to [`Handle::background_time`].
    pub(crate) fn in_background<T>(&self, poll: impl FnOnce() -> T) -> T {
        let cpu_ns = || read_clock_ns(nix::libc::CLOCK_THREAD_CPUTIME_ID).unwrap_or_default();
        let began_ns = cpu_ns();
        let polled = poll();
        let time = Duration::from_nanos(cpu_ns().saturating_sub(began_ns));
        self.driver().background_time.update(|it| it + time);
        polled
    }

    pub(crate) fn recent_wall_clock(&self) -> Timestamp {
        let known = &self.inner.wall_clock;
        if known.get().0 != self.recent() {
            known.set((self.recent(), self.wall_clock()));
        }
        known.get().1
    }

    pub(crate) fn wall_clock(&self) -> Timestamp {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
        since_epoch.map_or(0, |time| {
            Timestamp::try_from(time.as_millis()).unwrap_or(Timestamp::MAX)
        })
    }

    pub(crate) fn random(&self) -> u64 {
        let mut bytes = [0u8; 8];
        // SAFETY: the buffer is local and has the given length. The call cannot fail for so few
        // bytes once the system's pool is initialised, which it waits for.
        let filled = unsafe { libc::getrandom(bytes.as_mut_ptr().cast(), bytes.len(), 0) };
        assert_eq!(filled, bytes.len() as isize, "getrandom gives 8 bytes");
        u64::from_ne_bytes(bytes)
    }

    pub(crate) fn load(&self) -> ReactorLoad {
        ReactorLoad {
            tasks: self.inner.tasks.count(),
            operations: self.inner.in_flight.get(),
            timers: self.driver().timers.count(),
        }
    }

    pub(crate) async fn sleep(&self, duration: Duration) {
        self.driver().timers.at(self.now() + duration).await;
    }

    pub(super) fn driver(&self) -> &Driver {
        &self.inner.driver
    }

    pub(super) fn ring(&self) -> &Ring {
        &self.driver().ring
    }

    pub(super) fn receive_pool(&self) -> &Arc<Mutex<ReceivePool>> {
        &self.inner.receive_pool
    }

    pub(super) fn scratch(&self) -> &RefCell<Vec<u8>> {
        &self.inner.scratch
    }

    /// Resumes after the driver has next served the ring and the timers.
    pub(crate) async fn yield_now(&self) {
        self.driver().timers.at(self.recent()).await;
    }

    pub(crate) fn spawn(&self, future: Pin<Box<dyn Future<Output = ()>>>) {
        self.inner.tasks.spawn(&self.driver().wakes, future);
    }

    pub(crate) fn background_budget(&self) -> Semaphore {
        self.inner.background.clone()
    }

    pub(crate) fn allocate_buffer(&self, size: usize) -> DmaMemory {
        let mut memory = self.allocate_unfilled(size);
        memory.put_zeros(0);
        memory
    }

    pub(crate) fn allocate_unfilled(&self, size: usize) -> DmaMemory {
        self.inner.pool.take(size)
    }

    pub(crate) async fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>> {
        let host = host.to_owned();
        self.blocking(move || Ok((host.as_str(), port).to_socket_addrs()?.collect()))
            .await
    }

    pub(crate) async fn name_of(&self, address: SocketAddr) -> Option<String> {
        self.blocking_each(move || super::reverse_lookup::name_of(address))
            .await
    }

    pub(crate) fn host_name(&self) -> String {
        let name = uname().map(|name| name.nodename().to_string_lossy().into_owned());
        name.unwrap_or_else(|_| "localhost".to_owned())
    }

    /// Runs a blocking call on the shard's pool; it runs to its end even if the future is dropped.
    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.blocking_each(call).await
    }

    /// Like [`Handle::blocking`], for several calls with a result each.
    pub(super) async fn blocking_each<T: Send + 'static>(
        &self,
        calls: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let _in_flight = self.in_flight();
        let _turn = self.share.blocking_calls.acquire(1).await;
        self.inner.threads.run(calls).await
    }

    pub(crate) async fn beside<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let _in_flight = self.in_flight();
        self.inner.threads.run(work).await
    }

    pub(crate) async fn detached<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let permit = self.inner.detached_calls.acquire(1).await;
        // The thread must keep no waker of a caller that has gone, and a semaphore removes it.
        let completion = SharedSemaphore::new(1);
        let running = completion.acquire(1).await;
        let (sender, receiver) = std::sync::mpsc::channel();
        let body = move || {
            drop(sender.send(call()));
            drop((running, permit));
        };
        // A thread that the shard started would inherit its pinning.
        let spawn = move || std::thread::Builder::new().spawn(body).map(drop);
        self.beside(spawn).await?;
        completion.acquire(1).await;
        receiver.try_recv().map_err(std::io::Error::other)
    }

    /// See [`Reactor::keep_until_end`](crate::Reactor::keep_until_end).
    pub(crate) fn keep_until_end(&self, value: Box<dyn Any>) {
        self.inner.kept.borrow_mut().push(value);
    }

    /// Drops the values kept until the end.
    pub(super) fn let_go(&self) {
        let kept = self.inner.kept.take();
        drop(kept);
    }

    /// Returns a guard that keeps the executor from ending.
    pub(super) fn in_flight(&self) -> InFlight {
        InFlight::new(&self.inner.in_flight)
    }

    /// Shuts the shard down. Waits until nothing is in flight, because the kernel must not write
    /// into the memory of an executor that is gone, then drops the remaining tasks.
    pub(super) async fn wind_up(&self) {
        // The latest operation may be a task that has not run yet.
        self.sleep(SETTLE_POLL_INTERVAL).await;
        for _ in 0..WIND_UP_ROUNDS_MAX {
            while self.inner.in_flight.get() > 0 {
                self.sleep(SETTLE_POLL_INTERVAL).await;
            }
            // Without yielding, so that no task can start an operation in between.
            if !self.inner.tasks.give_up() {
                break;
            }
            self.driver().wakes.scheduled();
            self.sleep(SETTLE_POLL_INTERVAL).await;
        }
    }

    pub(super) fn is_primed(&self, device: u64) -> bool {
        self.inner.primed_devices.borrow().contains(&device)
    }

    pub(super) fn set_primed(&self, device: u64) {
        self.inner.primed_devices.borrow_mut().insert(device);
    }

    /// Admits one device self-test at a time.
    pub(super) fn priming(&self) -> &Semaphore {
        &self.inner.priming
    }

    /// Waits until no other task of this shard replaces this file, and returns a guard for doing
    /// so.
    pub(super) async fn replace_permit(&self, path: PathBuf) -> ReplacePermit {
        loop {
            let released = self.inner.path_released.notified();
            if self.inner.paths_replaced.borrow_mut().insert(path.clone()) {
                return ReplacePermit {
                    inner: Rc::clone(&self.inner),
                    path,
                };
            }
            released.await;
        }
    }
}

/// See [`Handle::replace_permit`].
pub(super) struct ReplacePermit {
    inner: Rc<HandleInner>,
    path: PathBuf,
}

impl Drop for ReplacePermit {
    fn drop(&mut self) {
        self.inner.paths_replaced.borrow_mut().remove(&self.path);
        self.inner.path_released.notify_all();
    }
}
