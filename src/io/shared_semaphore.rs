//! A semaphore for the tasks of all shards.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

/// Grants requests in order of arrival. The task that releases a permit passes it on, so a blocked
/// shard withholds only what it has requested. Clones share the capacity.
#[derive(Clone)]
pub struct SharedSemaphore(Arc<Mutex<State>>);

struct State {
    capacity: usize,
    used: usize,
    next_ticket: u64,
    /// The amount and the task of each request that has not been granted, by ticket.
    waiting: BTreeMap<u64, (usize, Waker)>,
}

/// Releases its amount, or withdraws its request, when it is dropped.
pub struct SharedPermit {
    semaphore: SharedSemaphore,
    ticket: u64,
    amount: usize,
}

impl SharedSemaphore {
    pub fn new(capacity: usize) -> SharedSemaphore {
        SharedSemaphore(Arc::new(Mutex::new(State {
            capacity,
            used: 0,
            next_ticket: 0,
            waiting: BTreeMap::new(),
        })))
    }

    /// Waits for `amount`, which is limited to the capacity.
    pub async fn acquire(&self, amount: usize) -> SharedPermit {
        let permit = self.request(amount);
        poll_fn(|cx| match self.lock().waiting.get_mut(&permit.ticket) {
            Some((_, waker)) => {
                waker.clone_from(cx.waker());
                Poll::Pending
            }
            None => Poll::Ready(()),
        })
        .await;
        permit
    }

    /// Takes `amount` if it is available and no request waits.
    pub fn try_acquire(&self, amount: usize) -> Option<SharedPermit> {
        let permit = self.request(amount);
        let is_granted = !self.lock().waiting.contains_key(&permit.ticket);
        is_granted.then_some(permit)
    }

    pub fn capacity(&self) -> usize {
        self.lock().capacity
    }

    pub fn available(&self) -> usize {
        let state = self.lock();
        state.capacity - state.used
    }

    pub fn has_waiters(&self) -> bool {
        !self.lock().waiting.is_empty()
    }

    fn request(&self, amount: usize) -> SharedPermit {
        let mut state = self.lock();
        let (ticket, amount) = (state.next_ticket, amount.min(state.capacity));
        state.next_ticket += 1;
        if state.waiting.is_empty() && state.used + amount <= state.capacity {
            state.used += amount;
        } else {
            state
                .waiting
                .insert(ticket, (amount, Waker::noop().clone()));
        }
        SharedPermit {
            semaphore: self.clone(),
            ticket,
            amount,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn grant_next(&mut self) -> Option<Waker> {
        let available = self.capacity - self.used;
        let first = self.waiting.first_entry();
        let (amount, waker) = first.filter(|it| it.get().0 <= available)?.remove();
        self.used += amount;
        Some(waker)
    }
}

impl Drop for SharedPermit {
    fn drop(&mut self) {
        let mut state = self.semaphore.lock();
        let withdrawn = state.waiting.remove(&self.ticket);
        if withdrawn.is_none() {
            state.used -= self.amount;
        }
        let granted: Vec<Waker> = std::iter::from_fn(|| state.grant_next()).collect();
        // Waking or dropping a waker can drop a task that holds another permit.
        drop(state);
        granted.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;
    use std::time::Duration;

    use super::*;
    use crate::sim::{MachineId, SimOptions, Simulation};

    #[test]
    fn requests_are_granted_in_order_and_can_be_withdrawn() {
        let semaphore = SharedSemaphore::new(8);
        let used = || semaphore.lock().used;
        let [first, large, small, oversized] = [5, 4, 1, 99].map(|it| semaphore.request(it));
        assert_eq!(used(), 5);
        assert!(semaphore.has_waiters() && semaphore.try_acquire(1).is_none());
        drop(large);
        assert_eq!(used(), 6);
        drop((first, small));
        assert_eq!(used(), 8);
        drop(oversized);
        assert_eq!(used(), 0);
    }

    #[test]
    fn all_shards_finish_within_the_capacity() {
        let sim = Simulation::new(SimOptions::with_seed(1));
        let semaphore = SharedSemaphore::new(8);
        let (held, peak) = (Rc::new(Cell::new(0_usize)), Rc::new(Cell::new(0_usize)));
        let process = sim.start(MachineId::FIRST, 64, |reactor| {
            let (semaphore, held, peak) = (semaphore.clone(), Rc::clone(&held), Rc::clone(&peak));
            async move {
                let _permit = semaphore.acquire(2).await;
                held.set(held.get() + 2);
                peak.set(peak.get().max(held.get()));
                reactor.sleep(Duration::from_secs(1)).await;
                held.set(held.get() - 2);
            }
        });
        sim.run_until(|sim| sim.has_finished(process));
        assert_eq!((held.get(), peak.get()), (0, 8));
    }
}
