//! Decides whether an error in an open log directory ends the startup.

use ringlog_storage::log::{LogDirectory, LogError};

use crate::shard::kernel::core::Core;
use crate::shard::kernel::directories::storage;
use crate::shard::kernel::error::ShardError;

/// Takes a directory offline after an I/O error. Returns any other error, and every error of the
/// directory with the metadata log.
pub(in crate::shard) fn continue_without(
    core: &Core,
    directory: &LogDirectory,
    error: LogError,
) -> Result<(), ShardError> {
    directory.fail(&error);
    if directory.has_failed() && core.can_do_without(directory) {
        return Ok(());
    }
    Err(storage(error))
}
