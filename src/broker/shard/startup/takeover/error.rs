//! Errors of the import of a Kafka log directory.

use std::path::Path;

use ringlog_state::metadata::kraft::NotTranslatable;
use ringlog_storage::log::{AdoptionError, LogError};

use crate::shard::kernel::error::ShardError;

/// Why a directory was not imported.
pub(in crate::shard) enum TakeOverError {
    /// The import would be incomplete, or the operator must act first. Nothing was changed.
    Refused(String),
    Disk(String),
    /// A flush failed, which is final until the machine reboots.
    Flush(String),
}

impl From<LogError> for TakeOverError {
    fn from(error: LogError) -> TakeOverError {
        match error {
            LogError::Flush { .. } => TakeOverError::Flush(error.to_string()),
            _ => TakeOverError::Disk(error.to_string()),
        }
    }
}

impl From<NotTranslatable> for TakeOverError {
    fn from(error: NotTranslatable) -> TakeOverError {
        TakeOverError::Refused(error.0)
    }
}

impl TakeOverError {
    /// Converts the error of a partition's log.
    pub(super) fn of_log(name: &str, error: AdoptionError) -> TakeOverError {
        match error {
            AdoptionError::Unfit(what) => {
                TakeOverError::Refused(format!("partition {name}: {what}"))
            }
            AdoptionError::Disk(error) => error.into(),
        }
    }

    pub(super) fn io(path: &Path, error: std::io::Error) -> TakeOverError {
        TakeOverError::Disk(format!("{}: {error}", path.display()))
    }

    pub(super) fn flush(path: &Path, error: std::io::Error) -> TakeOverError {
        TakeOverError::Flush(format!("{}: flush failed: {error}", path.display()))
    }
}

/// Returns the error that explains a rejected import to the operator.
pub(in crate::shard) fn rejection(path: &Path, what: &str) -> ShardError {
    ShardError::directory(
        path,
        format!(
            "was written by Apache Kafka and cannot be imported (nothing was changed): {what}; or \
             set log.dirs to another directory"
        ),
    )
}
