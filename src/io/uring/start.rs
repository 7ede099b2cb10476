//! The threads of the shards: how they start, where they run, how they end.

use std::any::Any;
use std::cell::Cell;
use std::future::Future;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::mpsc;
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use futures_lite::future::BoxedLocal;
use glommio::{GlommioError, LocalExecutor, LocalExecutorBuilder, Placement, PoolPlacement};
use ringlog_config::IoDriver;
use ringlog_protocol::types::ShardId;

use super::disk_threads::DiskThreads;
use super::driver::Driver;
use super::driver_options::DriverOptions;
use super::handle::{BLOCKING_CALLS_MAX, Handle};
use super::locked_memory;
use super::memory::bound_kept_memory;
use super::plain_executor::PlainExecutor;
use super::preflight::check_io_uring;
use super::ring::Ring;
use super::sandbox;
use super::tasks::{GlommioTasks, Tasks};
use super::thread_limit::WorkerLimits;
use super::threads::Threads;
use super::workers::set_own_worker_limit;
use crate::reactor::Side;
use crate::{Reactor, ReactorOptions};

/// The size of glommio's buffer pool for small reads; the smallest that it accepts.
const READ_POOL_SIZE: usize = 64 << 10;
/// glommio enters its own reactor after this time, which no process reaches.
const PREEMPTION_TIME: Duration = Duration::from_hours(100 * 365 * 24);
/// How long the other shards get to end by themselves after one has panicked.
const PANIC_GRACE: Duration = Duration::from_secs(5);

/// Why the shards were not started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("cannot start the thread of shard {shard}: {source}")]
    Thread {
        shard: ShardId,
        source: std::io::Error,
    },
    #[error("cannot start the reactor of shard {shard}: {source}")]
    Reactor {
        shard: ShardId,
        source: std::io::Error,
    },
}

/// How a shard ended otherwise than with its result.
#[derive(Debug, thiserror::Error)]
pub enum ShardError {
    #[error("shard {shard} panicked: {message}")]
    Panicked { shard: ShardId, message: String },
    #[error(
        "shard {shard} was still running {} s after another shard panicked",
        PANIC_GRACE.as_secs()
    )]
    LeftRunning { shard: ShardId },
}

/// Shards that were started together.
#[must_use = "join it: the process must not end under its shards"]
pub struct Shards<T> {
    threads: Vec<JoinHandle<()>>,
    outcomes: Outcomes,
    driver: IoDriver,
    typed: fn(Output) -> T,
    sent: PhantomData<mpsc::Receiver<T>>,
}

// Without the callers' types, the executors and the reactor's loop are compiled once.
type Output = Box<dyn Any + Send>;
type Outcomes = mpsc::Receiver<(ShardId, Result<Output, ShardError>)>;
type Started = (Vec<JoinHandle<()>>, Outcomes);
type Body = Box<dyn Fn(Reactor) -> BoxedLocal<Output> + Send>;

/// The signal to a shard's thread that all reactors exist.
struct Go;

#[derive(Clone, Copy)]
enum Backend {
    IoUring {
        ring_depth: usize,
        workers: WorkerLimits,
    },
    Epoll {
        disk_thread_count: u32,
    },
}

enum Executor {
    Glommio(Box<LocalExecutor>),
    Plain(Rc<PlainExecutor>),
}

/// Starts `options.shard_count` threads with a reactor each, and runs `body` on every one. When one
/// reactor cannot start, no body runs. A shard ends when its body has returned and its last disk
/// operations are over; other tasks end with it.
///
/// Where io_uring is unavailable, this logs the cause, and the reactors use epoll and disk threads.
pub fn start<F, Fut, T>(options: ReactorOptions, body: F) -> Result<Shards<T>, StartError>
where
    F: Fn(Reactor) -> Fut + Clone + Send + 'static,
    Fut: Future<Output = T> + 'static,
    T: Send + 'static,
{
    start_with_driver(options, DriverOptions::of_tool(None), body)
}

/// Like [`start`], with a choice of the driver.
pub fn start_with_driver<F, Fut, T>(
    options: ReactorOptions,
    driver: DriverOptions,
    body: F,
) -> Result<Shards<T>, StartError>
where
    F: Fn(Reactor) -> Fut + Clone + Send + 'static,
    Fut: Future<Output = T> + 'static,
    T: Send + 'static,
{
    let new_body = || -> Body {
        let body = body.clone();
        Box::new(move |reactor| {
            let running = Box::pin(body(reactor));
            Box::pin(async { Box::new(running.await) as Output })
        })
    };
    let (driver, (threads, outcomes)) = try_drivers(options, driver, &new_body)?;
    Ok(Shards {
        threads,
        outcomes,
        driver,
        typed: |output| *output.downcast().expect("the body returns a T"),
        sent: PhantomData,
    })
}

