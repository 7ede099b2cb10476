//! How a shard's thread has been scheduled.

use std::ops::Range;
use std::time::Duration;

use ringlog_protocol::metrics::ShardMetrics;
use ringlog_protocol::types::Monotonic;

use super::reactor::Side;
use super::{Reactor, sim, uring};

/// Reads the scheduling times of the shard that created it.
pub enum ThreadClock {
    Uring(uring::SchedulerClock, uring::Handle),
    Sim(sim::Handle),
}

/// Nanoseconds since a thread started; `None` where the system does not report them.
#[derive(Clone, Copy, Debug, Default)]
pub struct ThreadTimes {
    pub on_cpu_ns: Option<u64>,
    /// The part of that time in which it polled and found no work.
    pub spin_ns: u64,
    /// Runnable, but waiting for a CPU. In a simulation, the time that its process was paused.
    pub descheduled_ns: Option<u64>,
}

impl ThreadClock {
    pub fn new(reactor: &Reactor) -> ThreadClock {
        match &reactor.side {
            Side::Uring(handle) => {
                ThreadClock::Uring(uring::SchedulerClock::of_this_thread(), handle.clone())
            }
            Side::Sim(handle) => ThreadClock::Sim(handle.clone()),
        }
    }

    /// Costs two system calls that never block.
    pub fn read(&self) -> ThreadTimes {
        match self {
            ThreadClock::Uring(clock, handle) => ThreadTimes {
                spin_ns: handle.spin_time().as_nanos() as u64,
                ..clock.read()
            },
            ThreadClock::Sim(handle) => ThreadTimes {
                on_cpu_ns: None,
                spin_ns: 0,
                descheduled_ns: Some(handle.paused_ns()),
            },
        }
    }

    /// Makes the reactor record the times in which it is awake but looks for no new work.
    pub fn record_absences(&self, metrics: &ShardMetrics) {
        if let ThreadClock::Uring(_, handle) = self {
            handle.record_absences(metrics);
        }
    }

    /// Returns the reactor's last sleep, but each only once. A simulated one never oversleeps.
    pub fn take_last_sleep(&self) -> Range<Monotonic> {
        match self {
            ThreadClock::Uring(_, handle) => handle.take_last_sleep(),
            ThreadClock::Sim(_) => Range::default(),
        }
    }

    /// Returns how long the reactor has slept for lack of work.
    pub fn sleep_time(&self) -> Duration {
        match self {
            ThreadClock::Uring(_, handle) => handle.sleep_time(),
            ThreadClock::Sim(_) => Duration::ZERO,
        }
    }

    /// Returns how many of the thread's page faults have waited for a disk. Costs a system call.
    pub fn major_fault_count(&self) -> u64 {
        match self {
            ThreadClock::Uring(clock, _) => clock.major_fault_count(),
            ThreadClock::Sim(_) => 0,
        }
    }

    /// The kernel's ID of the thread; `None` in a simulation.
    pub fn thread_id(&self) -> Option<i32> {
        match self {
            ThreadClock::Uring(clock, _) => Some(clock.thread_id),
            ThreadClock::Sim(_) => None,
        }
    }
}
