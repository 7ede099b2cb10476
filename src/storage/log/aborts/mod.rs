//! The aborted transactions of a log, in memory and in `.txnindex` files.

pub(super) mod aborted;
pub(super) mod aborted_files;
