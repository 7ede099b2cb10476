//! The timers of a shard.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use ringlog_protocol::types::Monotonic;

/// A deadline, and a number that orders equal ones.
type Key = (Monotonic, u64);

/// A task polls its timers whenever it wakes, and the driver looks for due ones around each sleep.
/// Neither searches the map.
#[derive(Default)]
pub(super) struct Timers {
    waiting: RefCell<BTreeMap<Key, Waker>>,
    next_number: Cell<u64>,
    /// The first deadline in `waiting`.
    earliest: Cell<Option<Monotonic>>,
    /// The time and `next_number` of the last [`Timers::fire`].
    fired: Cell<Key>,
}

impl Timers {
    /// Completes when a later [`Timers::fire`] has passed `deadline`.
    pub(super) fn at(&self, deadline: Monotonic) -> Timer<'_> {
        let key = (deadline, self.next_number.get());
        self.next_number.set(key.1 + 1);
        Timer {
            timers: self,
            key,
            waker: None,
        }
    }

    pub(super) fn count(&self) -> usize {
        self.waiting.borrow().len()
    }

    pub(super) fn earliest(&self) -> Option<Monotonic> {
        self.earliest.get()
    }

    /// `now` never decreases.
    pub(super) fn fire(&self, now: Monotonic) {
        self.fired.set((now, self.next_number.get()));
        while self.earliest().is_some_and(|it| it <= now) {
            let first = self.waiting.borrow_mut().pop_first();
            self.find_earliest();
            first.expect("it has the earliest deadline").1.wake();
        }
    }

    fn find_earliest(&self) {
        let waiting = self.waiting.borrow();
        self.earliest
            .set(waiting.first_key_value().map(|(key, _)| key.0));
    }
}

pub(super) struct Timer<'a> {
    timers: &'a Timers,
    key: Key,
    /// The one in the map, from the first poll on.
    waker: Option<Waker>,
}

impl Timer<'_> {
    fn has_fired(&self) -> bool {
        let (time, next_number) = self.timers.fired.get();
        self.key.0 <= time && self.key.1 < next_number
    }
}

impl Future for Timer<'_> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.has_fired() {
            return Poll::Ready(());
        }
        let (timers, key, waker) = (self.timers, self.key, cx.waker());
        if !self.waker.as_ref().is_some_and(|it| it.will_wake(waker)) {
            timers.waiting.borrow_mut().insert(key, waker.clone());
            timers
                .earliest
                .update(|it| Some(it.map_or(key.0, |it| it.min(key.0))));
            self.waker = Some(waker.clone());
        }
        Poll::Pending
    }
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        if self.waker.is_some() && !self.has_fired() {
            self.timers.waiting.borrow_mut().remove(&self.key);
            if self.timers.earliest() == Some(self.key.0) {
                self.timers.find_earliest();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Relaxed);
        }
    }

    /// Polls with a new waker, and returns it if the timer is pending.
    fn poll(timer: &mut Timer<'_>) -> Option<Arc<Woken>> {
        let woken = Arc::<Woken>::default();
        let waker = Waker::from(Arc::clone(&woken));
        let polled = Pin::new(timer).poll(&mut Context::from_waker(&waker));
        polled.is_pending().then_some(woken)
    }

    #[test]
    fn exactly_the_due_timers_wake_their_latest_wakers() {
        let (timers, mut random) = (Timers::default(), fastrand::Rng::with_seed(1));
        let (mut now, mut pending) = (0, Vec::new());
        for _ in 0..2000 {
            let mut timer = timers.at(Monotonic(now + random.u64(..20)));
            let woken = poll(&mut timer).expect("even a due timer waits for the driver");
            pending.push((timer, woken));
            if random.u8(..4) == 0 {
                pending.swap_remove(random.usize(..pending.len()));
            } else {
                now += random.u64(..3);
                timers.fire(Monotonic(now));
                pending.retain_mut(|(timer, woken)| {
                    let (is_due, next) = (timer.key.0 <= Monotonic(now), poll(timer));
                    assert_eq!((woken.0.load(Relaxed), next.is_none()), (is_due, is_due));
                    *woken = next.unwrap_or_default();
                    !is_due
                });
            }
            assert_eq!(timers.count(), pending.len());
            assert_eq!(timers.earliest(), pending.iter().map(|it| it.0.key.0).min());
        }
    }
}
