//! Checks the timestamps of a recording against the growth of the offsets.
//!
//! A log does not store when a record arrived. The offsets that appear during a short wait do, so
//! their records show how far a topic's timestamps are from this machine's clock.

use std::cmp::Reverse;
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use ringlog_client::client::Admin;
use ringlog_node_cli::units::number;
use ringlog_protocol::types::{Offset, Timestamp};

use super::reader::Reading;
use super::source::{LogEnds, Source};
use crate::shape::recorder::{CLOCK_TOLERANCE_MS, ODD_SHARE_MIN};

const WATCH_TIME: Duration = Duration::from_secs(1);
/// The new records of a topic are sampled in this many partitions, with one fetch each.
const SAMPLED_PARTITION_COUNT_MAX: usize = 4;

/// How one topic grew while it was watched.
#[derive(Clone, Debug, Default)]
pub(super) struct Growth {
    pub(super) offsets_per_s: f64,
    /// On this machine's clock.
    watched: Range<Timestamp>,
    sampled_count: u64,
    /// For each batch with a wrong timestamp: its distance from `watched`, and its records.
    errors: Vec<(i64, u64)>,
}

/// Watches the topics from the time at which they were found.
pub(super) async fn watch(
    admin: &Admin,
    reading: &Reading<'_>,
    sources: &[Source],
) -> Result<Vec<Growth>> {
    let reactor = reading.client.reactor();
    reading.sleep_until(reactor.now() + WATCH_TIME).await?;
    let (mut growths, mut samples) = (Vec::new(), Vec::new());
    for source in sources {
        let before = &source.log_ends;
        let after = LogEnds::find(admin, reactor, &source.name, before.offsets.len()).await?;
        let pairs = before.offsets.iter().zip(&after.offsets);
        let ranges = Vec::from_iter(pairs.map(|(start, end)| *start..*end.max(start)));
        let count: i64 = ranges.iter().map(|it| it.end - it.start).sum();
        let watched = before.at.start..after.at.end;
        growths.push(Growth {
            offsets_per_s: 1e3 * count as f64 / (watched.end - watched.start).max(1) as f64,
            watched,
            ..Growth::default()
        });
        samples.push((source.name.as_str(), longest(ranges)));
    }
    let sampled = reading.sample(&samples, |topic, batch| {
        if !batch.is_control() {
            let count = batch.record_count.unsigned_abs().into();
            growths[topic].add(batch.max_timestamp, count);
        }
    });
    sampled.await?;
    Ok(growths)
}

/// Empties all ranges except the longest.
fn longest(mut ranges: Vec<Range<Offset>>) -> Vec<Range<Offset>> {
    let mut ranked = Vec::from_iter(&mut ranges);
    ranked.sort_by_key(|it| Reverse(it.end - it.start));
    for range in ranked.into_iter().skip(SAMPLED_PARTITION_COUNT_MAX) {
        range.end = range.start;
    }
    ranges
}

impl Growth {
    fn add(&mut self, timestamp: Timestamp, record_count: u64) {
        self.sampled_count += record_count;
        let nearest = timestamp.min(self.watched.end).max(self.watched.start);
        let error_ms = timestamp.saturating_sub(nearest);
        if error_ms.saturating_abs() > CLOCK_TOLERANCE_MS {
            self.errors.push((error_ms, record_count));
        }
    }

    /// Returns a warning if the topic's timestamps are not the times of writing.
    pub(super) fn warning(&self, topic: &str) -> Option<String> {
        let count: u64 = self.errors.iter().map(|it| it.1).sum();
        let share = count as f64 / self.sampled_count.max(1) as f64;
        let mut errors_ms = Vec::from_iter(self.errors.iter().map(|it| it.0));
        errors_ms.sort_unstable();
        let median_ms = errors_ms.get(errors_ms.len() / 2);
        let median_ms = median_ms.filter(|_| share >= ODD_SHARE_MIN)?;
        let side = if *median_ms < 0 { "behind" } else { "ahead of" };
        Some(format!(
            "{topic} grows by {} offsets/s, but {:.0} % of its new records have timestamps {} \
             {side} this machine's clock. The shape omits or misplaces such records; correct the \
             clocks, or set message.timestamp.type=LogAppendTime",
            number(self.offsets_per_s),
            100.0 * share,
            span_text(median_ms.unsigned_abs()),
        ))
    }
}

fn span_text(ms: u64) -> String {
    match ms as f64 / 1e3 {
        seconds @ ..120.0 => format!("{} s", number(seconds)),
        seconds @ ..7200.0 => format!("{} min", number(seconds / 60.0)),
        seconds @ ..172_800.0 => format!("{} h", number(seconds / 3600.0)),
        seconds => format!("{} days", number(seconds / 86_400.0)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_gets_a_warning_if_many_new_records_have_wrong_timestamps() {
        for (timestamp, count, expected) in [
            (99_000, 100, None),
            (102_500, 100, None),
            (80_000, 1, None),
            (
                80_000,
                100,
                Some("50 % of its new records have timestamps 20 s behind"),
            ),
            (
                701_000,
                25,
                Some("20 % of its new records have timestamps 10 min ahead"),
            ),
            (i64::MIN, 100, Some("days behind")),
        ] {
            let mut growth = Growth {
                watched: 100_000..101_000,
                ..Growth::default()
            };
            growth.add(100_500, 100);
            growth.add(timestamp, count);
            let warning = growth.warning("t");
            assert_eq!(warning.is_some(), expected.is_some(), "{warning:?}");
            assert!(warning.zip(expected).is_none_or(|(a, b)| a.contains(b)));
        }
    }
}
