//! Writes records to standard output without blocking the reactor, and tracks which were written.

use std::collections::VecDeque;
use std::io::{ErrorKind, Result};
use std::os::fd::AsFd;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};
use ringlog_client::client::ConsumerRecord;

use crate::consume::record_format::RecordFormat;

/// The most that a writable pipe takes without blocking (`PIPE_BUF`), in bytes.
const WRITE_SIZE_MAX: usize = 4096;

/// Formatting stops at this many bytes until they are written.
const BUFFER_SIZE: usize = 64 << 10;

/// How long a slow reader may block the reactor, in milliseconds.
const WAIT_MS_MAX: u8 = 10;

/// Records on their way to standard output.
#[derive(Default)]
pub(super) struct RecordOutput {
    /// The records that have not been written completely.
    pub(super) unwritten: VecDeque<ConsumerRecord>,
    pub(super) written_count: u64,
    /// The text of the first records in `unwritten`, and the position where each ends.
    buffer: Vec<u8>,
    ends: VecDeque<usize>,
    written_size: usize,
}

impl RecordOutput {
    /// Writes up to one buffer of records. Returns early if the reader is slow. Never takes
    /// `written_count` past `count_max`.
    pub(super) fn write_some(&mut self, format: &RecordFormat, count_max: u64) -> Result<()> {
        if self.ends.is_empty() {
            self.fill(format, count_max - self.written_count)?;
        }
        let mut wait_ms = WAIT_MS_MAX;
        while let Some(&end) = self.ends.front() {
            if end <= self.written_size {
                self.ends.pop_front();
                self.unwritten.pop_front();
                self.written_count += 1;
                continue;
            }
            if events(std::mem::take(&mut wait_ms)).is_empty() {
                break;
            }
            let rest = &self.buffer[self.written_size..];
            let chunk = &rest[..rest.len().min(WRITE_SIZE_MAX)];
            match nix::unistd::write(std::io::stdout(), chunk) {
                Ok(size) => self.written_size += size,
                Err(Errno::EINTR | Errno::EAGAIN) => break,
                Err(errno) => return Err(errno.into()),
            }
        }
        Ok(())
    }

    fn fill(&mut self, format: &RecordFormat, count: u64) -> Result<()> {
        self.buffer.clear();
        self.written_size = 0;
        for (record, _) in self.unwritten.iter().zip(0..count) {
            let (topic, partition) = (&record.topic, record.partition);
            format.print(&mut self.buffer, topic, partition, &record.as_record())?;
            self.ends.push_back(self.buffer.len());
            if self.buffer.len() >= BUFFER_SIZE {
                break;
            }
        }
        Ok(())
    }
}

/// Fails if the reader of standard output has gone, which otherwise only the next write shows.
pub(super) fn check_reader() -> Result<()> {
    if events(0).intersects(PollFlags::POLLERR | PollFlags::POLLHUP) {
        Err(ErrorKind::BrokenPipe.into())
    } else {
        Ok(())
    }
}

/// Waits until standard output is writable or has failed. Returns no events after a timeout.
fn events(wait_ms: u8) -> PollFlags {
    let stdout = std::io::stdout();
    let mut descriptors = [PollFd::new(stdout.as_fd(), PollFlags::POLLOUT)];
    let events = poll(&mut descriptors, wait_ms).ok();
    let events = events.and_then(|_| descriptors[0].revents());
    events.unwrap_or(PollFlags::empty())
}
