//! Consumer groups, streams groups and their coordinator.

pub(crate) mod configs;
pub(crate) mod coordinator;
pub(crate) mod crowds;
pub(crate) mod offsets_topic;
pub(crate) mod streams;
pub(crate) mod waiting_members;
