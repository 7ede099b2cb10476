//! Appends batches to a log's tail, and reports whether its directory keeps up.

use std::rc::Rc;
use std::time::Duration;

use ringlog_protocol::types::{Monotonic, Timestamp};

use super::{roll, transactional, writer};
use crate::log::log::LogInner;
use crate::log::{AppendPlan, BatchToAppend, Log};

impl LogInner {
    /// Adds a batch to the active segment, whose size and offset limits must allow it.
    pub(in crate::log) fn push(self: &Rc<LogInner>, batch: &BatchToAppend<'_>) {
        assert!(
            batch.last_offset >= batch.base_offset,
            "a batch has records"
        );
        let mut core = self.core.borrow_mut();
        let active = Rc::clone(core.active());
        let (position, size) = (active.size.get(), batch.size() as u64);
        let index = active.loaded_index().expect("the active index is loaded");
        index.borrow_mut().add_batch(
            batch.last_offset,
            batch.max_timestamp,
            position,
            size,
            self.config.borrow().index_interval_bytes,
        );
        active.size.set(position + size);
        active.end_offset.set(batch.last_offset + 1);
        if core.tail.is_predicted(batch.size())
            && let Some(positions) = self.directory.positions().filter(|_| !self.is_future)
        {
            positions.appended(self.key(), batch.body, position + size);
        }
        (core.tail).push(batch, active, position, self.ends().appended.bytes);
        drop(core);
        writer::appended(self, size, batch.base_offset..batch.last_offset + 1);
        self.directory.space().share().charge(size);
        self.directory.tail_budget().add_unwritten(size);
        self.directory.checkpoints().resume();
    }
}

impl Log {
    /// Rolls the segment if the batch does not fit. Call it before the state machine accepts the
    /// batch, because the roll's producer snapshot must not include it.
    pub fn prepare_append(&self, plan: &AppendPlan, now: Timestamp) {
        if self.inner.check_open().is_ok() {
            roll::roll_if_needed(&self.inner, plan, now);
        }
    }

    /// Appends a batch at the log end. It is written and flushed after this call returns. A failed
    /// or closed log ignores the batch. A transactional batch or a marker also updates
    /// [`Log::state`], which therefore must not be borrowed.
    pub fn append(&self, batch: &BatchToAppend<'_>) {
        if self.inner.check_open().is_err() {
            return;
        }
        let inner = &self.inner;
        assert!(
            !inner.is_truncating.get(),
            "{} is being truncated",
            inner.partition
        );
        assert_eq!(
            batch.base_offset,
            inner.core.borrow().active().end_offset.get(),
            "a batch continues the log {}",
            inner.partition
        );
        transactional::appending(inner, batch);
        inner.push(batch);
    }

    /// Returns whether the disk has space for a produced batch of `size` bytes.
    pub fn admit(&self, size: usize) -> bool {
        self.inner.directory.space().share().admit(size as u64)
    }

    /// Returns whether an operation in the log's directory, on any shard, waits for free space.
    pub fn is_directory_out_of_space(&self) -> bool {
        self.inner.directory.space().budget().has_waiters()
    }

    /// Returns the unwritten bytes of all logs in its directory, on all shards. Their memory is not
    /// freed until the disk has written them.
    pub fn unwritten_bytes_of_directory(&self) -> u64 {
        self.inner.directory.scheduling().unwritten().total()
    }

    /// Returns whether this shard has pending writes in the log's directory, and none has made
    /// progress for `time`.
    pub fn is_directory_stuck(&self, time: Duration) -> bool {
        let directory = &self.inner.directory;
        let changed_at = if self.is_directory_out_of_space() {
            // Failed retries are no progress.
            Monotonic(0)
        } else {
            directory.disk().last_changed_at()
        };
        let commits = directory.journal().and_then(|it| it.running_commits());
        directory
            .scheduling()
            .unwritten()
            .is_stuck(time, changed_at, commits)
    }

    /// Makes [`Log::is_directory_stuck`] hold for any time, until the disk completes an operation.
    pub fn declare_directory_stuck(&self) {
        self.inner
            .directory
            .scheduling()
            .unwritten()
            .declare_stuck();
    }
}
