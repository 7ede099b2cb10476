//! Pauses deletion by time while the node's wall clock may be wrong.
//!
//! `rules` decides without I/O, `guard` shares its state among the shards and reports pauses, and
//! `file` keeps it across restarts.

pub(in crate::shard) mod file;
pub(super) mod guard;
mod rules;
#[cfg(test)]
mod tests;
