//! Signals that end a command: the first asks it to stop, a second ends it at once.
//!
//! `timeout`, systemd and others signal a process and then its group, so one request can arrive as
//! two signals. A signal counts as a second request only if it arrives at least
//! [`SECOND_SIGNAL_AFTER`] after the first.

use std::os::fd::AsFd;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use nix::libc::c_int;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use ringlog_io::StopSignal;
use signal_hook::low_level;

pub const SECOND_SIGNAL_AFTER: Duration = Duration::from_secs(1);

/// A shell adds this to the signal number to form the exit code of a killed program.
const SHELL_CODE: c_int = 128;

/// The first signal that came, if any.
#[derive(Clone, Debug, Default)]
pub struct FirstSignal(Arc<First>);

#[derive(Debug)]
struct First {
    /// 0: none.
    number: AtomicI32,
    /// The time of the signal since the handlers were registered; the maximum until it is known.
    at_ms: AtomicU64,
}

impl Default for First {
    fn default() -> First {
        First {
            number: AtomicI32::new(0),
            at_ms: AtomicU64::new(u64::MAX),
        }
    }
}

impl FirstSignal {
    /// Makes the first of `signals` set `stop`. A second one prints `farewell`, a complete line,
    /// and exits with the code of a program killed by that signal.
    pub fn register(
        signals: &[c_int],
        stop: &StopSignal,
        farewell: &'static str,
    ) -> std::io::Result<FirstSignal> {
        let first = FirstSignal::default();
        let began = Instant::now();
        for &signal in signals {
            let (first, flag) = (Arc::clone(&first.0), stop.flag());
            let handle = move || {
                let now_ms = began.elapsed().as_millis() as u64;
                if first.is_first(signal, now_ms) {
                    flag.store(true, Ordering::SeqCst);
                } else if first.is_long_ago(now_ms) {
                    say(farewell);
                    low_level::exit(SHELL_CODE + signal);
                }
            };
            // SAFETY: it reads the clock, uses atomics, and calls poll, write and _exit: all that
            // signal-safety(7) allows. It neither allocates nor locks.
            unsafe { low_level::register(signal, handle) }?;
        }
        Ok(first)
    }

    /// Returns an error for unfinished work if a signal has stopped the command. `done` describes
    /// its progress.
    pub fn stopped(&self, done: String) -> Option<Stopped> {
        let signal = self.0.number.load(Ordering::SeqCst);
        (signal != 0).then_some(Stopped { signal, done })
    }
}

impl First {
    fn is_first(&self, signal: c_int, now_ms: u64) -> bool {
        let order = Ordering::SeqCst;
        let is_first = self
            .number
            .compare_exchange(0, signal, order, order)
            .is_ok();
        if is_first {
            self.at_ms.store(now_ms, order);
        }
        is_first
    }

    fn is_long_ago(&self, now_ms: u64) -> bool {
        let since_ms = now_ms.saturating_sub(self.at_ms.load(Ordering::SeqCst));
        u128::from(since_ms) >= SECOND_SIGNAL_AFTER.as_millis()
    }
}

/// Writes to standard error from a signal handler, unless that would block.
fn say(line: &str) {
    let stderr = std::io::stderr();
    let mut descriptors = [PollFd::new(stderr.as_fd(), PollFlags::POLLOUT)];
    if poll(&mut descriptors, PollTimeout::ZERO) == Ok(1) {
        let _ = nix::unistd::write(&stderr, line.as_bytes());
    }
}

/// See [`FirstSignal::stopped`].
#[derive(Debug, thiserror::Error)]
#[error("stopped by {}, {done}", name(.signal))]
pub struct Stopped {
    signal: c_int,
    done: String,
}

impl Stopped {
    pub fn exit_code(&self) -> ExitCode {
        u8::try_from(SHELL_CODE + self.signal).map_or(ExitCode::FAILURE, ExitCode::from)
    }
}

fn name(signal: &c_int) -> &'static str {
    low_level::signal_name(*signal).unwrap_or("a signal")
}
