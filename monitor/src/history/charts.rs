//! Charts over the time range of a request.

use std::collections::BTreeSet;

use super::Metric;
use crate::clock::now_ms;
use crate::store::{Summary, TIERS};
use crate::web::{Chart, Context, Series, Unit, format};

const POINTS_MAX: i64 = 360;
const SPAN_MAX_S: i64 = 3650 * 86_400;

/// The steps of a chart, in seconds.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Range {
    start_s: i64,
    step_s: i64,
    count: usize,
    pub(super) tier: usize,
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

    pub(super) fn period(&self) -> std::ops::Range<i64> {
        self.start_s..self.start_s + self.step_s * self.count as i64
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

struct Plan {
    /// A catalogue key.
    title: &'static str,
    /// With a common unit.
    lines: Vec<Line>,
    omitted: usize,
}

/// The charts of one page, which share a read of the database.
pub(crate) struct Charts<'a> {
    cx: &'a Context,
    range: Range,
    plans: Vec<Plan>,
    has_failed: bool,
}

impl Charts<'_> {
    pub(crate) fn new(cx: &Context) -> Charts<'_> {
        Charts {
            cx,
            range: Range::of(cx),
            plans: Vec::new(),
            has_failed: false,
        }
    }

    pub(crate) fn add(&mut self, title: &'static str, lines: Vec<Line>) {
        let omitted = 0;
        self.plans.push(Plan {
            title,
            lines,
            omitted,
        });
    }

    /// Adds a chart of the `count` subjects with the highest values in the time range. `label`
    /// returns `None` for a subject that does not belong there. Subjects that are `present` but
    /// have no samples come last, because a sparse metric stores no zeros.
    pub(crate) async fn add_top(
        &mut self,
        title: &'static str,
        (metric, count): (Metric, usize),
        present: &[String],
        label: impl Fn(&str) -> Option<String>,
    ) {
        let rankings = &self.cx.app.history(&self.cx.cluster).rankings;
        let ranked = rankings.get(self.cx, metric, &self.range).await;
        self.has_failed |= ranked.is_err();
        let ranked = ranked.unwrap_or_default();
        let mut seen = BTreeSet::new();
        let subjects = ranked.iter().chain(present).filter(|it| seen.insert(*it));
        let mut all = subjects.filter_map(|it| Some((label(it)?, metric, it.clone())));
        let mut lines: Vec<Line> = all.by_ref().take(count).collect();
        // In the order of their names, lines keep their colours when the ranking changes.
        lines.sort_by(|a, b| a.2.cmp(&b.2));
        self.plans.push(Plan {
            title,
            lines,
            omitted: all.count(),
        });
    }

    /// If the database fails, the charts are empty and say so.
    pub(crate) async fn read(self) -> Vec<Chart> {
        let cx = self.cx;
        let range = &self.range;
        let cluster = self.cx.cluster.name();
        let mut ids = vec![Metric::BROKERS.series(cluster, "")];
        for (_, metric, subject) in self.plans.iter().flat_map(|plan| &plan.lines) {
            ids.push(metric.series(cluster, subject));
            ids.extend(metric.unknown_series(cluster, subject));
        }
        let store = &cx.app.store;
        let read = store.summaries(&ids, range.tier, range.start_s, range.step_s, range.count);
        let (mut summaries, empty_text) = match read.await {
            Ok(summaries) if !self.has_failed => (summaries.into_iter(), "ui.no_samples"),
            _ => (Vec::new().into_iter(), "ui.no_history"),
        };
        let snapshots = summaries.next().unwrap_or_default();
        let charts = self.plans.iter().map(|plan| {
            let series = plan.lines.iter().filter_map(|(name, metric, _)| {
                let values = values(*metric, &mut summaries, &snapshots)?;
                let name = name.clone();
                Some(Series { name, values })
            });
            Chart {
                title: cx.t(plan.title),
                is_of_stages: false,
                unit: plan.lines.first().map_or(Unit::Count, |line| line.1.unit),
                start_ms: range.start_s.saturating_mul(1000).min(i64::MAX / 2),
                step_ms: range.step_s * 1000,
                series: series.collect(),
                omitted: plan.omitted,
                omitted_text: cx.t1("ui.omitted_lines", format::count(plan.omitted)),
                empty_text: cx.t(empty_text),
            }
        });
        charts.collect()
    }
}

/// Takes the summaries of one line: its own and, for a sparse metric, those of its unknown values.
fn values(
    metric: Metric,
    summaries: &mut impl Iterator<Item = Vec<Summary>>,
    snapshots: &[Summary],
) -> Option<Vec<Option<f64>>> {
    let own = summaries.next()?;
    let unknown = if metric.is_sparse() {
        summaries.next()?
    } else {
        vec![Summary::default(); own.len()]
    };
    let steps = own.iter().zip(snapshots).zip(unknown);
    let values =
        steps.map(|((own, all), unknown)| metric.value(*own, all.samples - unknown.samples));
    Some(values.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_value_is_a_gap_and_an_absent_one_is_zero() {
        let steps = |counts: [f64; 4]| {
            Vec::from(counts.map(|samples| Summary {
                total: 6.0 * samples,
                peak: 6.0,
                samples,
            }))
        };
        let snapshots = steps([0.0, 2.0, 2.0, 2.0]);
        let stored = [steps([0.0, 0.0, 0.0, 1.0]), steps([0.0, 0.0, 2.0, 1.0])];
        let values = values(Metric::RECORDS_IN, &mut stored.into_iter(), &snapshots);
        assert_eq!(values.unwrap(), [None, Some(0.0), None, Some(6.0)]);
    }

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
