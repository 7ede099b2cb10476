//! The failure state of a log directory, shared by all shards.
//!
//! Each shard opens the directory with its own descriptors and runs its own flushes, but they share
//! the device. A flush that fails on one shard may discard writes of another, whose next flush then
//! succeeds without them. Every shard therefore checks this shared state before it trusts a flush.
//!
//! # Non-obvious
//! - A failed write affects its directory. A failed flush affects every directory that shares a
//!   disk with it, because a volume on several disks does not report which one failed.
//! - A write that fails for lack of space is reported here only when `space_wait` does not retry
//!   it. It has lost nothing, so the directory remains readable. Another failure may follow.

use std::io::{Error, ErrorKind};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

use ringlog_io::{DeviceSyncs, Devices};

use super::LogError;

/// The health of a directory. It only gets worse, until a restart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum DirectoryState {
    #[default]
    Works,
    /// A write failed for lack of space. The directory remains readable.
    Full,
    /// A flush failed, or a write failed for another reason. The contents are unknown.
    Lost,
}

/// Whether a flush of a disk has failed, for all directories on it. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct FlushFault(Arc<OnceLock<Cause>>, DeviceSyncs);

/// Whether a directory has failed, for all shards. A failure is permanent. Clones share the state.
#[derive(Clone, Debug)]
pub struct DirectoryFault {
    full: Arc<OnceLock<Cause>>,
    own: Arc<OnceLock<Cause>>,
    /// One for each underlying disk, and at least one.
    flushes: Vec<FlushFault>,
}

impl Default for DirectoryFault {
    fn default() -> DirectoryFault {
        DirectoryFault::on(Vec::new())
    }
}

/// A copy of an error that can be shared between shards.
#[derive(Clone, Debug)]
struct Cause {
    path: PathBuf,
    kind: ErrorKind,
    system_code: Option<i32>,
    text: String,
}

impl DirectoryFault {
    /// Creates the state of a directory on `disks`, or on a disk of its own if none is known.
    pub fn on(mut disks: Vec<FlushFault>) -> DirectoryFault {
        if disks.is_empty() {
            disks.push(FlushFault::default());
        }
        DirectoryFault {
            full: Arc::default(),
            own: Arc::default(),
            flushes: disks,
        }
    }

    /// Returns the syncs of the underlying disks.
    pub(super) fn devices(&self) -> Devices {
        self.flushes.iter().map(|disk| disk.1.clone()).collect()
    }

    fn failed_flush(&self) -> Option<&Cause> {
        self.flushes.iter().find_map(|disk| disk.0.get())
    }

    pub fn state(&self) -> DirectoryState {
        if self.own.get().is_some() || self.has_flush_failed() {
            DirectoryState::Lost
        } else if self.full.get().is_some() {
            DirectoryState::Full
        } else {
            DirectoryState::Works
        }
    }

    pub fn has_failed(&self) -> bool {
        self.state() != DirectoryState::Works
    }

    /// Returns whether a flush of an underlying disk has failed.
    pub(super) fn has_flush_failed(&self) -> bool {
        self.failed_flush().is_some()
    }

    /// Publishes an I/O or flush error to all shards, and ignores other errors. Only the first of
    /// each kind is kept. Returns whether this was the first.
    pub fn report(&self, reported: &LogError) -> bool {
        let (to, path, error) = match reported {
            LogError::Io { path, error } if reported.is_no_space() => {
                (vec![&self.full], path, error)
            }
            LogError::Io { path, error } => (vec![&self.own], path, error),
            LogError::Flush { path, error } => {
                let disks = self.flushes.iter().map(|disk| &disk.0);
                (disks.collect(), path, error)
            }
            _ => return false,
        };
        let cause = Cause {
            path: path.clone(),
            kind: error.kind(),
            system_code: error.raw_os_error(),
            text: error.to_string(),
        };
        let were_first: Vec<bool> = to.iter().map(|to| to.set(cause.clone()).is_ok()).collect();
        // If several shards report the same disks at once, only one gets `true`.
        were_first[0]
    }

    /// Returns the error that the directory's logs return once it has failed.
    pub fn failure(&self) -> Option<LogError> {
        let lost = self.own.get().or_else(|| self.failed_flush());
        let cause = lost.or_else(|| self.full.get())?;
        let error = Rc::new(match cause.system_code {
            Some(code) => Error::from_raw_os_error(code),
            None => Error::new(cause.kind, cause.text.clone()),
        });
        let path = cause.path.clone();
        Some(match lost {
            Some(_) => LogError::Failed { path, error },
            None => LogError::Full { path, error },
        })
    }
}
