//! Pauses deletion by time while the node's wall clock may be wrong.
//!
//! `rules` decides without I/O, and `guard` shares its state among the shards and reports pauses.

pub(super) mod guard;
mod rules;
#[cfg(test)]
mod tests;
