//! The brokers, directory and cores of a run.

pub(crate) mod contention;
pub(crate) mod host;
pub(crate) mod listeners;
pub(crate) mod local_cluster;
pub(crate) mod machine;
pub(crate) mod ports;
pub(crate) mod relay;
pub(crate) mod target;
pub(crate) mod tuning;
pub(crate) mod workspace;
