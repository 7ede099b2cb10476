//! Measures the CPU time of futures, and limits the share that handshakes take of a shard.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use super::{Reactor, Semaphore};
use crate::types::Monotonic;

/// Handshakes get one of this many parts of a shard's time.
const SHARE_DIVISOR: u32 = 2;

/// After a quiet period, handshakes may exceed their share for this long.
const BURST_TIME: Duration = Duration::from_millis(100);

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

/// The part of a shard's time that clients can use before they have authenticated.
pub struct CpuShare {
    /// When the time that was used so far will have been earned.
    earned_at: Cell<Monotonic>,
    /// Only the first in line watches the clock.
    line: Semaphore,
}

impl Default for CpuShare {
    fn default() -> Self {
        Self::new()
    }
}

impl CpuShare {
    pub fn new() -> CpuShare {
        CpuShare {
            earned_at: Cell::default(),
            line: Semaphore::new(1),
        }
    }

    fn charge(&self, now: Monotonic, time: Duration) {
        self.earned_at
            .update(|at| at.max(now) + time * SHARE_DIVISOR);
    }

    fn wait_time(&self, now: Monotonic) -> Duration {
        let owed = self.earned_at.get().since(now);
        owed.saturating_sub(BURST_TIME * SHARE_DIVISOR)
    }

    /// Runs `work`, and waits before each poll until the share has time left.
    pub async fn run<T>(&self, reactor: &Reactor, work: impl Future<Output = T>) -> T {
        let mut work = pin!(timed(reactor, work, |time| self.charge(reactor.now(), time)));
        loop {
            let first = self.line.acquire(1).await;
            let wait_time = self.wait_time(reactor.now());
            if !wait_time.is_zero() {
                reactor.sleep(wait_time).await;
            }
            drop(first);
            let mut is_polled = false;
            let once = poll_fn(|context| match std::mem::replace(&mut is_polled, true) {
                true => Poll::Ready(None),
                false => work.as_mut().poll(context).map(Some),
            });
            if let Some(output) = once.await {
                return output;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
