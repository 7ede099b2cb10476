//! A shard's io_uring: operations, their completions, and the wait for them.
//!
//! **Invariant:** what the kernel may access for an operation lives until its completion, even if
//! its future is dropped.

use std::any::Any;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{Error, Result};
use std::os::fd::{AsFd, AsRawFd};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use io_uring::squeue::Entry;
use io_uring::types::Fd;
use io_uring::{IoUring, opcode};
use nix::libc;
use nix::poll::PollFlags;

/// The user data of an entry whose completion is ignored.
const UNTRACKED: u64 = u64::MAX;

/// Stays on the thread that created it. Clones are the same ring.
#[derive(Clone)]
pub(super) struct Ring(Rc<RefCell<State>>);

struct State {
    ring: IoUring,
    /// Entries that the submission queue has not taken yet; at most two for each operation.
    queued: VecDeque<Entry>,
    slots: Vec<Slot>,
    free: Vec<u32>,
    /// The high half of the user data, so that a late cancellation misses a slot's next operation.
    serial: u32,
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
                tracing::debug!("completions interrupt the shards before Linux 6.1");
                IoUring::new(depth as u32).map(Ring::of)
            }
            ring => ring.map(Ring::of),
        }
    }

    fn of(ring: IoUring) -> Ring {
        Ring(Rc::new(RefCell::new(State {
            ring,
            queued: VecDeque::new(),
            slots: Vec::new(),
            free: Vec::new(),
            serial: 0,
        })))
    }

    /// Queues an operation for the next [`Ring::enter`].
    ///
    /// # Safety
    /// `resources` must keep the entry's descriptor and memory valid, also when it is moved.
    pub(super) unsafe fn start<T>(&self, entry: Entry, resources: T) -> Operation<T> {
        let state = &mut *self.0.borrow_mut();
        let index = state.free.pop().unwrap_or_else(|| {
            state.slots.push(Slot::Free);
            state.slots.len() as u32 - 1
        });
        state.slots[index as usize] = Slot::Running(None);
        state.serial = state.serial.wrapping_add(1);
        let user_data = u64::from(state.serial) << 32 | u64::from(index);
        state.queued.push_back(entry.user_data(user_data));
        Operation {
            ring: self.clone(),
            user_data,
            resources: Some(resources),
            is_poll: false,
        }
    }

    /// Waits until a descriptor has one of `events`, has failed or has hung up.
    pub(super) fn ready(&self, descriptor: impl AsFd, events: PollFlags) -> Operation<()> {
        let descriptor = Fd(descriptor.as_fd().as_raw_fd());
        let entry = opcode::PollAdd::new(descriptor, events.bits() as u32).build();
        // SAFETY: a poll accesses no memory, and changes nothing if the number has been reused.
        let mut operation = unsafe { self.start(entry, ()) };
        operation.is_poll = true;
        operation
    }

    /// Submits the queued operations, waits for a completion if `may_sleep`, and wakes the tasks
    /// whose operations have completed. Makes no system call if there is nothing to do.
    pub(super) fn enter(&self, may_sleep: bool) {
        let (state, mut may_sleep) = (&mut *self.0.borrow_mut(), may_sleep);
        loop {
            let mut queue = state.ring.submission();
            while let Some(entry) = state.queued.pop_front_if(|_| !queue.is_full()) {
                // SAFETY: the callers of `start` guarantee it.
                unsafe { queue.push(&entry) }.expect("the queue is not full");
            }
            may_sleep &= state.queued.is_empty();
            let has_work = !queue.is_empty() || queue.taskrun() || queue.cq_overflow();
            drop(queue);
            let is_refused = (has_work || may_sleep) && !state.submit(may_sleep);
            state.reap();
            // A pause of the process ends a sleep without its completions. They must be collected
            // before any timeout fires.
            let has_slept = std::mem::take(&mut may_sleep);
            if !has_slept && (is_refused || state.queued.is_empty()) {
                return;
            }
        }
    }
}

impl State {
    /// Returns `false` if the kernel wants to be called again later.
    fn submit(&self, sleeps: bool) -> bool {
        let Err(error) = self.ring.submit_and_wait(usize::from(sleeps)) else {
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
        let completions = self.ring.completion();
        for completion in completions.filter(|it| it.user_data() != UNTRACKED) {
            let index = completion.user_data() as u32;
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
        let mut state = self.ring.0.borrow_mut();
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
    fn rings() -> [Ring; 2] {
        [Ring::new(4).unwrap(), Ring::of(IoUring::new(4).unwrap())]
    }

    fn running_count(ring: &Ring) -> usize {
        let state = ring.0.borrow();
        state.slots.len() - state.free.len()
    }

    #[test]
    fn more_operations_than_both_queues_hold_complete() {
        for ring in rings() {
            let (output, mut input) = std::io::pipe().unwrap();
            let wait = |_| ring.ready(&output, PollFlags::POLLIN);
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
            drop(ring.ready(&output, PollFlags::POLLIN));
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
}
