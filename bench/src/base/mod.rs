//! The terminal, signals and input files, which every layer needs.

pub(crate) mod console;
pub(crate) mod input_file;
pub(crate) mod interrupt;
pub(crate) mod progress;
