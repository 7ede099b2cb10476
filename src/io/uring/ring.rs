//! A shard's io_uring: operations, their completions, and the wait for them. Without io_uring, a
//! [`Poller`] completes the waits for descriptors, and there are no other operations.
//!
//! **Invariant:** what the kernel may access for an operation lives until its completion, even if
//! its future is dropped.
//!
//! # Non-obvious
//! - The kernel accounts a sleep in the ring as iowait. That is kept while a disk operation runs,
//!   where it is true and raises the CPU's frequency. Other sleeps pass `IORING_ENTER_NO_IOWAIT`.
//! - Before Linux 6.15 that flag is missing, so an idle shard polls the descriptors that the ring
//!   waits for. A deferred completion does not end a poll of the ring itself, and may signal a
//!   registered eventfd only after an RCU grace period.

use std::any::Any;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{Error, Result};
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use io_uring::squeue::Entry;
use io_uring::types::Fd;
use io_uring::{EnterFlags, IoUring, opcode};
use nix::libc;
use nix::poll::PollFlags;

use super::poll_set::PollSet;
use super::poller::Poller;

/// The user data of an entry whose completion is ignored.
const UNTRACKED: u64 = u64::MAX;

/// With more operations a shard sleeps in the ring, because ppoll visits every descriptor.
const POLLED_OPERATIONS_MAX: usize = 1024;

/// Stays on the thread that created it. Clones are the same ring.
#[derive(Clone)]
pub(super) struct Ring(Rc<RefCell<State>>);

struct State {
    /// Exactly one of `ring` and `poller` is set.
    ring: Option<IoUring>,
    poller: Option<Poller>,
    /// Entries that the submission queue has not taken yet; at most two for each operation.
    queued: VecDeque<Entry>,
    slots: Vec<Slot>,
    /// For each slot.
    awaited: Vec<Awaited>,
    disk_operation_count: usize,
    has_no_iowait: bool,
    free: Vec<u32>,
    /// The high half of the user data, so that a late cancellation misses a slot's next operation.
    serial: u32,
}

/// The event that completes an operation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Awaited {
    Disk,
    Descriptor(RawFd, PollFlags),
    Time,
}

enum Slot {
    Free,
    Running(Option<Waker>),
    Completed(i32),
    /// The future was dropped and has left its resources here.
    Abandoned(Box<dyn Any>),
}

/// An operation, and the resources that it returns with its result.
pub(super) struct Operation<T: 'static> {
    ring: Ring,
    user_data: u64,
    resources: Option<T>,
    /// A wait for a descriptor may never end, so it is cancelled when it is dropped.
    is_poll: bool,
}

/// A descriptor that a shard waits for. It must be dropped before the descriptor is closed.
pub(super) struct Registration {
    ring: Ring,
    fd: RawFd,
}

impl Registration {
    /// Waits until the descriptor has one of `events`, has failed or has hung up.
    pub(super) fn ready(&self, events: PollFlags) -> Operation<()> {
        self.ring.ready(self.fd, events)
    }

    /// Records that a read has just taken all bytes, which makes the next wait cheaper.
    pub(super) fn mark_drained(&self) {
        if let Some(poller) = &mut self.ring.0.borrow_mut().poller {
            poller.mark_drained(self.fd);
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some(poller) = &mut self.ring.0.borrow_mut().poller {
            poller.remove(self.fd);
        }
    }
}

impl Ring {
    pub(super) fn new(depth: usize) -> Result<Ring> {
        // Completions then never interrupt the shard; they wait until it asks for them.
        let deferring = IoUring::builder()
            .setup_single_issuer()
            .setup_defer_taskrun()
            .setup_taskrun_flag()
            .build(depth as u32);
        match deferring {
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
                logging::debug!("completions interrupt the shards before Linux 6.1");
                IoUring::new(depth as u32).map(Some).map(Ring::of)
            }
            ring => ring.map(Some).map(Ring::of),
        }
    }

    /// Returns a stand-in that supports only [`Ring::register`], [`Ring::wake_by`] and
    /// [`Ring::enter`].
    pub(super) fn with_epoll(poller: Poller) -> Ring {
        let ring = Ring::of(None);
        ring.0.borrow_mut().poller = Some(poller);
        ring
    }

    /// See [`Poller::wake_by`].
    pub(super) fn wake_by(&self, now: Instant, deadline: Instant) {
        let mut state = self.0.borrow_mut();
        let poller = state
            .poller
            .as_mut()
            .expect("io_uring has its own timeouts");
        poller.wake_by(now, deadline);
    }

    pub(super) fn has_io_uring(&self) -> bool {
        self.0.borrow().ring.is_some()
    }