/// No body runs before all shards exist, so any of them may still cause the fallback.
fn try_drivers(
    mut options: ReactorOptions,
    driver: DriverOptions,
    new_body: &dyn Fn() -> Body,
) -> Result<(IoDriver, Started), StartError> {
    let (workers, mut cause) = (driver.workers, None);
    if driver.wanted != Some(IoDriver::Epoll) {
        let checked = check_io_uring().map_err(|error| StartError::Reactor {
            shard: ShardId(0),
            source: std::io::Error::other(error),
        });
        let started = checked.and_then(|()| {
            let ring_depth = locked_memory::ring_depth(options.shard_count);
            start_threads(
                options.clone(),
                Backend::IoUring {
                    ring_depth,
                    workers,
                },
                new_body,
            )
        });
        match started {
            Err(StartError::Reactor { source, .. }) if driver.wanted.is_none() => {
                cause = Some(source)
            }
            started => return Ok((IoDriver::IoUring, started?)),
        }
    }
    if !driver.spins_on_epoll {
        options.spin_before_park = Duration::ZERO;
    }
    let disk_thread_count = workers.running;
    let started = start_threads(options, Backend::Epoll { disk_thread_count }, new_body)?;
    if let Some(cause) = cause {
        driver.log_fallback(&cause);
    }
    Ok((IoDriver::Epoll, started))
}

fn start_threads(
    options: ReactorOptions,
    backend: Backend,
    new_body: &dyn Fn() -> Body,
) -> Result<Started, StartError> {
    bound_kept_memory();
    let epoch = Instant::now();
    let (outcome_sender, outcomes) = mpsc::channel();
    let mut threads = Vec::with_capacity(options.shard_count);
    let mut starters = Vec::with_capacity(options.shard_count);
    for index in 0..options.shard_count {
        let shard = ShardId(u16::try_from(index).expect("shards are numbered by 16 bits"));
        let (go_sender, go) = mpsc::channel::<Go>();
        let (options, body) = (options.clone(), new_body());
        let (made_sender, made) = mpsc::channel();
        let outcome_sender = outcome_sender.clone();
        let thread = Builder::new()
            .name(format!("{}-{index}", options.name))
            .spawn(move || {
                let made = make_shard(&options, shard, backend, epoch);
                let (executor, made) = match made {
                    Ok(executor) => (Some(executor), Ok(())),
                    Err(error) => (None, Err(error)),
                };
                // `go` is dropped instead of signalled if any shard fails to start.
                let _ = made_sender.send(made);
                let (Some((executor, handle)), Ok(Go)) = (executor, go.recv()) else {
                    return;
                };
                let outcome = run(executor, handle, options.spin_before_park, body);
                let _ = outcome_sender.send((shard, outcome));
            })
            .map_err(|source| StartError::Thread { shard, source })?;
        threads.push(thread);
        starters.push(go_sender);
        // One at a time: until its buffers are unregistered, a shard locks much more memory.
        let made = made.recv().expect("every thread reports once");
        made.map_err(|source| StartError::Reactor { shard, source })?;
    }
    for starter in starters {
        let _ = starter.send(Go);
    }
    Ok((threads, outcomes))
}

/// Threads of a shard for blocking calls: fsync, names, small files. Even if those of every log
/// directory hang, some remain for other work.
pub(super) fn blocking_thread_count(directory_count: usize) -> usize {
    (directory_count + 1) * BLOCKING_CALLS_MAX
}

