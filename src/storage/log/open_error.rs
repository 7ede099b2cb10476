//! Why a log could not be opened, in more detail than [`LogError`] gives.

use crate::log::{LogError, extension};

/// An error from opening a log, classified by the remedy that applies.
#[derive(Debug)]
pub enum OpenError {
    /// Offsets are missing, and there is no checkpoint to say whether compaction removed them.
    GapWithoutCheckpoint(LogError),
    /// The log depends on a journal that no online log directory has.
    MissingJournal(LogError),
    /// Any other failure.
    Other(LogError),
}

impl OpenError {
    /// Returns whether removing the checkpoint lets recovery truncate the log at the corruption.
    pub fn can_truncate(&self) -> bool {
        match self {
            OpenError::Other(LogError::Corrupt { path, .. }) => {
                path.extension() == Some(extension::LOG.as_ref())
            }
            OpenError::Other(_)
            | OpenError::MissingJournal(_)
            | OpenError::GapWithoutCheckpoint(_) => false,
        }
    }

    /// Returns the underlying error.
    pub fn error(&self) -> &LogError {
        let (OpenError::GapWithoutCheckpoint(error)
        | OpenError::MissingJournal(error)
        | OpenError::Other(error)) = self;
        error
    }
}

impl From<LogError> for OpenError {
    fn from(error: LogError) -> OpenError {
        OpenError::Other(error)
    }
}

impl From<OpenError> for LogError {
    fn from(failure: OpenError) -> LogError {
        failure.error().clone()
    }
}
