//! The transaction state of an open log.

use std::cell::Cell;

use ringlog_io::Semaphore;
use ringlog_protocol::types::Offset;

/// An open log's transaction state, apart from its producer state.
pub(in crate::log) struct TransactionState {
    /// No abort marker is at or after this offset.
    pub(in crate::log) aborted_end: Cell<Offset>,
    /// Writes wait until the directory's format version is raised.
    pub(in crate::log) awaits_format: Cell<bool>,
    /// Readers that need the same list load it once.
    pub(in crate::log) loading: Semaphore,
}

impl Default for TransactionState {
    fn default() -> TransactionState {
        TransactionState {
            aborted_end: Cell::new(0),
            awaits_format: Cell::new(false),
            loading: Semaphore::new(1),
        }
    }
}
