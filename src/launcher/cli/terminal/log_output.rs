//! Standard error, as the lines of the log need it.
//!
//! Who reads it may stop: a terminal after Ctrl-S, a pipe into a program that hangs. A write would
//! wait for that reader, for ever if need be, and a whole shard with it. So a line waits a moment,
//! and is lost if it cannot be written by then. The next one that can says how many were.

use std::io::{Result, StderrLock, Write};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicU64, Ordering};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

/// Milliseconds that a reader has who is only slow.
const WAIT_MAX: u8 = 100;

/// What a pipe takes without waiting once it is ready (PIPE_BUF), bytes.
const PIECE_SIZE: usize = 4096;

/// Lines lost since the last one that was written.
static LOST_COUNT: AtomicU64 = AtomicU64::new(0);

/// See the module. One `write` is one line, with its end.
#[derive(Clone, Copy, Debug)]
pub struct LogOutput;

impl Write for LogOutput {
    fn write(&mut self, line: &[u8]) -> Result<usize> {
        let mut stderr = std::io::stderr().lock();
        let lost_count = LOST_COUNT.load(Ordering::Relaxed);
        // Nobody is waited for twice.
        let patience = if lost_count > 0 { 0 } else { WAIT_MAX };
        if !is_ready(&stderr, patience) {
            LOST_COUNT.store(lost_count + 1, Ordering::Relaxed);
            return Ok(line.len());
        }
        if lost_count > 0 {
            LOST_COUNT.store(0, Ordering::Relaxed);
            let note = format!(
                "ringlog: log lines dropped because standard error was not being read: \
                 {lost_count}\n"
            );
            stderr.write_all(note.as_bytes())?;
        }
        for piece in line.chunks(PIECE_SIZE) {
            if !is_ready(&stderr, WAIT_MAX) {
                LOST_COUNT.store(1, Ordering::Relaxed);
                break;
            }
            stderr.write_all(piece)?;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}

/// Whether a write does not wait, or fails.
fn is_ready(stderr: &StderrLock<'_>, patience: u8) -> bool {
    let mut descriptors = [PollFd::new(stderr.as_fd(), PollFlags::POLLOUT)];
    loop {
        match poll(&mut descriptors, PollTimeout::from(patience)) {
            Err(Errno::EINTR) => {}
            Ok(0) => return false,
            // An error is the write's to tell.
            _ => return true,
        }
    }
}
