//! Measures the CPU time of futures, and limits the share that one kind of work takes of a shard.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use ringlog_protocol::types::Monotonic;

use super::{OneshotSender, Reactor, oneshot};

/// The work gets one of this many parts of a shard's time.
const SHARE_DIVISOR: u32 = 2;

/// After a quiet period, the work may run for this long without a pause.
const BURST_TIME: Duration = Duration::from_millis(20);

/// The most that one poll is charged. A longer one was probably descheduled.
const CHARGE_MAX: Duration = Duration::from_millis(100);

/// New work that has waited for longer runs after more recent work. Under lasting overload, a FIFO
/// queue would serve only clients that are about to time out.
const FRESH_TIME: Duration = Duration::from_secs(1);

/// Runs `work`, and reports the time of each poll.
pub async fn timed<T>(
    reactor: &Reactor,
    work: impl Future<Output = T>,
    report: impl Fn(Duration),
) -> T {
    let mut work = pin!(work);
    poll_fn(|context| {
        let began = reactor.now();
        let polled = work.as_mut().poll(context);
        report(reactor.now().since(began));
        polled
    })
    .await
}

/// The order in which waiting work runs, from first to last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Priority {
    /// A further step of work that has begun. These run in the order of their arrival.
    Started,
    High,
    Medium,
    Low,
}

/// A waiter's priority, its arrival, and a number that orders equal ones.
type Position = (Priority, Monotonic, u64);

/// A part of one shard's time, and the queue for it. Work that waits for I/O is not in the queue.
#[derive(Default)]
pub struct CpuShare {
    /// When the time that was used so far will have been earned.
    earned_at: Cell<Monotonic>,
    /// Only the head of the queue watches the clock. It is not in `waiting`.
    has_head: Cell<bool>,
    /// At most one for each connection.
    waiting: RefCell<BTreeMap<Position, OneshotSender<()>>>,
    next_number: Cell<u64>,
}

/// Leaves the queue when dropped.
struct Waiter<'a> {
    share: &'a CpuShare,
    reactor: &'a Reactor,
    position: Position,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let waiting = self.share.waiting.borrow_mut().remove(&self.position);
        if waiting.is_none() {
            match self.share.take_next(self.reactor.recent()) {
                Some(next) => next.send(()),
                None => self.share.has_head.set(false),
            }
        }
    }
}

impl CpuShare {
    pub fn new() -> CpuShare {
        CpuShare::default()
    }

    /// Charges work that took `time` and ended `now`.
    pub fn charge(&self, now: Monotonic, time: Duration) {
        let time = time.min(CHARGE_MAX);
        self.earned_at
            .update(|at| at.max(now.before(time)) + time * SHARE_DIVISOR);
    }

    fn wait_time(&self, now: Monotonic) -> Duration {
        self.earned_at.get().since(now).saturating_sub(BURST_TIME)
    }

    /// Removes the oldest fresh waiter of the first priority, or else its newest waiter.
    fn take_next(&self, now: Monotonic) -> Option<OneshotSender<()>> {
        let mut waiting = self.waiting.borrow_mut();
        let mut next = *waiting.first_key_value()?.0;
        if next.0 != Priority::Started {
            let first_fresh: Position = (next.0, now.before(FRESH_TIME), 0);
            let last: Position = (next.0, Monotonic::MAX, 0);
            let fresh = waiting.range(first_fresh..last).next();
            next = *fresh.or(waiting.range(..last).next_back())?.0;
        }
        waiting.remove(&next)
    }

    /// Waits until one step may run. The caller runs it at once, in [`CpuShare::charged`].
    pub async fn wait(&self, reactor: &Reactor, priority: Priority) {
        let now = reactor.now();
        if priority == Priority::Started && self.wait_time(now).is_zero() {
            return;
        }
        let number = self.next_number.replace(self.next_number.get() + 1);
        let waiter = Waiter {
            share: self,
            reactor,
            position: (priority, now, number),
        };
        if self.has_head.replace(true) {
            let (sender, became_head) = oneshot();
            self.waiting.borrow_mut().insert(waiter.position, sender);
            became_head.await;
        }
        let wait_time = self.wait_time(reactor.now());
        if !wait_time.is_zero() {
            reactor.sleep(wait_time).await;
        }
    }

    /// Runs `work`, and charges its time to the share.
    pub async fn charged<T>(&self, reactor: &Reactor, work: impl Future<Output = T>) -> T {
        timed(reactor, work, |time| self.charge(reactor.recent(), time)).await
    }

    /// Runs `work`, and waits before each poll until the share has time left.
    pub async fn run<T>(&self, reactor: &Reactor, work: impl Future<Output = T>) -> T {
        let mut work = pin!(self.charged(reactor, work));
        loop {
            self.wait(reactor, Priority::Started).await;
            let mut is_polled = false;
            let once = poll_fn(|context| {
                if std::mem::replace(&mut is_polled, true) {
                    Poll::Ready(None)
                } else {
                    work.as_mut().poll(context).map(Some)
                }
            });
            if let Some(output) = once.await {
                return output;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;
    use crate::sim::{MachineId, SimOptions, Simulation};

    #[test]
    fn continuous_handshakes_leave_the_shard_half_of_its_time() {
        let (share, step) = (CpuShare::new(), Duration::from_millis(2));
        let mut now = Monotonic::default();
        for _ in 0..5000 {
            now = now + share.wait_time(now) + step;
            share.charge(now, step);
        }
        let used = (step * 5000).div_duration_f64(now.since(Monotonic::default()));
        assert!((0.50..0.52).contains(&used), "{used}");
    }

    /// Runs one step of 20 ms and four cheap ones. Returns whether they ended within 3 s.
    async fn handshake(reactor: Reactor, share: Rc<CpuShare>, priority: Priority) -> bool {
        let steps = async {
            share.wait(&reactor, priority).await;
            share.charge(reactor.now(), Duration::from_millis(20));
            for _ in 0..4 {
                reactor.sleep(Duration::from_millis(30)).await;
                share.wait(&reactor, Priority::Started).await;
            }
        };
        reactor
            .timeout(Duration::from_secs(3), steps)
            .await
            .is_some()
    }

    #[test]
    fn lasting_overload_keeps_the_full_rate_and_serves_every_high_priority() {
        let simulation = Simulation::new(SimOptions::with_seed(1));
        simulation.run(MachineId::FIRST, |reactor| async move {
            let (share, mut tasks) = (Rc::new(CpuShare::new()), Vec::new());
            // The share has time for 500 of them in these 20 s.
            for index in 0..2000 {
                let priority = if index % 50 == 0 {
                    Priority::High
                } else {
                    Priority::Low
                };
                let task = reactor.spawn(handshake(reactor.clone(), Rc::clone(&share), priority));
                tasks.push((priority, task));
                reactor.sleep(Duration::from_millis(10)).await;
            }
            let mut count = 0;
            for (priority, task) in tasks {
                let is_complete = task.await;
                assert!(is_complete || priority == Priority::Low);
                count += usize::from(is_complete);
            }
            assert!((490..600).contains(&count), "{count}");
            assert!(!share.has_head.get() && share.waiting.borrow().is_empty());
        });
    }
}
