//! The broker's process: its CPUs, its limits and its log levels.

pub(super) mod cpu_layout;
pub(super) mod limits;
pub(super) mod loggers;
