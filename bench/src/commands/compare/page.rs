//! `--html` and `--svg`: the comparison as charts.

use anyhow::{Context, Result};
use ringlog_node_cli::html::{self, Page, RatioBar, Series};
use serde_json::Value;

use super::figures::Figure;
use super::options::Named;
use super::results::{Comparison, Row, WorkloadResult};
use super::tables::{self, Table};
use super::warnings;
use crate::measurement::statistics::rounded;

const METHOD: &str = "The brokers take turns, and each round starts with the next one. Every run \
    uses a new topic and acks=all. It starts after the started brokers have removed the previous \
    run's files and the page cache has been flushed. Power-safe is Ringlog's default and Kafka's \
    flush.messages=1. Kill-safe is Ringlog's flush.before.ack=false and Kafka's default.";

/// The figures that share a chart of ratios.
const GROUPS: [(&str, &[Figure]); 3] = [
    (
        "Throughput",
        &[
            Figure::MbPerS,
            Figure::FetchMbPerS,
            Figure::FirstReadMbPerS,
            Figure::AcceptedPerS,
            Figure::CommitsPerS,
            Figure::TransactionsPerS,
        ],
    ),
    (
        "Broker CPU",
        &[
            Figure::CpuMsPerMb,
            Figure::FetchCpuMsPerMb,
            Figure::ProduceAndReadCpuMsPerMb,
            Figure::AcceptedCpuUs,
            Figure::IdleCpuPercent,
        ],
    ),
    (
        "p99 latency",
        &[
            Figure::BatchP99Ms,
            Figure::EndToEndP99Ms,
            Figure::AcknowledgedP99Ms,
        ],
    ),
];

/// For each latency figure, its key in a report's `percentile_curves` and the chart's title.
const CURVES: [(Figure, &str, &str); 3] = [
    (Figure::BatchP99Ms, "batch", "Batch latency"),
    (Figure::EndToEndP99Ms, "end_to_end", "End-to-end latency"),
    (
        Figure::AcknowledgedP99Ms,
        "acknowledged",
        "Acknowledgement latency",
    ),
];

pub(super) fn html(comparison: &Comparison) -> Result<String> {
    let title = Vec::from_iter(comparison.names()).join(" vs. ");
    let host = &comparison.host;
    let names = Vec::from_iter(comparison.workloads.iter().map(|it| it.name.as_str()));
    let flaws = warnings::by_kind(comparison.invalid_runs(), &names);
    let mut subtitle = format!("Measured on {} cores, {}", host.core_count, host.cpu_model);
    if !flaws.is_empty() {
        subtitle += " · some runs were invalid; see the notes below the charts";
    }
    let mut page = Page::new(&title, &subtitle);
    let rows = comparison.rows();
    for (group, figures) in GROUPS {
        let is_in_group = |row: &&Row| row.figure.is_some_and(|it| figures.contains(&it));
        let rows = rows.iter().filter(is_in_group);
        let bars = ratio_bars(comparison, rows.map(|row| (row.title.clone(), row)));
        if !bars.is_empty() {
            let title = format!("{group}: {}", relation(comparison));
            page.chart(html::ratio_bars(&title, &bars)?);
        }
    }
    page.verdict(
        &flaws,
        &warnings::by_kind(comparison.other_warnings(), &names),
    );
    page.heading("All figures");
    page.paragraph(&tables::legend(comparison, "those with *"));
    for (title, figures) in tables::figures(comparison) {
        page.subheading(&title);
        page.table(table(figures));
    }
    for workload in &comparison.workloads {
        workload_section(&mut page, comparison, workload)?;
    }
    page.heading("Host and settings");
    page.facts(tables::setup(comparison));
    page.paragraph(METHOD);
    page.table(table(tables::commands(comparison)));
    if !comparison.exclusions.is_empty() {
        page.heading("Exclusions");
    }
    for exclusion in warnings::by_kind(comparison.exclusions.iter(), &names) {
        page.paragraph(&exclusion);
    }
    page.to_html()
}

/// Returns one chart of the `chosen` ratios or else the main ones, or `None` if there are none.
pub(super) fn svg(comparison: &Comparison, chosen: &[Named<Figure>]) -> Result<Option<String>> {
    let rows = comparison.rows();
    let labelled = match chosen {
        [] => main_rows(&rows),
        _ => (chosen.iter().map(|it| chosen_row(&rows, it))).collect::<Result<_>>()?,
    };
    let bars = ratio_bars(comparison, labelled.into_iter());
    if bars.is_empty() {
        return Ok(None);
    }
    let chart = html::ratio_bars(&relation(comparison), &bars)?;
    Ok(Some(chart.standalone_svg()))
}

