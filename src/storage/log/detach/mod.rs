//! Passes an open log to another shard of the process (rule 16).
//!
//! Neither detaching nor attaching does I/O or can fail. Caches stay behind.
//!
//! **Invariant:** a log is detached only through its last reference. Every read, write, flush, roll
//! and checkpoint holds one, so none of them can be running.

mod open_log;
mod segments;

pub use open_log::DetachedLog;