fn make_shard(
    options: &ReactorOptions,
    shard: ShardId,
    backend: Backend,
    epoch: Instant,
) -> std::io::Result<(Executor, Handle)> {
    if !options.cpus.is_empty() {
        super::topology::keep_memory_local();
    }
    // Before this thread is pinned, so that they are not pinned.
    let threads = Threads::start(blocking_thread_count(options.directory_count))?;
    let cpu = options.cpus.get(shard.index() % options.cpus.len().max(1));
    let pin = || cpu.map_or(Ok(()), |&cpu| sandbox::pin(cpu));
    let (ring_depth, workers) = match backend {
        Backend::IoUring {
            ring_depth,
            workers,
        } => (ring_depth, workers),
        Backend::Epoll { disk_thread_count } => {
            let disk_threads = DiskThreads::divide(disk_thread_count, options.directory_count)?;
            pin()?;
            let executor = Rc::<PlainExecutor>::default();
            let tasks = Tasks::Plain(Rc::clone(&executor));
            let driver = Driver::with_epoll(epoch)?;
            let handle = Handle::new(shard, options, driver, threads, tasks, 0, disk_threads);
            return Ok((Executor::Plain(executor), handle));
        }
    };
    // Before the rings are allocated, so that they are on this CPU's NUMA node.
    pin()?;
    let explain = |error| locked_memory::explain(error, options.shard_count, ring_depth);
    let executor = locked_memory::create_executor(|| {
        LocalExecutorBuilder::new(Placement::Unbound)
            .preempt_timer(PREEMPTION_TIME)
            .io_memory(READ_POOL_SIZE)
            .ring_depth(locked_memory::EXECUTOR_RING_DEPTH)
            .blocking_thread_pool_placement(PoolPlacement::Unbound(1))
            .make()
            .map_err(os_error)
    });
    let executor = executor.map_err(explain)?;
    let ring = locked_memory::with_retries(|| Ring::new(ring_depth)).map_err(explain)?;
    set_own_worker_limit(&ring, workers.at_startup);
    let driver = Driver::new(ring, epoch)?;
    let tasks = Tasks::Glommio(GlommioTasks::default());
    let handle = Handle::new(
        shard,
        options,
        driver,
        threads,
        tasks,
        workers.running,
        Vec::new(),
    );
    Ok((Executor::Glommio(Box::new(executor)), handle))
}

/// Returns the error of the system call with its number, which glommio's own conversion loses.
fn os_error(error: GlommioError<()>) -> std::io::Error {
    match error {
        GlommioError::IoError(source) | GlommioError::EnhancedIoError { source, .. } => source,
        other => other.into(),
    }
}

fn run(
    executor: Executor,
    handle: Handle,
    spin: Duration,
    body: Body,
) -> Result<Output, ShardError> {
    let shard = handle.shard();
    let has_ended = Rc::new(Cell::new(false));
    let main = |handle: &Handle, end: Rc<Cell<bool>>| {
        let side = Side::Uring(handle.clone());
        let (body, ending) = (body(Reactor { side }), handle.clone());
        handle.driver().wakes.watch(Box::pin(async move {
            let result = body.await;
            ending.wind_up().await;
            ending.let_go();
            end.set(true);
            result
        }))
    };
    let ended = catch_unwind(AssertUnwindSafe(|| match &executor {
        Executor::Glommio(executor) => executor.run(async move {
            let main = glommio::spawn_local(main(&handle, Rc::clone(&has_ended)));
            handle.driver().run(spin, &has_ended).await;
            main.await
        }),
        Executor::Plain(executor) => {
            let main = main(&handle, Rc::clone(&has_ended));
            let driver = handle.driver().run(spin, &has_ended);
            executor.run(main, driver)
        }
    }));
    ended.map_err(|panic| {
        // After a panic, the executor's state is not safe to touch.
        std::mem::forget(executor);
        ShardError::Panicked {
            shard,
            message: message_of(panic.as_ref()),
        }
    })
}

fn message_of(panic: &(dyn Any + Send)) -> String {
    if let Some(text) = panic.downcast_ref::<&str>() {
        (*text).to_owned()
    } else if let Some(text) = panic.downcast_ref::<String>() {
        text.clone()
    } else {
        "(no message)".to_owned()
    }
}

impl<T> Shards<T> {
    /// Returns the driver that all of the shards run on.
    #[doc(hidden)]
    pub fn driver(&self) -> IoDriver {
        self.driver
    }

    /// Waits for all shards; the results in their order. When one has panicked (the release profile
    /// aborts instead), the others are waited for only for a short time.
    pub fn join(self) -> Vec<Result<T, ShardError>> {
        let mut results: Vec<Option<Result<T, ShardError>>> = Vec::new();
        results.resize_with(self.threads.len(), || None);
        let mut deadline: Option<Instant> = None;
        for _ in 0..self.threads.len() {
            let outcome = match deadline {
                None => self.outcomes.recv().ok(),
                Some(deadline) => {
                    let left = deadline.saturating_duration_since(Instant::now());
                    self.outcomes.recv_timeout(left).ok()
                }
            };
            let Some((shard, outcome)) = outcome else {
                break;
            };
            if outcome.is_err() && deadline.is_none() {
                deadline = Some(Instant::now() + PANIC_GRACE);
            }
            results[shard.index()] = Some(outcome.map(self.typed));
        }
        let ended = results.into_iter().zip(self.threads).enumerate();
        ended
            .map(|(index, (result, thread))| match result {
                Some(result) => {
                    // The thread is only dropping its executor by now. Any panic is already in the
                    // result.
                    let _ = thread.join();
                    result
                }
                None => Err(ShardError::LeftRunning {
                    shard: ShardId(index as u16),
                }),
            })
            .collect()
    }
}
