//! That a log directory has failed, as all shards of the broker know it.
//!
//! Every shard opens the directory for itself, with its own descriptors and its own flushes; but
//! the device below is one. A flush that fails on one shard may have taken writes of another, whose
//! next flush then succeeds without them. So the failure is one place in memory that every shard
//! looks at before it believes a flush.
//!
//! # Non-obvious
//! - A failed write concerns its directory, a failed flush every directory that shares a disk with
//!   it: of a volume on several disks nobody knows which one has failed.
//! - A write that fails for lack of space is reported here only when `space_wait` does not retry
//!   it. It has lost nothing, so the directory remains readable. Another failure may follow.

use std::io::{Error, ErrorKind};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

use ringlog_runtime::io::{DeviceSyncs, Devices};

use super::LogError;

/// What a directory is good for. It only gets worse, until a restart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum DirectoryState {
    #[default]
    Works,
    /// It had no room for a write: it can be read.
    Full,
    /// Another write, or a flush, has failed: nobody knows what it holds.
    Lost,
}

/// Whether a flush of a disk has failed, for all directories on it. Clones are the same.
#[derive(Clone, Debug, Default)]
pub struct FlushFault(Arc<OnceLock<Cause>>, DeviceSyncs);

/// Whether a directory has failed, for all shards; once failed, for good. Clones are the same.
#[derive(Clone, Debug)]
pub struct DirectoryFault {
    full: Arc<OnceLock<Cause>>,
    own: Arc<OnceLock<Cause>>,
    /// Of the disks beneath, at least one.
    flushes: Vec<FlushFault>,
}

impl Default for DirectoryFault {
    fn default() -> DirectoryFault {
        DirectoryFault::on(Vec::new())
    }
}

/// What an error is without what only one shard may hold.
#[derive(Clone, Debug)]
struct Cause {
    path: PathBuf,
    kind: ErrorKind,
    system_code: Option<i32>,
    text: String,
}

impl DirectoryFault {
    /// Of a directory on these disks; on one of its own where none is known.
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

    /// Returns the syncs of the disks beneath.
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

    /// Whether a flush of a disk beneath has failed.
    pub(super) fn has_flush_failed(&self) -> bool {
        self.failed_flush().is_some()
    }

    /// Tells all shards of an error that ends the directory; others say nothing. The first of its
    /// kind counts: whether this was it.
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
        // Of shards that tell of the same disks together, one.
        were_first[0]
    }

    /// What the logs of the directory answer, once it has failed.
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
