//! Tracks a shard's unfinished tasks. glommio leaks a task that is waiting when its executor ends,
//! with its open files, locks and bound sockets, so every spawned task is registered here.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

use glommio::{Task, TaskQueueHandle};

use super::plain_executor::PlainExecutor;
use super::wakes::Wakes;

pub(super) enum Tasks {
    Glommio(GlommioTasks),
    Plain(Rc<PlainExecutor>),
}

#[derive(Clone, Default)]
pub(super) struct GlommioTasks {
    slots: Rc<RefCell<Slots>>,
}

#[derive(Default)]
struct Slots {
    running: Vec<Option<Task<()>>>,
    free: Vec<usize>,
}

impl Tasks {
    /// Starts a task. It is not polled inside this call.
    pub(super) fn spawn(&self, wakes: &Arc<Wakes>, future: Pin<Box<dyn Future<Output = ()>>>) {
        match self {
            Tasks::Glommio(tasks) => tasks.spawn(wakes, future),
            Tasks::Plain(executor) => executor.spawn(Box::pin(wakes.watch(future))),
        }
    }

    /// Returns how many have not ended.
    pub(super) fn count(&self) -> usize {
        match self {
            Tasks::Glommio(tasks) => tasks.count(),
            Tasks::Plain(executor) => executor.count(),
        }
    }

    /// Cancels all tasks, which are dropped by the executor's next iteration. Returns whether there
    /// were any; dropping one may start others.
    pub(super) fn give_up(&self) -> bool {
        match self {
            Tasks::Glommio(tasks) => tasks.give_up(),
            Tasks::Plain(executor) => executor.drop_tasks(),
        }
    }
}

impl GlommioTasks {
    fn spawn(&self, wakes: &Arc<Wakes>, future: Pin<Box<dyn Future<Output = ()>>>) {
        let mut slots = self.slots.borrow_mut();
        let slot = slots.free.pop().unwrap_or_else(|| {
            slots.running.push(None);
            slots.running.len() - 1
        });
        let (tasks, future) = (self.clone(), wakes.watch(future));
        let remembered = async move {
            future.await;
            tasks.forget(slot);
        };
        let task = glommio::spawn_local_into(remembered, TaskQueueHandle::default());
        slots.running[slot] = Some(task.expect("the default queue is always there"));
    }

    fn count(&self) -> usize {
        let slots = self.slots.borrow();
        slots.running.len() - slots.free.len()
    }

    fn forget(&self, slot: usize) {
        let mut slots = self.slots.borrow_mut();
        if let Some(task) = slots.running[slot].take() {
            task.detach();
            slots.free.push(slot);
        }
    }

    fn give_up(&self) -> bool {
        // Out of the cell first: the slots are no longer borrowed when a task is dropped.
        let slots = self.slots.take();
        slots.running.into_iter().flatten().count() > 0
    }
}