    pub(super) fn descriptor(&self) -> Option<RawFd> {
        self.0.borrow().ring.as_ref().map(AsRawFd::as_raw_fd)
    }

    fn of(ring: Option<IoUring>) -> Ring {
        Ring(Rc::new(RefCell::new(State {
            has_no_iowait: ring
                .as_ref()
                .is_some_and(|it| it.params().is_feature_no_iowait()),
            ring,
            poller: None,
            queued: VecDeque::new(),
            slots: Vec::new(),
            awaited: Vec::new(),
            disk_operation_count: 0,
            free: Vec::new(),
            serial: 0,
        })))
    }

    /// Returns whether only [`Ring::sleep_outside`] avoids iowait.
    pub(super) fn always_counts_iowait(&self) -> bool {
        self.has_io_uring() && !self.0.borrow().has_no_iowait
    }

    /// Queues a disk operation for the next [`Ring::enter`].
    ///
    /// # Safety
    /// `resources` must keep the entry's descriptor and memory valid, also when it is moved.
    pub(super) unsafe fn start<T>(&self, entry: Entry, resources: T) -> Operation<T> {
        // SAFETY: the caller guarantees it.
        unsafe { self.start_for(Awaited::Disk, entry, resources) }
    }

    /// Queues an operation of any kind.
    ///
    /// # Safety
    /// As for [`Ring::start`].
    pub(super) unsafe fn start_for<T>(
        &self,
        awaited: Awaited,
        entry: Entry,
        resources: T,
    ) -> Operation<T> {
        let state = &mut *self.0.borrow_mut();
        let index = state.free.pop().unwrap_or_else(|| {
            state.slots.push(Slot::Free);
            state.awaited.push(awaited);
            state.slots.len() as u32 - 1
        });
        state.slots[index as usize] = Slot::Running(None);
        state.awaited[index as usize] = awaited;
        state.disk_operation_count += usize::from(awaited == Awaited::Disk);
        state.serial = state.serial.wrapping_add(1);
        let user_data = u64::from(state.serial) << 32 | u64::from(index);
        match (&mut state.poller, awaited) {
            (None, _) => state.queued.push_back(entry.user_data(user_data)),
            (Some(poller), Awaited::Descriptor(fd, events)) => {
                if let Err(errno) = poller.add_wait(fd, events, index) {
                    state.slots[index as usize] = Slot::Completed(-(errno as i32));
                }
            }
            (Some(_), Awaited::Disk | Awaited::Time) => unreachable!("this needs io_uring"),
        }
        Operation {
            ring: self.clone(),
            user_data,
            resources: Some(resources),
            is_poll: false,
        }
    }

    /// Prepares for waits on a descriptor, which has at most one registration at a time.
    pub(super) fn register(&self, descriptor: &impl AsFd) -> Registration {
        Registration {
            ring: self.clone(),
            fd: descriptor.as_fd().as_raw_fd(),
        }
    }

    fn ready(&self, fd: RawFd, events: PollFlags) -> Operation<()> {
        let entry = opcode::PollAdd::new(Fd(fd), events.bits() as u32).build();
        let awaited = Awaited::Descriptor(fd, events);
        // SAFETY: a poll accesses no memory, and changes nothing if the number has been reused.
        let mut operation = unsafe { self.start_for(awaited, entry, ()) };
        operation.is_poll = true;
        operation
    }

    /// Submits the queued operations, waits for a completion if `may_sleep`, and wakes the tasks
    /// whose operations have completed. io_uring needs no system call if there is nothing to do.
    pub(super) fn enter(&self, may_sleep: bool) {
        let (state, mut may_sleep) = (&mut *self.0.borrow_mut(), may_sleep);
        loop {
            let Some(ring) = &mut state.ring else {
                return state.poll(may_sleep);
            };
            let mut queue = ring.submission();
            while let Some(entry) = state.queued.pop_front_if(|_| !queue.is_full()) {
                // SAFETY: the callers of `start` guarantee it.
                unsafe { queue.push(&entry) }.expect("the queue is not full");
            }
            may_sleep &= state.queued.is_empty();
            let has_work = !queue.is_empty() || queue.taskrun() || queue.cq_overflow();
            drop(queue);
            let is_rejected = (has_work || may_sleep) && !state.submit(may_sleep);
            state.reap();
            // A pause of the process ends a sleep without its completions. They must be collected
            // before any timeout fires.
            let has_slept = std::mem::take(&mut may_sleep);
            if !has_slept && (is_rejected || state.queued.is_empty()) {
                return;
            }
        }
    }

