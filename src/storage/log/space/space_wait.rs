//! Retries operations that failed because the disk is full, which happens when another program
//! takes the reserve.
//!
//! A retry writes the same bytes to the same position, and nothing counts as written before it
//! succeeds. To the durability rules it is one slow write. Flushes are never retried (rule 10).
//!
//! An operation of an open log waits as long as the broker serves, as it would for a hanging disk.
//! All others give up after [`RETRIES_MAX`], so that startup, shutdown and deletion always end.

use std::cell::Cell;
use std::io::{Error, Result};
use std::path::Path;
use std::time::Duration;

use ringlog_io::is_out_of_space;

use super::space_monitor::DirectorySpace;
use crate::log::LogError;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const RETRIES_MAX: u32 = 20;

/// The retries of one operation. The directory counts as full until it is dropped.
pub struct SpaceWait<'a> {
    space: &'a DirectorySpace,
    /// Whether the log that the operation belongs to is closed.
    is_closed: Option<&'a Cell<bool>>,
    /// The operation belongs to all logs of the directory.
    is_shared: bool,
    is_waiting: bool,
    retry_count: u32,
}

impl SpaceWait<'_> {
    /// Frees the reserve file and pauses. Returns whether to try again after `error`.
    pub(in crate::log) async fn should_retry(&mut self, error: &Error) -> bool {
        let (directory, budget) = (self.space.directory(), self.space.budget());
        if !budget.is_managed() || !is_out_of_space(error) || directory.is_stopped() {
            return false;
        }
        let is_open = match self.is_closed {
            Some(is_closed) => !is_closed.get(),
            None => self.is_shared,
        };
        let is_serving = budget.is_monitored() && is_open;
        self.retry_count += u32::from(!is_serving);
        if self.retry_count > RETRIES_MAX {
            return false;
        }
        if std::mem::replace(&mut self.is_waiting, true) {
            directory.reactor().sleep(RETRY_INTERVAL).await;
        } else {
            budget.add_waiter();
        }
        self.space.make_space().await;
        !directory.is_stopped()
    }

    /// Works like [`SpaceWait::should_retry`] for an operation of several steps.
    pub async fn should_repeat(&mut self, error: &LogError) -> bool {
        match error {
            LogError::Io { error, .. } => self.should_retry(error).await,
            _ => false,
        }
    }

    /// Runs `operation`, which must not be a flush, until it does not fail for lack of space.
    pub(in crate::log) async fn retry<T, F>(mut self, operation: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        loop {
            match operation().await {
                Err(error) if self.should_retry(&error).await => {}
                outcome => return outcome,
            }
        }
    }

    /// Replaces a small file durably.
    pub(in crate::log) async fn write_file(
        self,
        path: &Path,
        contents: &[u8],
    ) -> std::result::Result<(), LogError> {
        let disk = self.space.directory().disk();
        let written = self.retry(|| disk.write_file(path, contents.to_vec()));
        let written = written.await;
        written.map_err(|error| LogError::replacing(path, error))
    }
}

impl Drop for SpaceWait<'_> {
    fn drop(&mut self) {
        if self.is_waiting {
            self.space.budget().remove_waiter();
        }
    }
}

impl DirectorySpace {
    /// Rejects produce requests and frees the reserve file, after an operation found no space.
    pub async fn make_space(&self) {
        self.budget().mark_full();
        if !self.directory().is_stopped() {
            self.release_reserve_file().await;
        }
    }

    /// Starts an operation that waits briefly for free space.
    pub fn wait(&self) -> SpaceWait<'_> {
        SpaceWait {
            space: self,
            is_closed: None,
            is_shared: false,
            is_waiting: false,
            retry_count: 0,
        }
    }

    /// Starts an operation that waits for free space until the directory stops.
    pub(in crate::log) fn serving_wait(&self) -> SpaceWait<'_> {
        let mut wait = self.wait();
        wait.is_shared = true;
        wait
    }

    /// Starts an operation of a log that waits for free space until `is_closed` is set.
    pub(in crate::log) fn wait_while_open<'a>(
        &'a self,
        is_closed: &'a Cell<bool>,
    ) -> SpaceWait<'a> {
        let mut wait = self.wait();
        wait.is_closed = Some(is_closed);
        wait
    }
}
