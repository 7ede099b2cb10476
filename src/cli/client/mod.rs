//! How commands reach brokers.

pub(super) mod nodes;
pub(super) mod properties;
pub(super) mod session;
