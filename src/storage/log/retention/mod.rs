//! Deletion of old segments and removal of unused files.

pub(super) mod log_start;
pub(super) mod lower_layer;
pub(super) mod removal;
mod removal_pace;
mod snapshot;
mod tiering;
