//! Runs a client's tasks where io_uring is unavailable, because glommio cannot start there.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use super::wakes::locked;

/// Stays on its thread. So do its wakers, behind those of [`Wakes`](super::wakes::Wakes).
#[derive(Default)]
pub(super) struct PlainExecutor {
    /// By ID; `None` while the task is being polled.
    tasks: RefCell<BTreeMap<u64, Option<Task>>>,
    next_id: Cell<u64>,
    /// In FIFO order, each task at most once.
    runnable: Arc<Mutex<Vec<u64>>>,
}

struct Task {
    future: Pin<Box<dyn Future<Output = ()>>>,
    schedule: Arc<Schedule>,
}

struct Schedule {
    id: u64,
    is_runnable: AtomicBool,
    runnable: Arc<Mutex<Vec<u64>>>,
}

impl Wake for Schedule {
    fn wake(self: Arc<Self>) {
        if !self.is_runnable.swap(true, Relaxed) {
            locked(&self.runnable).push(self.id);
        }
    }
}

impl PlainExecutor {
    pub(super) fn spawn(&self, future: Pin<Box<dyn Future<Output = ()>>>) {
        let id = self.next_id.replace(self.next_id.get() + 1);
        let schedule = Arc::new(Schedule {
            id,
            is_runnable: AtomicBool::new(false),
            runnable: Arc::clone(&self.runnable),
        });
        schedule.wake_by_ref();
        self.tasks
            .borrow_mut()
            .insert(id, Some(Task { future, schedule }));
    }

    pub(super) fn count(&self) -> usize {
        self.tasks.borrow().len()
    }

    /// Drops all tasks, and returns whether there were any.
    pub(super) fn drop_tasks(&self) -> bool {
        !self.tasks.take().is_empty()
    }

    /// Alternates between `root` and the runnable tasks. `root` includes the driver, which sleeps.
    pub(super) fn run<T>(&self, root: impl Future<Output = T>) -> T {
        let (mut root, mut batch) = (pin!(root), Vec::new());
        loop {
            if let Poll::Ready(result) = root.as_mut().poll(&mut Context::from_waker(Waker::noop()))
            {
                return result;
            }
            std::mem::swap(&mut batch, &mut *locked(&self.runnable));
            batch.drain(..).for_each(|id| self.poll(id));
        }
    }

    fn poll(&self, id: u64) {
        let Some(mut task) = self.tasks.borrow_mut().get_mut(&id).and_then(Option::take) else {
            return;
        };
        task.schedule.is_runnable.store(false, Relaxed);
        let waker = Waker::from(Arc::clone(&task.schedule));
        match task.future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(()) => self.tasks.borrow_mut().remove(&id),
            Poll::Pending => self.tasks.borrow_mut().insert(id, Some(task)),
        };
    }
}
