//! Standard error, for log lines, progress and prompts.
//!
//! Its reader can be slow or stop, as a terminal does after Ctrl-S. A process that runs a broker
//! therefore calls [`start_thread`], after which a shard only queues its lines. Other commands
//! write directly, which keeps their output in order, and drop a line that has waited for 100 ms.

use std::io::{Result, StderrLock, Write};
use std::os::fd::AsFd;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::log_queue::{LogQueue, WAIT_MAX, dropped_note};

/// About 25,000 lines.
const QUEUE_SIZE_MAX: usize = 4 << 20;

static QUEUE: LazyLock<LogQueue> = LazyLock::new(|| LogQueue::new(QUEUE_SIZE_MAX));

static HAS_THREAD: AtomicBool = AtomicBool::new(false);

/// The bytes that a ready pipe accepts without blocking (PIPE_BUF).
const CHUNK_SIZE: usize = 4096;

/// Lines lost since the last one that was written.
static LOST_COUNT: AtomicU64 = AtomicU64::new(0);

/// Passes all further output through the queue. Call it once, and [`flush`] before exiting.
pub fn start_thread() -> Result<()> {
    let run = || {
        loop {
            QUEUE.write_next(write_patiently);
        }
    };
    let builder = std::thread::Builder::new().name("log-output".to_owned());
    builder.spawn(run)?;
    let was_started = HAS_THREAD.swap(true, Ordering::AcqRel);
    assert!(!was_started, "the queue has only one reader");
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        flush();
        report(panic);
        // Under systemd, the report has queued a line.
        flush();
    }));
    Ok(())
}

/// Waits until the queued lines are written, unless their reader has stopped.
pub fn flush() {
    QUEUE.flush();
}

/// Waits for the reader as long as necessary, without the lock that other threads need for
/// `eprintln!`. An error, such as a full disk, drops the line.
fn write_patiently(mut line: &[u8]) {
    let stderr = std::io::stderr();
    while !line.is_empty() {
        match nix::unistd::write(&stderr, line) {
            Ok(size @ 1..) => line = &line[size..],
            Err(Errno::EINTR) => {}
            // Another process has made the descriptor non-blocking.
            Err(Errno::EAGAIN) => {
                let mut descriptors = [PollFd::new(stderr.as_fd(), PollFlags::POLLOUT)];
                let _ = poll(&mut descriptors, PollTimeout::NONE);
            }
            Ok(0) | Err(_) => return,
        }
    }
}

/// See the module documentation. Each `write` takes one line, including its newline.
#[derive(Clone, Copy, Debug)]
pub struct LogOutput;

impl Write for LogOutput {
    fn write(&mut self, line: &[u8]) -> Result<usize> {
        if HAS_THREAD.load(Ordering::Acquire) {
            QUEUE.push(line);
            return Ok(line.len());
        }
        let mut stderr = std::io::stderr().lock();
        let lost_count = LOST_COUNT.load(Ordering::Relaxed);
        // After a lost line, do not wait for the reader again.
        let patience = if lost_count > 0 {
            Duration::ZERO
        } else {
            WAIT_MAX
        };
        if !is_ready(&stderr, patience) {
            LOST_COUNT.store(lost_count + 1, Ordering::Relaxed);
            return Ok(line.len());
        }
        if lost_count > 0 {
            LOST_COUNT.store(0, Ordering::Relaxed);
            stderr.write_all(dropped_note(lost_count).as_bytes())?;
        }
        for chunk in line.chunks(CHUNK_SIZE) {
            if !is_ready(&stderr, WAIT_MAX) {
                LOST_COUNT.store(1, Ordering::Relaxed);
                break;
            }
            stderr.write_all(chunk)?;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}

/// Returns whether a write would complete or fail without blocking.
fn is_ready(stderr: &StderrLock<'_>, patience: Duration) -> bool {
    let timeout = PollTimeout::try_from(patience).unwrap_or(PollTimeout::MAX);
    let mut descriptors = [PollFd::new(stderr.as_fd(), PollFlags::POLLOUT)];
    loop {
        match poll(&mut descriptors, timeout) {
            Err(Errno::EINTR) => {}
            Ok(0) => return false,
            // The write reports any error.
            _ => return true,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    const CHILD: &str = "RINGLOG_TEST_PANICS";
    const LINE_COUNT: usize = 20_000;

    #[test]
    fn queued_lines_precede_the_message_of_a_panic() {
        if std::env::var_os(CHILD).is_some() {
            start_thread().unwrap();
            (0..LINE_COUNT).for_each(|_| LogOutput.write_all(b"queued\n").unwrap());
            panic!("the end");
        }
        let output = Command::new(std::env::current_exe().unwrap())
            .args(["--nocapture", "queued_lines_precede"])
            .env(CHILD, "1")
            .output();
        let text = String::from_utf8(output.unwrap().stderr).unwrap();
        let (before, _) = text.split_once("panicked").expect("the child panics");
        assert_eq!(before.matches("queued\n").count(), LINE_COUNT);
    }
}
