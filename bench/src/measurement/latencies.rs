//! The latencies of a run in detail: percentile curves, timelines and the HdrHistogram log.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{IntervalLogWriterBuilder, Tag};

use crate::measurement::latency_log::LatencyLog;

/// The column names that HdrHistogram's tools write and skip.
const LEGEND: &str =
    r#""StartTimestamp","Interval_Length","Interval_Max","Interval_Compressed_Histogram""#;

/// Latencies by name.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct Latencies {
    /// `[percentile, microseconds]`
    pub(crate) percentile_curves: BTreeMap<&'static str, Vec<[f64; 2]>>,
    /// Intervals without a value are omitted.
    pub(crate) latency_timelines: BTreeMap<&'static str, Vec<LatencyPoint>>,
    /// The start of the measurement, since the Unix epoch.
    #[serde(skip)]
    started: Duration,
    #[serde(skip)]
    logs: Vec<NamedLog>,
}

#[derive(Clone, Debug, PartialEq)]
struct NamedLog {
    name: &'static str,
    log: LatencyLog,
    elapsed: Duration,
}

/// The latencies that ended in one interval.
#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize)]
pub(crate) struct LatencyPoint {
    /// The end of the interval, in seconds from the end of the warm-up.
    pub(crate) t_s: f64,
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
    pub(crate) max_us: f64,
}

impl Latencies {
    pub(crate) fn new(started: Duration) -> Latencies {
        Latencies {
            started,
            ..Latencies::default()
        }
    }

    /// Adds a log that covers `elapsed`. `name` is its JSON key and its tag.
    pub(crate) fn add(&mut self, name: &'static str, log: &LatencyLog, elapsed: Duration) {
        let intervals = log.intervals(elapsed).filter(|it| !it.histogram.is_empty());
        let points = intervals.map(|interval| {
            let us = |quantile| interval.histogram.value_at_quantile(quantile) as f64 / 1e3;
            LatencyPoint {
                t_s: (interval.start + interval.length).as_secs_f64(),
                p50_us: us(0.5),
                p99_us: us(0.99),
                max_us: us(1.0),
            }
        });
        self.latency_timelines.insert(name, points.collect());
        self.percentile_curves.insert(name, log.percentile_curve());
        let log = log.clone();
        self.logs.push(NamedLog { name, log, elapsed });
    }

    /// Frees the histograms. The curves and timelines remain.
    pub(crate) fn drop_logs(&mut self) {
        self.logs = Vec::new();
    }

    /// Returns an interval log in format 1.3, with values in nanoseconds.
    pub(crate) fn hdr_log(&self) -> Result<Vec<u8>> {
        let started = SystemTime::UNIX_EPOCH + self.started;
        let (mut text, mut serializer) = (Vec::new(), V2DeflateSerializer::new());
        IntervalLogWriterBuilder::new()
            .add_comment("[Histogram log format version 1.3]")
            .with_start_time(started)
            .with_base_time(started)
            .begin_log_with(&mut text, &mut serializer)?;
        writeln!(text, "{LEGEND}")?;
        // Readers expect ascending times, so the lines of all tags are sorted together.
        let mut lines = Vec::new();
        for NamedLog { name, log, elapsed } in &self.logs {
            for interval in log.intervals(*elapsed) {
                let mut line = Vec::new();
                let (start, length) = (interval.start, interval.length);
                IntervalLogWriterBuilder::new()
                    .begin_log_with(&mut line, &mut serializer)?
                    .write_histogram(&interval.histogram, start, length, Tag::new(name))
                    .context("cannot encode a histogram")?;
                lines.push((start, line));
            }
        }
        lines.sort_by_key(|(start, _)| *start);
        text.extend(lines.into_iter().flat_map(|(_, line)| line));
        Ok(text)
    }
}
