//! A thread's CPU time and run queue time, as the kernel's scheduler counts them.

use std::fs::File;
use std::os::unix::fs::FileExt;

use nix::libc;
use nix::sys::resource::{UsageWho, getrusage};

use crate::ThreadTimes;

pub struct SchedulerClock {
    pub(crate) thread_id: i32,
    /// `None` without `/proc`, or on a kernel without `CONFIG_SCHED_INFO`.
    schedstat: Option<File>,
}

impl SchedulerClock {
    pub(crate) fn of_this_thread() -> SchedulerClock {
        SchedulerClock {
            thread_id: nix::unistd::gettid().as_raw(),
            schedstat: File::open("/proc/thread-self/schedstat").ok(),
        }
    }

    pub(crate) fn read(&self) -> ThreadTimes {
        // In this order, because reading the CPU clock can end the thread's time slice. The CPU
        // time in `schedstat` is no substitute: it lags by up to one tick.
        let descheduled_ns = self.run_queue_ns();
        ThreadTimes {
            descheduled_ns,
            spin_ns: 0,
            on_cpu_ns: read_clock_ns(libc::CLOCK_THREAD_CPUTIME_ID),
        }
    }

    pub(crate) fn major_fault_count(&self) -> u64 {
        getrusage(UsageWho::RUSAGE_THREAD).map_or(0, |it| it.major_page_faults() as u64)
    }

    fn run_queue_ns(&self) -> Option<u64> {
        let mut line = [0; 64];
        let size = self.schedstat.as_ref()?.read_at(&mut line, 0).ok()?;
        let line = str::from_utf8(&line[..size]).ok()?;
        line.split(' ').nth(1)?.parse().ok()
    }
}

/// Returns the clock that counts the CPU time of a thread of this process. This is the encoding
/// of `pthread_getcpuclockid`, which itself needs a `pthread_t`.
#[cfg(feature = "broker")]
pub(super) fn cpu_clock_of(thread_id: i32) -> libc::clockid_t {
    (!thread_id << 3) | 6
}

pub(super) fn read_clock_ns(clock: libc::clockid_t) -> Option<u64> {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the kernel only writes to `time`, and rejects an unknown clock.
    let result = unsafe { libc::clock_gettime(clock, &mut time) };
    (result == 0).then(|| time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64)
}
