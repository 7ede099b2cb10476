//! A bounded queue of log lines, which a thread of its own writes.
//!
//! A thread that logs waits only if the queue is full, and then once for at most [`WAIT_MAX`].
//! After that, lines are dropped and counted until half of the queue is free.

use std::collections::VecDeque;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How long a line waits for a reader that may be only slow.
pub(super) const WAIT_MAX: Duration = Duration::from_millis(100);

/// A flush gives up if no line is written for this long, or after its total time.
const FLUSH_STALL_TIME_MAX: Duration = Duration::from_secs(2);
const FLUSH_TIME_MAX: Duration = Duration::from_secs(20);

pub(super) struct LogQueue {
    /// In bytes. The last line may exceed it.
    size_max: usize,
    state: Mutex<State>,
    queued: Condvar,
    written: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    /// Includes the line that is being written.
    size: usize,
    queued_count: u64,
    written_count: u64,
    /// Since the last line that was queued.
    dropped_count: u64,
}

impl State {
    fn add(&mut self, line: Vec<u8>) {
        self.size += line.len();
        self.queued_count += 1;
        self.lines.push_back(line);
    }
}

/// Returns the line that replaces dropped ones.
pub(super) fn dropped_note(count: u64) -> String {
    format!("ringlog: log lines dropped because standard error was not being read: {count}\n")
}

impl LogQueue {
    pub(super) fn new(size_max: usize) -> LogQueue {
        LogQueue {
            size_max,
            state: Mutex::default(),
            queued: Condvar::new(),
            written: Condvar::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn push(&self, line: &[u8]) {
        let must_wait = |it: &mut State| it.size >= self.size_max && it.dropped_count == 0;
        let waited = (self.written).wait_timeout_while(self.lock(), WAIT_MAX, must_wait);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if state.size >= self.size_max || state.dropped_count > 0 {
            state.dropped_count += 1;
            return;
        }
        state.add(line.to_vec());
        drop(state);
        self.queued.notify_one();
    }

    /// Waits for the oldest line, and calls `write` with it. Only one thread may call this.
    pub(super) fn write_next(&self, write: impl FnOnce(&[u8])) {
        let waited = (self.queued).wait_while(self.lock(), |it| it.lines.is_empty());
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        let line = state.lines.pop_front().expect("the queue has a line");
        drop(state);
        write(&line);
        let mut state = self.lock();
        state.size -= line.len();
        state.written_count += 1;
        if state.dropped_count > 0 && state.size <= self.size_max / 2 {
            let note = dropped_note(std::mem::take(&mut state.dropped_count));
            state.add(note.into_bytes());
        }
        drop(state);
        self.written.notify_all();
    }

    /// Waits until the lines so far are written, unless their reader has stopped.
    pub(super) fn flush(&self) {
        let (began, mut state) = (Instant::now(), self.lock());
        // The note about dropped lines is the next to be queued.
        let end = state.queued_count + u64::from(state.dropped_count > 0);
        while state.written_count < end && began.elapsed() < FLUSH_TIME_MAX {
            let before = state.written_count;
            let is_stalled = |it: &mut State| it.written_count == before;
            let waited = (self.written).wait_timeout_while(state, FLUSH_STALL_TIME_MAX, is_stalled);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
            if state.written_count == before {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(queue: &LogQueue, count: usize) -> String {
        let mut text = Vec::new();
        for _ in 0..count {
            queue.write_next(|line| text.extend_from_slice(line));
        }
        String::from_utf8(text).unwrap()
    }

    #[test]
    fn a_full_queue_drops_lines_until_half_of_it_is_free_and_counts_them_in_their_place() {
        let queue = LogQueue::new(400);
        let line = |letter: &str| letter.repeat(100);
        for letter in ["a", "b", "c", "d", "e", "f"] {
            queue.push(line(letter).as_bytes());
        }
        assert_eq!(take(&queue, 1), line("a"));
        queue.push(line("g").as_bytes());
        assert_eq!(take(&queue, 1), line("b"));
        queue.push(line("h").as_bytes());
        let expected = [line("c"), line("d"), dropped_note(3), line("h")];
        assert_eq!(take(&queue, 4), expected.concat());
        assert_eq!(queue.lock().size, 0);
    }

    #[test]
    fn a_flush_returns_after_the_last_line_is_written() {
        let (queue, written) = (LogQueue::new(1000), Mutex::new(0));
        (0..100).for_each(|_| queue.push(b"line\n"));
        std::thread::scope(|scope| {
            let write = |_| queue.write_next(|_| *written.lock().unwrap() += 1);
            scope.spawn(move || (0..100).for_each(write));
            queue.flush();
            assert_eq!(*written.lock().unwrap(), 100);
        });
    }
}
