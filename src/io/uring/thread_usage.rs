//! The kernel's accounting of a shard's thread.

use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;

/// A thread's resource usage since it started.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ThreadUsage {
    /// User and system time.
    pub cpu_time: Duration,
    /// Voluntary context switches: how often the thread slept and was woken.
    pub wakeups: u64,
}

impl ThreadUsage {
    /// Reads the usage of the calling thread with one system call.
    pub(crate) fn read() -> Option<ThreadUsage> {
        ThreadUsage::of(UsageWho::RUSAGE_THREAD)
    }

    /// Reads the total of this process's threads, including those that have ended.
    pub(crate) fn read_all() -> Option<ThreadUsage> {
        ThreadUsage::of(UsageWho::RUSAGE_SELF)
    }

    fn of(threads: UsageWho) -> Option<ThreadUsage> {
        let usage = getrusage(threads).ok()?;
        let cpu_time = usage.user_time() + usage.system_time();
        Some(ThreadUsage {
            cpu_time: Duration::from_micros(cpu_time.num_microseconds().try_into().ok()?),
            wakeups: usage.voluntary_context_switches().try_into().ok()?,
        })
    }
}