    /// Like `enter(true)`, but sleeps in ppoll if it can. `timeout` then replaces the ring's own.
    #[cold]
    pub(super) fn sleep_outside(&self, timeout: Duration) {
        if !self.0.borrow().can_sleep_outside() {
            return self.enter(true);
        }
        let waiting_count = self.0.borrow().descriptors().count();
        self.enter(false);
        let mut state = self.0.borrow_mut();
        let ring = state.ring.as_mut().expect("only io_uring counts iowait");
        // A ring that does not defer completions can read the eventfd before ppoll sees its count.
        let is_deferring = ring.params().is_setup_single_issuer();
        let own = (!is_deferring).then(|| (ring.as_raw_fd(), PollFlags::POLLIN));
        let is_submitted = ring.submission().is_empty() && state.queued.is_empty();
        if !is_submitted || state.descriptors().count() < waiting_count {
            return;
        }
        PollSet::new(state.descriptors().chain(own)).wait(timeout);
        drop(state);
        self.enter(false);
    }
}

impl State {
    fn can_sleep_outside(&self) -> bool {
        let operation_count = self.slots.len() - self.free.len();
        self.disk_operation_count == 0 && operation_count <= POLLED_OPERATIONS_MAX
    }

    /// Returns what the running operations wait for.
    fn descriptors(&self) -> impl Iterator<Item = (RawFd, PollFlags)> {
        (self.slots.iter().zip(&self.awaited)).filter_map(|pair| match pair {
            (Slot::Running(_), &Awaited::Descriptor(fd, events)) => Some((fd, events)),
            _ => None,
        })
    }

    #[inline(never)]
    fn poll(&mut self, may_sleep: bool) {
        let poller = self.poller.as_mut().expect("there is no io_uring");
        poller.collect(may_sleep, |index, events| {
            match std::mem::replace(&mut self.slots[index as usize], Slot::Completed(events)) {
                Slot::Running(waker) => waker.into_iter().for_each(Waker::wake),
                _ => unreachable!("the poller has only running waits"),
            }
        });
    }

    /// Returns `false` if the kernel wants to be called again later.
    fn submit(&mut self, sleeps: bool) -> bool {
        let ring = self.ring.as_mut().expect("the caller has checked");
        let entered = if sleeps && self.has_no_iowait && self.disk_operation_count == 0 {
            let count = ring.submission().len() as u32;
            let flags = (EnterFlags::GETEVENTS | EnterFlags::NO_IOWAIT).bits();
            // SAFETY: these flags take no argument.
            unsafe {
                ring.submitter()
                    .enter::<libc::sigset_t>(count, 1, flags, None)
            }
        } else {
            ring.submit_and_wait(usize::from(sleeps))
        };
        let Err(error) = entered else {
            return true;
        };
        let is_temporary = matches!(
            error.raw_os_error(),
            Some(libc::EINTR | libc::EAGAIN | libc::EBUSY | libc::ENOMEM)
        );
        assert!(is_temporary, "io_uring_enter failed: {error}");
        false
    }

    fn reap(&mut self) {
        let ring = self.ring.as_mut().expect("the caller has checked");
        let completions = ring.completion();
        for completion in completions.filter(|it| it.user_data() != UNTRACKED) {
            let index = completion.user_data() as u32;
            self.disk_operation_count -= usize::from(self.awaited[index as usize] == Awaited::Disk);
            let slot = &mut self.slots[index as usize];
            match std::mem::replace(slot, Slot::Completed(completion.result())) {
                Slot::Running(waker) => waker.into_iter().for_each(Waker::wake),
                Slot::Abandoned(_) => {
                    *slot = Slot::Free;
                    self.free.push(index);
                }
                Slot::Free | Slot::Completed(_) => unreachable!("an operation completes once"),
            }
        }
    }

    fn release(&mut self, index: u32) {
        self.slots[index as usize] = Slot::Free;
        self.free.push(index);
    }
}

impl Drop for State {
    fn drop(&mut self) {
        // The kernel ends a closed ring's operations in the background.
        for slot in self.slots.drain(..) {
            if let Slot::Abandoned(resources) = slot {
                std::mem::forget(resources);
            }
        }
    }
}

impl<T> Operation<T> {
    pub(super) fn has_completed(&self) -> bool {
        let slots = &self.ring.0.borrow().slots;
        self.resources.is_none() || matches!(slots[self.index() as usize], Slot::Completed(_))
    }

    fn index(&self) -> u32 {
        self.user_data as u32
    }
}

impl<T: Unpin> Future for Operation<T> {
    type Output = (Result<usize>, T);

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        assert!(this.resources.is_some(), "polled after its completion");
        let mut state = this.ring.0.borrow_mut();
        match &mut state.slots[this.index() as usize] {
            Slot::Running(Some(known)) => known.clone_from(cx.waker()),
            Slot::Running(waker) => *waker = Some(cx.waker().clone()),
            &mut Slot::Completed(code) => {
                state.release(this.index());
                let result = usize::try_from(code).map_err(|_| Error::from_raw_os_error(-code));
                return Poll::Ready((result, this.resources.take().expect("checked above")));
            }
            Slot::Free | Slot::Abandoned(_) => unreachable!("an operation owns its slot"),
        }
        Poll::Pending
    }
}

