//! The terminal, signals, input files and numbers as text, which every layer needs.

pub(crate) mod console;
pub(crate) mod input_file;
pub(crate) mod interrupt;
pub(crate) mod progress;
pub(crate) mod units;
