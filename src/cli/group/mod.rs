//! `ringlog group`: list, describe and delete groups, and reset and delete their offsets.

mod command;
mod describe;
pub(super) mod offsets_file;
pub(super) mod partitions;
pub(super) mod reset;
pub(super) mod share;
pub(super) mod total;

pub(super) use command::{GroupArgs, run};
