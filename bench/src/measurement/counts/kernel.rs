//! Counts a tracepoint in the broker's threads with `perf_event_open`.

use std::fs::{self, File};
use std::io::Read;
use std::os::fd::FromRawFd;

use anyhow::{Context, Result, ensure};
use nix::errno::Errno;
use nix::libc;

const TRACEFS: &str = "/sys/kernel/tracing";
/// Each thread takes a file descriptor.
const THREAD_COUNT_MAX: usize = 4096;
const PERF_TYPE_TRACEPOINT: u32 = 2;
const PERF_FLAG_FD_CLOEXEC: libc::c_ulong = 8;
/// Also counts the threads that a thread starts later.
const INHERIT: u64 = 1 << 1;

/// The first version of `perf_event_attr`.
#[repr(C)]
#[derive(Default)]
struct Attributes {
    kind: u32,
    size: u32,
    config: u64,
    sampling: [u64; 3],
    flags: u64,
    unused: [u64; 2],
}

pub(super) struct Tracepoint {
    counters: Vec<File>,
}

impl Tracepoint {
    pub(super) fn open(event: &str, threads: &[i32]) -> Result<Tracepoint> {
        ensure!(!threads.is_empty(), "specify --broker-pid");
        ensure!(
            threads.len() <= THREAD_COUNT_MAX,
            "the brokers have over {THREAD_COUNT_MAX} threads"
        );
        let id = fs::read_to_string(format!("{TRACEFS}/events/{event}/id"));
        let id =
            id.with_context(|| format!("it needs root and `mount -t tracefs none {TRACEFS}`"))?;
        let attributes = Attributes {
            kind: PERF_TYPE_TRACEPOINT,
            size: size_of::<Attributes>() as u32,
            config: id.trim().parse()?,
            flags: INHERIT,
            ..Attributes::default()
        };
        let (mut counters, any_cpu, no_group) = (Vec::new(), -1, -1);
        for thread in threads {
            // SAFETY: `attributes` outlives the call, and has the size that it states.
            let opened = unsafe {
                libc::syscall(
                    libc::SYS_perf_event_open,
                    &raw const attributes,
                    *thread,
                    any_cpu,
                    no_group,
                    PERF_FLAG_FD_CLOEXEC,
                )
            };
            match Errno::result(opened) {
                // SAFETY: the descriptor is new, so nothing else owns it.
                Ok(descriptor) => counters.push(unsafe { File::from_raw_fd(descriptor as i32) }),
                // The thread has ended.
                Err(Errno::ESRCH) => {}
                Err(error) => return Err(error).context("perf_event_open, which needs root"),
            }
        }
        Ok(Tracepoint { counters })
    }

    pub(super) fn read(&self) -> Result<u64> {
        let read = |mut counter: &File| {
            let mut value = [0; 8];
            counter.read_exact(&mut value)?;
            Ok(u64::from_ne_bytes(value))
        };
        self.counters.iter().map(read).sum()
    }
}
