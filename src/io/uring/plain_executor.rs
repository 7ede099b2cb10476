//! Runs a shard's tasks on the epoll driver, because glommio cannot start without io_uring.

use std::cell::RefCell;
use std::pin::{Pin, pin};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use super::wakes::locked;

/// The index of the main future, which has no slot because it outlives the tasks.
const MAIN: usize = usize::MAX;

/// Stays on its thread. So do its wakers, wrapped in those of [`Wakes`](super::wakes::Wakes).
#[derive(Default)]
pub(super) struct PlainExecutor {
    slots: RefCell<Slots>,
    /// In FIFO order. The index of a task that has ended only causes a needless poll.
    runnable: Arc<Mutex<Vec<usize>>>,
}

#[derive(Default)]
struct Slots {
    /// `None` if the slot is free, or its task is being polled.
    tasks: Vec<Option<Task>>,
    free: Vec<usize>,
}

struct Task {
    future: Pin<Box<dyn Future<Output = ()>>>,
    schedule: Arc<Schedule>,
    waker: Waker,
}

struct Schedule {
    index: usize,
    is_runnable: AtomicBool,
    runnable: Arc<Mutex<Vec<usize>>>,
}

impl Wake for Schedule {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_runnable.swap(true, Relaxed) {
            locked(&self.runnable).push(self.index);
        }
    }
}

impl PlainExecutor {
    pub(super) fn spawn(&self, future: Pin<Box<dyn Future<Output = ()>>>) {
        let slots = &mut *self.slots.borrow_mut();
        let index = slots.free.pop().unwrap_or_else(|| {
            slots.tasks.push(None);
            slots.tasks.len() - 1
        });
        let (schedule, waker) = self.schedule(index);
        slots.tasks[index] = Some(Task {
            future,
            schedule,
            waker,
        });
    }

    /// Queues the first poll of a future.
    fn schedule(&self, index: usize) -> (Arc<Schedule>, Waker) {
        let schedule = Arc::new(Schedule {
            index,
            is_runnable: AtomicBool::new(false),
            runnable: Arc::clone(&self.runnable),
        });
        schedule.wake_by_ref();
        (Arc::clone(&schedule), Waker::from(schedule))
    }

    pub(super) fn count(&self) -> usize {
        let slots = self.slots.borrow();
        slots.tasks.len() - slots.free.len()
    }

    /// Drops all tasks, and returns whether there were any. Only the main future may call it.
    pub(super) fn drop_tasks(&self) -> bool {
        self.slots.take().tasks.into_iter().flatten().count() > 0
    }

    /// Alternates between `driver`, which sleeps, and the runnable tasks, until `main` has ended.
    pub(super) fn run<T>(&self, main: impl Future<Output = T>, driver: impl Future) -> T {
        let (mut main, mut driver, mut batch) = (pin!(main), pin!(driver), Vec::new());
        let (schedule, waker) = self.schedule(MAIN);
        loop {
            let driven = driver
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()));
            assert!(driven.is_pending(), "the driver outlives the main future");
            std::mem::swap(&mut batch, &mut *locked(&self.runnable));
            for index in batch.drain(..) {
                if index != MAIN {
                    self.poll(index);
                    continue;
                }
                schedule.is_runnable.store(false, Relaxed);
                if let Poll::Ready(result) = main.as_mut().poll(&mut Context::from_waker(&waker)) {
                    return result;
                }
            }
        }
    }

    fn poll(&self, index: usize) {
        let task = self
            .slots
            .borrow_mut()
            .tasks
            .get_mut(index)
            .and_then(Option::take);
        let Some(mut task) = task else {
            return;
        };
        task.schedule.is_runnable.store(false, Relaxed);
        let polled = task
            .future
            .as_mut()
            .poll(&mut Context::from_waker(&task.waker));
        if polled.is_ready() {
            self.slots.borrow_mut().free.push(index);
        } else {
            self.slots.borrow_mut().tasks[index] = Some(task);
        }
    }
}
