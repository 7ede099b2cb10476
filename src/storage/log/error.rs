//! Log errors.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use ringlog_io::is_out_of_space;
use ringlog_protocol::types::{KafkaErrorCode, Offset};

/// Why a log operation failed. Cheap to clone: a failed directory gives the same error to all of
/// its logs.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LogError {
    #[error("offset {offset} is out of range [{log_start_offset}, {end}]")]
    OffsetOutOfRange {
        offset: Offset,
        log_start_offset: Offset,
        end: Offset,
    },
    /// A read or an operation on a small file failed. The directory stays online.
    #[error("{}: {error}", path.display())]
    Io {
        path: PathBuf,
        error: Rc<std::io::Error>,
    },
    /// A flush failed. Data written since the previous flush may be readable, yet never become
    /// durable.
    #[error("{}: flush failed: {error}", path.display())]
    Flush {
        path: PathBuf,
        error: Rc<std::io::Error>,
    },
    /// A flush failed in this directory, and the machine has not rebooted since.
    #[error(
        "an earlier flush failed in this directory (recorded in {}), so cached data may never \
         reach the disk; check the disk (dmesg), then reboot the machine to discard the cache. To \
         accept the risk without rebooting, remove that file. Where the boot ID is unknown, also \
         remove it after the reboot",
        marker.display()
    )]
    NotTrusted { marker: PathBuf },
    /// A write or flush failed: final for the whole log directory.
    #[error("log directory failed and is offline until restart: {}: {error}", path.display())]
    Failed {
        path: PathBuf,
        error: Rc<std::io::Error>,
    },
    /// A write failed for lack of space and is not retried: final for all writes to the directory.
    #[error(
        "log directory is full and read-only; free some space and restart the broker: {}: {error}",
        path.display()
    )]
    Full {
        path: PathBuf,
        error: Rc<std::io::Error>,
    },
    /// The data on disk differs from what was written. Nothing is truncated. At startup, the
    /// partition stays offline. During a read, only that reader gets the error.
    #[error("{}: corrupt at byte {position}: {fault}", path.display())]
    Corrupt {
        path: PathBuf,
        position: u64,
        fault: String,
    },
    /// A symbolic link or a mount has put the log where its directory's flushes do not cover it.
    /// Startup changes nothing and keeps the partition offline.
    #[error(
        "{} is on a different file system from its log directory, so the directory's flushes do \
         not cover it; stop the broker and move it into {}, or into another log.dirs directory on \
         its current file system",
        path.display(),
        directory.display()
    )]
    Elsewhere { path: PathBuf, directory: PathBuf },
    /// The log is being deleted, or has been.
    #[error("the log is closed")]
    Closed,
}

impl LogError {
    pub(super) fn io(path: &Path, error: std::io::Error) -> LogError {
        LogError::Io {
            path: path.to_owned(),
            error: Rc::new(error),
        }
    }

    /// Wraps an error from syncing a file or a directory. A sync first opens or duplicates a
    /// descriptor. If none was available, no flush ran and nothing is lost.
    pub(super) fn flush(path: &Path, error: std::io::Error) -> LogError {
        match error.raw_os_error() {
            Some(nix::libc::EMFILE | nix::libc::ENFILE) => LogError::io(path, error),
            _ => LogError::Flush {
                path: path.to_owned(),
                error: Rc::new(error),
            },
        }
    }

    /// Wraps an error from replacing a small file, which includes flushes. A full disk does not
    /// count as a failed flush.
    pub(super) fn replacing(path: &Path, error: std::io::Error) -> LogError {
        if may_be_of_flush(&error) {
            LogError::flush(path, error)
        } else {
            LogError::io(path, error)
        }
    }

    pub(super) fn corrupt(path: &Path, position: u64, fault: impl Into<String>) -> LogError {
        LogError::Corrupt {
            path: path.to_owned(),
            position,
            fault: fault.into(),
        }
    }

    /// Returns whether a write failed for lack of space, including quotas and file size limits.
    /// Never true for a flush, whose data may be lost whatever the cause.
    pub fn is_no_space(&self) -> bool {
        match self {
            LogError::Full { .. } => true,
            LogError::Io { error, .. } => matches!(
                error.kind(),
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge
            ),
            _ => false,
        }
    }

    /// Returns whether the system rejected an operation, other than a flush, for lack of space.
    pub fn is_out_of_space(&self) -> bool {
        matches!(self, LogError::Io { error, .. } if is_out_of_space(error))
    }

    pub(super) fn is_out_of_descriptors(&self) -> bool {
        matches!(self, LogError::Io { error, .. }
            if matches!(error.raw_os_error(), Some(nix::libc::EMFILE | nix::libc::ENFILE)))
    }

    /// Returns whether the file or directory does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, LogError::Io { error, .. } if error.kind() == ErrorKind::NotFound)
    }

    /// Returns the error code for clients. Corruption is CORRUPT_MESSAGE, as in Kafka: a consumer
    /// reports that to its user, whereas it would retry KAFKA_STORAGE_ERROR forever.
    pub fn kafka_code(&self) -> KafkaErrorCode {
        match self {
            LogError::OffsetOutOfRange { .. } => KafkaErrorCode::OFFSET_OUT_OF_RANGE,
            LogError::Io { .. }
            | LogError::Flush { .. }
            | LogError::NotTrusted { .. }
            | LogError::Failed { .. }
            | LogError::Full { .. }
            | LogError::Elsewhere { .. } => KafkaErrorCode::KAFKA_STORAGE_ERROR,
            LogError::Corrupt { .. } => KafkaErrorCode::CORRUPT_MESSAGE,
            LogError::Closed => KafkaErrorCode::NOT_LEADER_OR_FOLLOWER,
        }
    }
}

/// Returns whether an operation that includes flushes may have failed in one of them.
pub fn may_be_of_flush(error: &std::io::Error) -> bool {
    ringlog_io::may_be_of_flush(error)
}
