//! Rates, latencies and resource use, and what explains them.

pub(crate) mod bottleneck;
pub(crate) mod counts;
pub(crate) mod disk_bytes;
pub(crate) mod explanation;
pub(crate) mod fetch_paths;
pub(crate) mod host;
pub(crate) mod latencies;
pub(crate) mod latency_log;
pub(crate) mod nodes;
pub(crate) mod profiler;
pub(crate) mod stages;
pub(crate) mod timeline;
pub(crate) mod validity;
