//! Share groups.

pub(crate) mod dead_letters;
pub(crate) mod failover;
pub(crate) mod fetch;
pub(crate) mod groups;
pub(crate) mod idle;
pub(crate) mod logs;
pub(crate) mod state;
