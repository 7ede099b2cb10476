//! Rates, latencies and resource use.

pub(crate) mod counts;
pub(crate) mod disk_bytes;
pub(crate) mod fetch_paths;
pub(crate) mod latencies;
pub(crate) mod latency_log;
pub(crate) mod nodes;
pub(crate) mod profiler;
pub(crate) mod rate;
pub(crate) mod stages;
pub(crate) mod statistics;
pub(crate) mod timeline;
