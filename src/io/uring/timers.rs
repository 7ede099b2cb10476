//! The timers of a shard.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use crate::types::Monotonic;

/// A deadline, and a number that orders equal ones.
type Key = (Monotonic, u64);

#[derive(Default)]
pub(super) struct Timers {
    waiting: RefCell<BTreeMap<Key, Waker>>,
    next_number: Cell<u64>,
}

impl Timers {
    /// Completes when [`Timers::fire`] has passed `deadline`, so never at its first poll.
    pub(super) fn at(&self, deadline: Monotonic) -> Timer<'_> {
        let key = (deadline, self.next_number.get());
        self.next_number.set(key.1 + 1);
        self.waiting.borrow_mut().insert(key, Waker::noop().clone());
        Timer { timers: self, key }
    }

    pub(super) fn count(&self) -> usize {
        self.waiting.borrow().len()
    }

    pub(super) fn earliest(&self) -> Option<Monotonic> {
        self.waiting.borrow().keys().next().map(|key| key.0)
    }

    pub(super) fn fire(&self, now: Monotonic) {
        let mut waiting = self.waiting.borrow_mut();
        while let Some(first) = waiting.first_entry().filter(|it| it.key().0 <= now) {
            first.remove().wake();
        }
    }
}

pub(super) struct Timer<'a> {
    timers: &'a Timers,
    key: Key,
}

impl Future for Timer<'_> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut waiting = self.timers.waiting.borrow_mut();
        let Some(waker) = waiting.get_mut(&self.key) else {
            return Poll::Ready(());
        };
        waker.clone_from(cx.waker());
        Poll::Pending
    }
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        self.timers.waiting.borrow_mut().remove(&self.key);
    }
}
