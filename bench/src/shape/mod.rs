//! The shape of a load: how much was written when, by how many producers, and in what batches.
//!
//! | File | Contents |
//! |---|---|
//! | `model` | The contents of a shape file |
//! | `format` | Its JSON text, its limits, and the checks of a file that is read |
//! | `recorder` | Builds a shape from stored batches |
//!
//! **Invariant:** this folder does no I/O, and imports nothing from the rest of `bench`.

pub(crate) mod format;
pub(crate) mod model;
pub(crate) mod recorder;

#[cfg(test)]
pub(crate) mod tests;
