//! The gauges that are labelled by mirror.

use std::collections::BTreeMap;

use super::names::{Metric, Unit};
use super::prometheus::{Text, full_name};
use crate::types::{CopyState, CopyStatus};

/// One broker's part of a mirror.
#[derive(Default, Debug)]
pub struct MirrorMetrics {
    lag_records: u64,
    lag_ms: u64,
    stopped_count: u64,
    retrying_count: u64,
    pub problem_count: u64,
}

impl MirrorMetrics {
    /// Adds a partition that this broker leads.
    pub fn add(&mut self, status: &CopyStatus) {
        let lag = status
            .source_end
            .map_or(0, |end| end.saturating_sub(status.end));
        self.lag_records = self.lag_records.saturating_add_signed(lag.max(0));
        self.lag_ms = self.lag_ms.max(status.lag_ms);
        self.stopped_count += u64::from(matches!(status.state, CopyState::Stopped(_)));
        self.retrying_count += u64::from(matches!(status.state, CopyState::Retrying(_)));
    }
}

/// Returns the text to append to [`prometheus_text`](super::prometheus_text).
pub fn mirrors_text(mirrors: &BTreeMap<&str, MirrorMetrics>) -> String {
    let mut text = Text::default();
    let mut gauge = |name, doc, value: fn(&MirrorMetrics) -> u64| {
        let unit = Unit::Count;
        let metric = Metric { name, unit, doc };
        text.head(&metric, "gauge");
        for (&mirror, metrics) in mirrors {
            text.sample(
                &full_name(&metric, false),
                &[("mirror", mirror)],
                value(metrics),
            );
        }
    };
    gauge(
        "mirror_lag_records",
        "Offsets that the partitions led here lack, as of the source's last response.",
        |it| it.lag_records,
    );
    gauge(
        "mirror_lag_seconds",
        "The longest time since a partition led here had all of the source's records.",
        |it| it.lag_ms / 1000,
    );
    gauge(
        "mirror_stopped_partitions",
        "Partitions led here that are no longer copied, and need an operator.",
        |it| it.stopped_count,
    );
    gauge(
        "mirror_retrying_partitions",
        "Partitions led here whose copy is retried, for example because the source is down.",
        |it| it.retrying_count,
    );
    gauge(
        "mirror_problems",
        "Problems with topics, settings, group offsets or ACLs. One broker reports them.",
        |it| it.problem_count,
    );
    text.out
}
