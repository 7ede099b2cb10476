//! The shape of a load: how much was written when, by how many producers, and in what batches.
//!
//! | File | Contents |
//! |---|---|
//! | `model` | The contents of a shape file |
//! | `format` | Its JSON text, its limits, and the checks of a file that is read |
//! | `recorder`, `fill_time` | Builds a shape from stored batches |
//! | `window` | The part of a recording that a run replays |
//! | `replay` | Divides a shape among the producers and groups of a run |
//! | `schedule`, `partitioner`, `sequence` | When a producer sends which batches, and where to |
//!
//! **Invariant:** this folder does no I/O.

mod fill_time;
pub(crate) mod format;
pub(crate) mod model;
mod partitioner;
pub(crate) mod recorder;
pub(crate) mod replay;
pub(crate) mod schedule;
pub(crate) mod sequence;
pub(crate) mod window;

#[cfg(test)]
pub(crate) mod tests;
