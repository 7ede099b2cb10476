//! What the reads of one shard's logs share in a log directory: open files and memory budgets.

pub(super) mod cached_files;
pub(super) mod cold_reads;
pub(super) mod open_files;
