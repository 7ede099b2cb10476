//! How commands reach brokers.

pub(super) mod nodes;
pub(super) mod session;

pub(super) use ringlog_node_cli::client::properties;
