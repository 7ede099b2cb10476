//! Wakers that notify the driver of runnable tasks, and that end its sleep from other threads.

use std::future::poll_fn;
use std::io::Result;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use io_uring::opcode;
use io_uring::types::Fd;
use nix::libc;
use nix::poll::PollFlags;
use nix::sys::eventfd::{EfdFlags, EventFd};

use super::ring::{Awaited, Operation, Ring};

/// Takes the counts of all eventfds. Nothing reads it, and it outlives every ring.
static DISCARDED_COUNT: AtomicU64 = AtomicU64::new(0);

/// The state that one shard's wakers share with its driver.
pub(super) struct Wakes {
    thread: usize,
    /// A task was scheduled since the driver last looked. Only the shard's thread uses it.
    has_scheduled: AtomicBool,
    /// Tasks that other threads have woken, each at most once.
    remote: Mutex<Vec<Arc<TaskWaker>>>,
    has_remote: AtomicBool,
    is_asleep: AtomicBool,
    event: EventFd,
}

struct TaskWaker {
    wakes: Arc<Wakes>,
    /// The executor's waker, until the task ends. Only the shard's thread calls or drops it.
    inner: Mutex<Option<Waker>>,
    /// It is in [`Wakes::remote`], or its task has ended.
    is_queued: AtomicBool,
}

/// Locks a mutex whose value is valid after any panic.
pub(super) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn this_thread() -> usize {
    // SAFETY: it only returns a number.
    unsafe { libc::pthread_self() as usize }
}

impl Wakes {
    pub(super) fn of_this_thread() -> Result<Arc<Wakes>> {
        Ok(Arc::new(Wakes {
            thread: this_thread(),
            has_scheduled: AtomicBool::new(false),
            remote: Mutex::default(),
            has_remote: AtomicBool::new(false),
            is_asleep: AtomicBool::new(false),
            event: EventFd::from_flags(EfdFlags::EFD_CLOEXEC)?,
        }))
    }

    /// Returns the eventfd with which other threads end a sleep.
    pub(super) fn event(&self) -> BorrowedFd<'_> {
        self.event.as_fd()
    }

    /// Returns `future` as the body of a new task, which the caller schedules.
    pub(super) fn watch<F: Future + Unpin>(
        self: &Arc<Self>,
        mut future: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        self.scheduled();
        let wakes = Arc::clone(self);
        async move {
            let inner = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
            let task = Running(Arc::new(TaskWaker {
                wakes,
                inner: Mutex::new(Some(inner)),
                is_queued: AtomicBool::new(false),
            }));
            let waker = Waker::from(Arc::clone(&task.0));
            let mut future = std::pin::Pin::new(&mut future);
            poll_fn(|_| future.as_mut().poll(&mut Context::from_waker(&waker))).await
        }
    }

    /// Returns whether the shard has gone to sleep, and no other thread has woken it since.
    pub(super) fn is_asleep(&self) -> bool {
        self.is_asleep.load(Relaxed) && !self.has_remote.load(Relaxed)
    }

    /// Records that the executor has a task to run.
    pub(super) fn scheduled(&self) {
        self.has_scheduled.store(true, Relaxed);
    }

    /// Schedules the tasks that other threads have woken. Returns whether any task was scheduled
    /// since the last call.
    pub(super) fn take_scheduled(&self) -> bool {
        if self.has_remote.load(Relaxed) {
            let mut remote = locked(&self.remote);
            self.has_remote.store(false, SeqCst);
            for task in remote.drain(..) {
                if task.schedule() {
                    // A swap, to see what the wakers that found it queued have written.
                    task.is_queued.swap(false, SeqCst);
                }
            }
        }
        let has_scheduled = self.has_scheduled.load(Relaxed);
        self.has_scheduled.store(false, Relaxed);
        has_scheduled
    }

    /// Sleeps until an operation completes or another thread wakes a task. With `outside`, it
    /// sleeps outside the ring for at most that time.
    pub(super) fn sleep(
        &self,
        ring: &Ring,
        listening: &mut Option<Operation<()>>,
        outside: Option<Duration>,
    ) {
        let has_io_uring = ring.has_io_uring();
        if has_io_uring && listening.as_ref().is_none_or(Operation::has_completed) {
            let (event, count) = (Fd(self.event.as_fd().as_raw_fd()), DISCARDED_COUNT.as_ptr());
            let read = opcode::Read::new(event, count.cast(), size_of::<u64>() as u32);
            let awaited = Awaited::Descriptor(event.0, PollFlags::POLLIN);
            // SAFETY: the memory is static, and the driver keeps `self` while it enters the ring.
            *listening = Some(unsafe { ring.start_for(awaited, read.build(), ()) });
        }
        // Either this sees the other thread's task, or that thread sees the flag.
        self.is_asleep.store(true, SeqCst);
        let may_sleep = !self.has_remote.load(SeqCst);
        match outside {
            Some(timeout) if may_sleep => ring.sleep_outside(timeout),
            _ => ring.enter(may_sleep),
        }
        self.is_asleep.store(false, Relaxed);
        // Like io_uring's completions, the results of disk threads precede the timers.
        if !has_io_uring && self.take_scheduled() {
            self.scheduled();
        }
    }
}

impl TaskWaker {
    /// Returns `false` if the task has ended.
    fn schedule(&self) -> bool {
        self.wakes.scheduled();
        let inner = locked(&self.inner);
        inner.as_ref().map(Waker::wake_by_ref).is_some()
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let wakes = &self.wakes;
        if this_thread() == wakes.thread {
            self.schedule();
        } else if !self.is_queued.swap(true, SeqCst) {
            locked(&wakes.remote).push(Arc::clone(self));
            wakes.has_remote.store(true, SeqCst);
            if wakes.is_asleep.swap(false, SeqCst) {
                wakes
                    .event
                    .write(1)
                    .expect("an eventfd takes a small count");
            }
        }
    }
}

/// Disconnects a task's wakers when it ends, so that they do not keep the executor's memory.
struct Running(Arc<TaskWaker>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.is_queued.store(true, Relaxed);
        locked(&self.0.inner).take();
    }
}
