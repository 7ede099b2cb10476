//! Tiered storage.

pub(crate) mod configs;
pub(crate) mod copies;
mod copy_hold;
mod deletions;
pub(crate) mod failures;
mod lift_hold;
mod new_nodes;
pub(crate) mod restore;
mod samples;
pub(crate) mod single_node;
pub(crate) mod visibility;
