//! `ringlog tune io`: measures the log directories' disks and derives the broker's I/O budgets.

mod budgets;
mod command;
mod config_file;
mod measure;

pub(super) use command::{IoArgs, run};