impl<T> Drop for Operation<T> {
    fn drop(&mut self) {
        let Some(resources) = self.resources.take() else {
            return;
        };
        let state = &mut *self.ring.0.borrow_mut();
        if let Some(poller) = &mut state.poller
            && let Awaited::Descriptor(fd, _) = state.awaited[self.index() as usize]
        {
            poller.cancel_wait(fd, self.index());
            return state.release(self.index());
        }
        let slot = &mut state.slots[self.index() as usize];
        if let Slot::Completed(_) = slot {
            return state.release(self.index());
        }
        *slot = Slot::Abandoned(Box::new(resources));
        if self.is_poll {
            let removal = opcode::PollRemove::new(self.user_data).build();
            state.queued.push_back(removal.user_data(UNTRACKED));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    /// With the flags of this kernel, and with those of Linux 5.10.
    fn rings() -> Vec<Ring> {
        if !super::super::tests::has_io_uring() {
            return Vec::new();
        }
        vec![
            Ring::new(4).unwrap(),
            Ring::of(Some(IoUring::new(4).unwrap())),
        ]
    }

    fn running_count(ring: &Ring) -> usize {
        let state = ring.0.borrow();
        state.slots.len() - state.free.len()
    }

    #[test]
    fn more_operations_than_both_queues_hold_complete() {
        for ring in rings() {
            let (output, mut input) = std::io::pipe().unwrap();
            let wait = |_| ring.ready(output.as_raw_fd(), PollFlags::POLLIN);
            let waits: Vec<_> = (0..100).map(wait).collect();
            ring.enter(false);
            assert!(!waits.iter().any(Operation::has_completed));
            input.write_all(b"x").unwrap();
            while !waits.iter().all(Operation::has_completed) {
                ring.enter(true);
            }
            drop(waits);
            assert_eq!(running_count(&ring), 0);
        }
    }

    #[test]
    fn a_dropped_poll_is_cancelled_and_a_dropped_read_keeps_its_memory() {
        for ring in rings() {
            let (output, mut input) = std::io::pipe().unwrap();
            let byte = Rc::new(std::cell::Cell::new(0_u8));
            let read = opcode::Read::new(Fd(output.as_raw_fd()), byte.as_ptr(), 1).build();
            // SAFETY: the operation shares the byte, and the pipe outlives it.
            drop(unsafe { ring.start(read, Rc::clone(&byte)) });
            drop(ring.ready(output.as_raw_fd(), PollFlags::POLLIN));
            while running_count(&ring) > 1 {
                ring.enter(true);
            }
            assert_eq!(Rc::strong_count(&byte), 2);
            input.write_all(&[7]).unwrap();
            while running_count(&ring) > 0 {
                ring.enter(true);
            }
            assert_eq!((Rc::strong_count(&byte), byte.get()), (1, 7));
        }
    }

    #[test]
    fn a_sleep_outside_the_ring_ends_with_a_read_unless_the_disk_is_awaited() {
        const DEADLINE: Duration = Duration::from_secs(60);
        let path = format!("/proc/self/task/{}/syscall", nix::unistd::gettid());
        let is_in = |call| {
            std::fs::read_to_string(&path)
                .unwrap()
                .starts_with(&format!("{call} "))
        };
        for ring in rings() {
            let (output, mut input) = std::io::pipe().unwrap();
            let readable = Awaited::Descriptor(output.as_raw_fd(), PollFlags::POLLIN);
            for (awaited, call) in [
                (Awaited::Disk, libc::SYS_io_uring_enter),
                (readable, libc::SYS_ppoll),
            ] {
                let mut byte = vec![0_u8];
                let read = opcode::Read::new(Fd(output.as_raw_fd()), byte.as_mut_ptr(), 1).build();
                // SAFETY: the operation owns the byte, and the pipe outlives it.
                let read = unsafe { ring.start_for(awaited, read, byte) };
                let began = std::time::Instant::now();
                std::thread::scope(|scope| {
                    scope.spawn(|| {
                        while !is_in(call) && began.elapsed() < DEADLINE {
                            std::thread::yield_now();
                        }
                        input.write_all(b"x").unwrap();
                    });
                    while !read.has_completed() {
                        ring.sleep_outside(DEADLINE);
                    }
                });
                assert!(began.elapsed() < DEADLINE, "system call {call}");
            }
        }
    }
}
