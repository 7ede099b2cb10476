//! Tiered storage.

pub(crate) mod configs;
pub(crate) mod copies;
pub(crate) mod failures;
pub(crate) mod restore;
pub(crate) mod single_node;
pub(crate) mod visibility;
