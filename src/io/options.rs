//! Options for starting reactors, and the signal that stops them.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The options for starting a set of reactors.
#[derive(Clone, Debug)]
pub struct ReactorOptions {
    /// Name of the threads, followed by the shard's number.
    pub name: String,
    /// How many shards (threads).
    pub shard_count: usize,
    /// The cores to pin the shards to, in order; empty means not pinned.
    pub cpus: Vec<usize>,
    /// How long an idle reactor polls before it sleeps. Zero on an over-committed machine.
    pub spin_before_park: Duration,
    /// Bytes of background disk traffic that one shard may have in flight in each log directory
    /// (see [`IoClass::Background`](super::IoClass)). A commit waits for them twice.
    pub background_bytes_in_flight_max: usize,
    /// Log directories that the shards open: the disk of each may hang without holding up the
    /// others.
    pub directory_count: usize,
}

impl Default for ReactorOptions {
    fn default() -> ReactorOptions {
        ReactorOptions {
            name: "shard".to_owned(),
            shard_count: 1,
            cpus: Vec::new(),
            spin_before_park: Duration::from_micros(50),
            background_bytes_in_flight_max: 2 << 20,
            directory_count: 1,
        }
    }
}

/// One in this many of the process's descriptors is reserved for files.
const FILES_SHARE: u64 = 4;

/// Beyond this count, files keep only the limit divided by [`LARGE_FILES_SHARE`].
const FILES_COUNT_USUAL: u64 = 4096;
const LARGE_FILES_SHARE: u64 = 16;

/// The most descriptors that are reserved for files, however high the limit is.
const FILES_COUNT_MAX: u64 = 32_768;

/// Open descriptors of this process, and how many it may have (RLIMIT_NOFILE).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Descriptors {
    pub open: u64,
    pub limit: u64,
}

impl Descriptors {
    /// Returns how many descriptors connections must leave for files: a quarter, but no more than
    /// files need.
    pub fn for_files(&self) -> u64 {
        let needed = (self.limit / LARGE_FILES_SHARE).clamp(FILES_COUNT_USUAL, FILES_COUNT_MAX);
        (self.limit / FILES_SHARE).min(needed)
    }
}

/// The tasks that wait for something from outside of all reactors.
#[derive(Clone, Debug, Default)]
pub(super) struct Waiters {
    wakers: Arc<Mutex<Vec<Waker>>>,
}

impl Waiters {
    fn locked(&self) -> MutexGuard<'_, Vec<Waker>> {
        self.wakers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn wake(&self) {
        let wakers = std::mem::take(&mut *self.locked());
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Polls `look`, and registers the task to be woken after a change if it finds nothing.
    pub(super) fn poll<T>(&self, cx: &mut Context<'_>, look: &impl Fn() -> Option<T>) -> Poll<T> {
        if let Some(found) = look() {
            return Poll::Ready(found);
        }
        let mut wakers = self.locked();
        if !wakers.iter().any(|known| known.will_wake(cx.waker())) {
            wakers.push(cx.waker().clone());
        }
        Poll::Pending
    }

    /// Waits until `look` finds something that another thread may provide at any moment.
    pub(super) async fn wait<T>(&self, look: impl Fn() -> Option<T>) -> T {
        let mut registration = Registration {
            waiters: self,
            task: None,
        };
        poll_fn(|cx| {
            registration.renew(cx.waker());
            look().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Removes a task's waker when it stops waiting: a waker that outlived its executor would leak it.
struct Registration<'a> {
    waiters: &'a Waiters,
    task: Option<*const ()>,
}

impl Registration<'_> {
    fn renew(&mut self, waker: &Waker) {
        let mut wakers = self.waiters.locked();
        wakers.retain(|known| Some(known.data()) != self.task);
        wakers.push(waker.clone());
        self.task = Some(waker.data());
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let mut wakers = self.waiters.locked();
        wakers.retain(|known| Some(known.data()) != self.task);
    }
}

/// Hands values from any thread to a task of a reactor. It takes a lock, so it is for inspecting a
/// running broker, not for the request path. See [`Reactor::next_mail`](super::Reactor::next_mail).
#[derive(Debug)]
pub struct Mailbox<T> {
    letters: Arc<Mutex<VecDeque<T>>>,
    pub(super) waiters: Waiters,
}

impl<T> Clone for Mailbox<T> {
    fn clone(&self) -> Self {
        Mailbox {
            letters: Arc::clone(&self.letters),
            waiters: self.waiters.clone(),
        }
    }
}

impl<T> Default for Mailbox<T> {
    fn default() -> Self {
        Mailbox {
            letters: Arc::default(),
            waiters: Waiters::default(),
        }
    }
}

impl<T: Send> Mailbox<T> {
    pub fn put(&self, letter: T) {
        self.locked().push_back(letter);
        self.waiters.wake();
    }

    pub(super) fn take(&self) -> Option<T> {
        self.locked().pop_front()
    }

    fn locked(&self) -> MutexGuard<'_, VecDeque<T>> {
        self.letters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Stops reactors from any thread, or from a signal handler. Set once, never cleared. See
/// [`Reactor::stopped`](super::Reactor::stopped).
#[derive(Clone, Debug, Default)]
pub struct StopSignal {
    flag: Arc<AtomicBool>,
    pub(super) waiters: Waiters,
}

impl StopSignal {
    pub fn new() -> StopSignal {
        StopSignal::default()
    }

    /// The flag itself, for `signal_hook::flag::register`.
    pub fn flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.flag)
    }

    pub fn set(&self) {
        self.flag.store(true, Ordering::Release);
        self.waiters.wake();
    }

    pub fn is_set(&self) -> bool {
        self.flag.load(Ordering::Acquire)
    }
}
