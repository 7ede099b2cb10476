//! Ringlog's Rust client against a broker.

pub(crate) mod consumer_groups;
pub(crate) mod consumer_positions;
pub(crate) mod share_consumer;
pub(crate) mod transactional_producer;
