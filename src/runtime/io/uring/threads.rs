//! A shard's threads for calls that block.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::Result;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::task::{Poll, Waker};

use super::wakes::locked;

/// The threads end when it is dropped and their calls have returned.
pub(super) struct Threads(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Default)]
struct Queue {
    /// The callers' semaphores bound them.
    calls: VecDeque<Box<dyn FnOnce() + Send>>,
    is_closed: bool,
}

struct Outcome<T> {
    result: Option<std::thread::Result<T>>,
    waker: Waker,
}

impl Threads {
    /// Starts `count` threads, which inherit the caller's name and CPUs.
    pub(super) fn start(count: usize) -> Result<Threads> {
        let threads = Threads(Arc::default());
        for _ in 0..count {
            let shared = Arc::clone(&threads.0);
            std::thread::Builder::new().spawn(move || shared.serve())?;
        }
        Ok(threads)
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
        locked(&self.0.queue).calls.push_back(Box::new(move || {
            let result = catch_unwind(AssertUnwindSafe(call));
            let mut outcome = locked(&shared);
            outcome.result = Some(result);
            let waker = outcome.waker.clone();
            drop(outcome);
            waker.wake();
        }));
        self.0.changed.notify_one();
        let result = poll_fn(|cx| {
            let mut outcome = locked(&outcome);
            outcome.waker.clone_from(cx.waker());
            outcome.result.take().map_or(Poll::Pending, Poll::Ready)
        });
        result.await.unwrap_or_else(|panic| resume_unwind(panic))
    }
}

impl Shared {
    fn serve(&self) {
        loop {
            let is_idle = |queue: &mut Queue| queue.calls.is_empty() && !queue.is_closed;
            let queue = self.changed.wait_while(locked(&self.queue), is_idle);
            let mut queue = queue.unwrap_or_else(PoisonError::into_inner);
            let Some(call) = queue.calls.pop_front() else {
                return;
            };
            drop(queue);
            call();
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        locked(&self.0.queue).is_closed = true;
        self.0.changed.notify_all();
    }
}
