//! A shard's handle, which the public I/O API calls.

use std::any::Any;
use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use ringlog_protocol::types::{Monotonic, ShardId, Timestamp};

use super::events::TimerKey;
use super::executor::{Executor, TaskFuture, TaskOwner};
use super::random::Random;
use super::world::SharedWorld;
use super::{MachineId, ProcessId};
use crate::{Descriptors, Semaphore};

/// The simulated backend of a [`Reactor`](crate::Reactor).
#[derive(Clone)]
pub struct Handle {
    inner: Rc<Inner>,
}

struct Inner {
    world: SharedWorld,
    executor: Rc<Executor>,
    process: ProcessId,
    machine: MachineId,
    shard: ShardId,
    queue: u32,
    shard_count: usize,
    started_at: u64,
    background_budget: Semaphore,
    random: RefCell<Random>,
}

impl Handle {
    pub(super) fn new(
        world: SharedWorld,
        executor: Rc<Executor>,
        process: ProcessId,
        shard: ShardId,
        shard_count: usize,
    ) -> Handle {
        let mut locked = world.lock();
        let (machine, started_at) = {
            let process = locked.process(process);
            (process.machine, process.started_at)
        };
        let stream = u64::from(process.0) << 16 | u64::from(shard.0);
        let random = Random::stream(locked.options.seed, "reactor", stream);
        let budget = locked.options.background_bytes_in_flight_max;
        drop(locked);
        let queue = executor.add_queue();
        Handle {
            inner: Rc::new(Inner {
                world,
                executor,
                process,
                machine,
                shard,
                queue,
                shard_count,
                started_at,
                background_budget: Semaphore::new(budget),
                random: RefCell::new(random),
            }),
        }
    }

    pub(super) fn world(&self) -> &SharedWorld {
        &self.inner.world
    }

    pub(super) fn process(&self) -> ProcessId {
        self.inner.process
    }

    pub(super) fn machine(&self) -> MachineId {
        self.inner.machine
    }

    pub(crate) fn shard(&self) -> ShardId {
        self.inner.shard
    }

    pub(crate) fn shard_count(&self) -> usize {
        self.inner.shard_count
    }

    pub(crate) fn now(&self) -> Monotonic {
        Monotonic(self.inner.world.lock().now - self.inner.started_at)
    }

    pub(crate) fn paused_ns(&self) -> u64 {
        let mut world = self.inner.world.lock();
        world.process(self.inner.process).paused_ns
    }

    pub(crate) fn wall_clock(&self) -> Timestamp {
        self.inner.world.lock().wall_clock(self.inner.machine)
    }

    pub(crate) fn random(&self) -> u64 {
        self.inner.random.borrow_mut().next_u64()
    }

    pub(crate) async fn sleep(&self, duration: Duration) {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        let deadline = self.inner.world.lock().now.saturating_add(nanos);
        Sleep {
            world: &self.inner.world,
            deadline,
            timer: None,
        }
        .await;
    }

    pub(crate) async fn yield_now(&self) {
        let mut has_yielded = false;
        poll_fn(|cx| {
            if std::mem::replace(&mut has_yielded, true) {
                return Poll::Ready(());
            }
            self.inner.executor.wake_yielded(cx.waker());
            Poll::Pending
        })
        .await;
    }

    /// See [`Reactor::keep_until_end`](crate::Reactor::keep_until_end).
    pub(crate) fn keep_until_end(&self, value: Box<dyn Any>) {
        self.inner.executor.keep(self.inner.process, value);
    }

    pub(crate) fn spawn(&self, future: TaskFuture) {
        self.spawn_task(future, false);
    }

    /// Starts the task that the shard ends with.
    pub(super) fn spawn_body(&self, future: TaskFuture) {
        self.spawn_task(future, true);
    }

    fn spawn_task(&self, future: TaskFuture, is_body: bool) {
        let owner = TaskOwner {
            process: self.inner.process,
            shard: self.inner.shard,
            queue: self.inner.queue,
            is_body,
        };
        self.inner.executor.spawn(owner, future);
    }

    pub(crate) async fn beside<T>(&self, work: impl FnOnce() -> T) -> T {
        self.sleep(Duration::ZERO).await;
        work()
    }

    pub(crate) fn descriptors(&self) -> Option<Descriptors> {
        None
    }

    pub(crate) fn background_budget(&self) -> Semaphore {
        self.inner.background_budget.clone()
    }
}

struct Sleep<'a> {
    world: &'a SharedWorld,
    deadline: u64,
    timer: Option<TimerKey>,
}

impl Future for Sleep<'_> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut world = self.world.lock();
        if world.now >= self.deadline {
            return Poll::Ready(());
        }
        match self.timer {
            Some(timer) => world.events.set_timer_waker(timer, cx.waker()),
            None => {
                self.timer = Some(world.events.add_timer(self.deadline, cx.waker().clone()));
            }
        }
        Poll::Pending
    }
}

impl Drop for Sleep<'_> {
    fn drop(&mut self) {
        if let Some(timer) = self.timer {
            self.world.lock().events.cancel_timer(timer);
        }
    }
}
