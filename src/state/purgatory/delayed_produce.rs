//! Produce requests that wait for an offset.

use std::collections::VecDeque;

use ringlog_protocol::types::{Monotonic, Offset, prefetch};

/// Waiters in the order of the offset that they wait for: completing them does not visit the
/// others. Lives in a partition's leader; each waiter's request holds a memory permit of the shard,
/// which bounds their number.
///
/// **Invariant:** `waiters` never decreases in `required_offset`; among equals, the order is FIFO.
#[derive(Debug)]
pub struct DelayedProduce<T> {
    waiters: VecDeque<Waiter<T>>,
}

#[derive(Debug)]
struct Waiter<T> {
    required_offset: Offset,
    deadline: Monotonic,
    value: T,
}

impl<T> Default for DelayedProduce<T> {
    fn default() -> Self {
        DelayedProduce {
            waiters: VecDeque::new(),
        }
    }
}

impl<T> DelayedProduce<T> {
    pub fn len(&self) -> usize {
        self.waiters.len()
    }

    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// Makes `value` wait until the end offset reaches `required_offset`, or until `deadline`.
    pub fn push(&mut self, required_offset: Offset, deadline: Monotonic, value: T) {
        // A new batch goes to the end; a retry of an earlier one somewhere before it.
        let last = self.waiters.back().map(|waiter| waiter.required_offset);
        let waiter = Waiter {
            required_offset,
            deadline,
            value,
        };
        if last <= Some(required_offset) {
            return self.waiters.push_back(waiter);
        }
        let index = self
            .waiters
            .partition_point(|it| it.required_offset <= required_offset);
        self.waiters.insert(index, waiter);
    }

    /// Prefetches where the next [`DelayedProduce::push`] will probably write.
    #[inline]
    pub(crate) fn prefetch_end(&self) {
        let (first, wrapped) = self.waiters.as_slices();
        let last = if wrapped.is_empty() { first } else { wrapped };
        if self.waiters.capacity() > 0 {
            prefetch(last.as_ptr_range().end);
        }
    }

    /// Removes the next waiter whose required offset is at most `end_offset`.
    pub fn pop_through(&mut self, end_offset: Offset) -> Option<T> {
        let first = self.waiters.front()?;
        if first.required_offset > end_offset {
            return None;
        }
        let waiter = self.waiters.pop_front()?;
        if self.waiters.is_empty() {
            // Returns to the start of the buffer, so that a short queue reuses its cache lines.
            self.waiters.clear();
        }
        Some(waiter.value)
    }

    /// Returns whether [`DelayedProduce::pop_through`] would return a waiter.
    pub(crate) fn has_waiter_through(&self, end_offset: Offset) -> bool {
        self.waiters
            .front()
            .is_some_and(|it| it.required_offset <= end_offset)
    }

    /// Returns the waiters whose required offset is above `after` and at most `through`.
    #[inline]
    pub(crate) fn between(
        &self,
        after: Offset,
        through: Offset,
    ) -> impl Iterator<Item = (&T, Offset)> {
        let first = if self.has_waiter_through(after) {
            self.waiters
                .partition_point(|it| it.required_offset <= after)
        } else {
            0
        };
        self.waiters
            .range(first..)
            .take_while(move |it| it.required_offset <= through)
            .map(|it| (&it.value, it.required_offset))
    }

    /// Returns the earliest deadline, by scanning all waiters.
    pub fn earliest_deadline(&self) -> Option<Monotonic> {
        self.waiters.iter().map(|waiter| waiter.deadline).min()
    }

    /// Gives a new deadline to those of `chosen` whose own is not after `now`.
    pub fn postpone(&mut self, now: Monotonic, deadline: Monotonic, chosen: impl Fn(&T) -> bool) {
        for waiter in &mut self.waiters {
            if waiter.deadline <= now && chosen(&waiter.value) {
                waiter.deadline = deadline;
            }
        }
    }

    /// Removes all waiters whose deadline is not after `now`, in the order of their offsets.
    pub fn expire(&mut self, now: Monotonic) -> Vec<T> {
        let (expired, waiting) = std::mem::take(&mut self.waiters)
            .into_iter()
            .partition(|waiter| waiter.deadline <= now);
        self.waiters = waiting;
        let expired: VecDeque<Waiter<T>> = expired;
        expired.into_iter().map(|waiter| waiter.value).collect()
    }

    /// Removes the chosen waiters, and returns them with their deadlines in offset order.
    pub fn take(&mut self, is_chosen: impl Fn(&T) -> bool) -> Vec<(T, Monotonic)> {
        let waiters = std::mem::take(&mut self.waiters).into_iter();
        let (chosen, others): (VecDeque<_>, _) = waiters.partition(|it| is_chosen(&it.value));
        self.waiters = others;
        chosen
            .into_iter()
            .map(|it| (it.value, it.deadline))
            .collect()
    }

    /// Removes all waiters, in the order of their offsets.
    pub fn drain(&mut self) -> impl Iterator<Item = T> {
        self.waiters.drain(..).map(|waiter| waiter.value)
    }
}
