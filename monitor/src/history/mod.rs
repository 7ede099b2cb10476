//! History: samples of snapshots and of brokers' metrics, and charts of them.

mod charts;
mod metric;

pub(crate) use charts::{Range, chart};
pub(crate) use metric::Metric;
