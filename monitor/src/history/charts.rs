//! Charts over the time range of a request.

use super::Metric;
use crate::clock::now_ms;
use crate::store::TIERS;
use crate::web::{Chart, Context, Series, Unit};

const POINTS_MAX: i64 = 360;
const SPAN_MAX_S: i64 = 3650 * 86_400;

/// The steps of a chart, in seconds.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Range {
    start_s: i64,
    step_s: i64,
    count: usize,
    tier: usize,
}

impl Range {
    /// The values of `range` that pages offer.
    pub(crate) fn choices(cx: &Context) -> Vec<String> {
        let days = cx.app.config.history_days;
        let mut choices = ["5m", "15m", "1h", "6h", "24h"].map(str::to_owned).to_vec();
        choices.extend((days > 7).then(|| "7d".to_owned()));
        choices.extend((days > 1).then(|| format!("{days}d")));
        choices
    }

    /// Returns the request's `range`, or an empty string if it has `from` and `to` instead.
    pub(crate) fn chosen(cx: &Context) -> &str {
        match cx.param("range") {
            _ if zoomed(cx).is_some() => "",
            range if parse_span(range).is_some() => range,
            _ if cx.app.config.interval_seconds < 5.0 => "5m",
            _ => "1h",
        }
    }

    pub(crate) fn link(cx: &Context, choice: &str) -> String {
        cx.url_with(&[("range", choice), ("from", ""), ("to", "")])
    }

    fn of(cx: &Context) -> Range {
        let now = now_ms() / 1000;
        let span = parse_span(Range::chosen(cx)).unwrap_or_default();
        let (from, to) = zoomed(cx).unwrap_or((now - span, now));
        Range::new(from, to, now, cx.app.history(&cx.cluster).interval_s())
    }

    fn new(from: i64, to: i64, now: i64, interval_s: i64) -> Range {
        let wanted = ((to - from + POINTS_MAX - 1) / POINTS_MAX).max(interval_s);
        let fits = |&(step, kept): &(i64, i64)| step <= wanted && now - from <= kept;
        // The coarsest tier that is fine enough, or else the finest that reaches back far enough.
        let tier = (TIERS.iter().rposition(fits))
            .or_else(|| TIERS.iter().position(|tier| now - from <= tier.1))
            .unwrap_or_default();
        let unit = TIERS[tier].0.max(1);
        let step_s = (wanted + unit - 1) / unit * unit;
        Range {
            start_s: from / step_s * step_s,
            step_s,
            count: (to / step_s - from / step_s + 1) as usize,
            tier,
        }
    }
}

/// Parses a span such as `15m`, `6h` or `7d` into seconds.
fn parse_span(text: &str) -> Option<i64> {
    let mut units = [('m', 60), ('h', 3600), ('d', 86_400)].into_iter();
    let (number, unit) = units.find_map(|(name, unit)| Some((text.strip_suffix(name)?, unit)))?;
    let span = i64::from(number.parse::<u32>().ok()?) * unit;
    (1..=SPAN_MAX_S).contains(&span).then_some(span)
}

/// Returns `from` and `to`, which are milliseconds in the URL, as seconds.
fn zoomed(cx: &Context) -> Option<(i64, i64)> {
    let [from, to] = ["from", "to"].map(|name| cx.param(name).parse::<u64>().ok());
    let (from, to) = ((from? / 1000) as i64, (to? / 1000) as i64);
    (1..=SPAN_MAX_S)
        .contains(&(to - from))
        .then_some((from, to))
}

/// A line of a chart: its label, its metric and the metric's subject.
pub(crate) type Line = (String, Metric, String);

/// Returns charts of the current cluster, each from a catalogue key for its title and lines with a
/// common unit. The charts share one read of the database. If it fails, they are empty and say so.
pub(crate) async fn charts(cx: &Context, plan: &[(&str, Vec<Line>)]) -> Vec<Chart> {
    let (range, cluster) = (Range::of(cx), cx.cluster.name());
    let mut ids = vec![Metric::BROKERS.series(cluster, "")];
    for (_, lines) in plan {
        ids.extend(lines.iter().map(|line| line.1.series(cluster, &line.2)));
    }
    let store = &cx.app.store;
    let read = store.summaries(&ids, range.tier, range.start_s, range.step_s, range.count);
    let (mut summaries, empty_text) = match read.await {
        Ok(summaries) => (summaries.into_iter(), "ui.no_samples"),
        Err(_) => (Vec::new().into_iter(), "ui.no_history"),
    };
    let snapshots = summaries.next().unwrap_or_default();
    let mut charts = Vec::new();
    for (title, lines) in plan {
        let series = lines.iter().zip(&mut summaries).map(|(line, own)| Series {
            name: line.0.clone(),
            values: (own.iter().zip(&snapshots))
                .map(|(summary, snapshots)| line.1.value(*summary, snapshots.samples))
                .collect(),
        });
        charts.push(Chart {
            title: cx.t(title),
            is_of_stages: false,
            unit: lines.first().map_or(Unit::Count, |line| line.1.unit),
            start_ms: range.start_s.saturating_mul(1000).min(i64::MAX / 2),
            step_ms: range.step_s * 1000,
            series: series.collect(),
            empty_text: cx.t(empty_text),
        });
    }
    charts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_uses_a_tier_that_holds_it() {
        let now = 1_800_000_007;
        let choose = |age, span| {
            let range = Range::new(now - age, now - age + span, now, 10);
            assert!(range.count as i64 <= POINTS_MAX + 1);
            assert_eq!(range.start_s % TIERS[range.tier].0.max(1), 0);
            (range.tier, range.step_s)
        };
        assert_eq!(choose(300, 300), (0, 10));
        assert_eq!(choose(6 * 3600, 6 * 3600), (1, 300));
        assert_eq!(choose(86_400, 60), (1, 300));
        assert_eq!(choose(7 * 86_400, 7 * 86_400), (2, 3600));
        assert_eq!(choose(90 * 86_400, 90 * 86_400), (2, 6 * 3600));
    }
}
