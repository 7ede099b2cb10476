//! The parts of an open log's state. The modules that follow `log` perform the I/O for them.

pub(super) mod checkpoint_file;
pub(super) mod cleaner;
pub(super) mod history;
pub(super) mod read_ahead;
pub(super) mod readers;
pub(super) mod replication;
pub(super) mod tail;
pub(super) mod transactions;
pub(super) mod truncated;