fn main_rows(rows: &[Row]) -> Vec<(String, &Row)> {
    let mut labelled = Vec::new();
    for (group, figures) in GROUPS {
        for row in rows {
            // The variants of the basic workloads would double the height of the chart.
            let is_basic = ["defaults", "power-safe", "kill-safe"].contains(&row.workload.as_str());
            let is_shown = |it| figures.contains(&it) && (is_basic || it != Figure::CpuMsPerMb);
            if row.figure.is_some_and(is_shown) {
                labelled.push((format!("{group}: {}", row.title), row));
            }
        }
    }
    labelled
}

fn chosen_row<'a>(rows: &'a [Row], chosen: &Named<Figure>) -> Result<(String, &'a Row)> {
    let (name, label) = (&chosen.name, chosen.value.label());
    let is_chosen = |row: &&Row| row.workload == *name && row.figure == Some(chosen.value);
    let row = rows
        .iter()
        .find(is_chosen)
        .filter(|it| !it.ratios.is_empty());
    let row = row.with_context(|| format!("--svg-rows: {name} has no ratio for `{label}`"))?;
    let without_unit = label.split(" (").next().unwrap_or(label);
    Ok((format!("{without_unit}: {}", row.title), row))
}

fn relation(comparison: &Comparison) -> String {
    let names = Vec::from_iter(comparison.contenders()).join(", ");
    format!("{names} relative to {}", comparison.baseline)
}

fn ratio_bars<'a>(
    comparison: &Comparison,
    rows: impl Iterator<Item = (String, &'a Row)>,
) -> Vec<RatioBar> {
    let has_several = comparison.contenders().count() > 1;
    let mut bars = Vec::new();
    for (label, row) in rows {
        bars.extend(comparison.contenders().filter_map(|name| {
            let ratio = row.ratios.get(name)?;
            Some(RatioBar {
                label: if has_several {
                    format!("{label} ({name})")
                } else {
                    label.clone()
                },
                ratio: ratio.median,
                low: ratio.min,
                high: ratio.max,
                is_higher_better: row.figure?.is_higher_better(),
            })
        }));
    }
    bars
}

/// Shows throughput over time for a workload at full speed, and otherwise the percentile curve. At
/// full speed, latency mostly measures the client's queue.
fn workload_section(
    page: &mut Page,
    comparison: &Comparison,
    workload: &WorkloadResult,
) -> Result<()> {
    let has = |figure| workload.figures.contains(&figure);
    let (figure_of_rate, timeline) = if has(Figure::FetchMbPerS) {
        (Figure::FetchMbPerS, "/verified/timeline")
    } else if has(Figure::AcceptedPerS) {
        (Figure::AcceptedPerS, "/verified/timeline")
    } else {
        (Figure::MbPerS, "/timeline")
    };
    let curve = CURVES
        .into_iter()
        .find(|(figure, ..)| has(*figure) && !has(Figure::MbPerS));
    let figure = curve.map_or(figure_of_rate, |(figure, ..)| figure);
    let (mut series, mut headlines) = (Vec::new(), Vec::new());
    for name in comparison.names() {
        let Some((value, report)) = median_run(workload.reports_of(name), figure) else {
            continue;
        };
        let points = match curve {
            Some((_, key, _)) => points(&report["percentile_curves"][key], ["/0", "/1"]),
            None => points(
                report.pointer(timeline).unwrap_or(&Value::Null),
                ["/t_s", "/mb_per_s"],
            ),
        };
        series.push(Series::new(name, points));
        let value = rounded(value, value);
        headlines.push(html::Figure::new(name, value, figure.label()));
    }
    if series.iter().all(|series| series.points.is_empty()) {
        return Ok(());
    }
    page.heading(&workload.title);
    page.figures(headlines);
    page.chart(match curve {
        Some((.., title)) => {
            html::percentile_curve(&format!("{title} in each broker's median run"), &series)?
        }
        None => html::lines_over_time("Throughput in each broker's median run (MB/s)", &series)?,
    });
    Ok(())
}

/// Returns the run with the median figure; of an even number, the higher of the middle two.
fn median_run(reports: &[Value], figure: Figure) -> Option<(f64, &Value)> {
    let runs = reports
        .iter()
        .filter_map(|it| Some((figure.published(it)?, it)));
    let mut runs: Vec<_> = runs.collect();
    runs.sort_by(|first, second| first.0.total_cmp(&second.0));
    runs.get(runs.len() / 2).copied()
}

/// Reads two numbers from each element of a JSON array.
fn points(array: &Value, [x, y]: [&str; 2]) -> Vec<[f64; 2]> {
    let point = |it: &Value| Some([it.pointer(x)?.as_f64()?, it.pointer(y)?.as_f64()?]);
    let elements = array.as_array().into_iter().flatten();
    elements.filter_map(point).collect()
}

fn table(table: Table) -> html::Table {
    let mut converted = html::Table::new(table.headings);
    for row in table.rows {
        converted.row(row.iter().map(tables::Cell::starred));
    }
    converted
}
