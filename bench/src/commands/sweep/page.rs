//! The HTML page of a sweep.

use anyhow::Result;
use ringlog_node_cli::html::{self, Figure, LineChart, Page, Scale, Series, StackedBar, Table};
use ringlog_node_cli::units::{duration, number, thousands};

use super::report::{COLUMNS, SweepReport, WorkloadResult, run_text};
use super::search::PRECISION;
use crate::output::outputs::Report;
use crate::output::report::{ACHIEVED_SHARE_MIN, ProduceReport, mode_text, sections};

/// More lines than this are spread over several charts.
const LINES_PER_CHART: usize = 6;

impl Report for SweepReport {
    fn page(&self) -> Result<Page> {
        let facts = [self.bound_text(), mode_text(self.mode).to_owned()];
        let mut page = sections::new_page("Highest rate under a latency bound", &facts);
        page.verdict(&self.invalid, &self.warnings);
        self.summary(&mut page)?;
        self.search_sections(&mut page)?;
        self.setup_sections(&mut page);
        Ok(page)
    }
}

impl SweepReport {
    /// Adds the steps, and the details of the runs that decided each result.
    pub(super) fn search_sections(&self, page: &mut Page) -> Result<()> {
        self.steps_section(page)?;
        page.heading("At each workload's rate");
        page.paragraph("Each line is the highest step that passed or, if none did, the last one.");
        let curves = self.run_series(|run| {
            let curve = run.latencies.percentile_curves.get(self.bounded_latency);
            curve.cloned().unwrap_or_default()
        });
        for series in curves.chunks(LINES_PER_CHART) {
            page.chart(html::percentile_curve("Latency by percentile", series)?);
        }
        let rates = self.run_series(|run| sections::mb_per_s_points(&run.timeline));
        for series in rates.chunks(LINES_PER_CHART) {
            page.chart(html::lines_over_time("Throughput (MB/s)", series)?);
        }
        if let Some((result, run)) = self.featured() {
            page.heading("Explanation of p99.9");
            page.paragraph(&format!(
                "For {}: {}",
                run_text(result, run),
                run.explanation.text
            ));
            sections::broker_time(page, &run.broker_profiles, &run.broker_stages)?;
        }
        Ok(())
    }

    pub(super) fn setup_sections(&self, page: &mut Page) {
        let mut facts = vec![
            ("Broker", self.broker.clone()),
            ("Broker version", self.broker_version_text().to_owned()),
            ("Version of bench", self.bench_version.to_owned()),
        ];
        facts.extend(self.mode.map(|it| ("Durability", it.to_owned())));
        facts.extend(sections::topic_fact(
            self.replication_factor,
            &self.settings.topic_config,
        ));
        facts.extend(sections::producer_facts(&self.settings));
        let read = self.featured().and_then(|(_, run)| run.end_to_end.as_ref());
        facts.extend(read.map(|it| ("Consumers", it.consumers_text())));
        facts.extend(self.assumptions().iter().map(|it| ("Assumed", it.clone())));
        facts.push(("Each step", format!("{} s", self.step_s)));
        sections::settings(page, facts);
        sections::host(page, &self.host);
    }

    fn summary(&self, page: &mut Page) -> Result<()> {
        for text in self.results.iter().filter_map(WorkloadResult::scale_text) {
            page.paragraph(&format!("Within the bound, {text}."));
        }
        let best = self
            .featured()
            .and_then(|(it, _)| Some((it.workload, it.highest?)));
        let Some((workload, step)) = best else {
            page.warnings(&["No rate that was tried met the bound.".to_owned()]);
            return Ok(());
        };
        let (rate, p50) = (thousands(step.offered_per_s), duration(step.latency_us.p50));
        let scale = (step.scale).map(|it| Figure::new("Highest scale", number(it), "of the peak"));
        let figures = [
            Figure::new(
                "Highest throughput",
                format!("{} MB/s", number(step.mb_per_s)),
                workload.to_string(),
            ),
            Figure::new("Records per second", rate, ""),
            Figure::new(
                "p99 latency",
                duration(step.latency_us.p99),
                format!("p50 {p50}"),
            ),
        ];
        page.figures(scale.into_iter().chain(figures).collect());
        let mut table = Table::new(COLUMNS);
        self.results
            .iter()
            .for_each(|result| table.row(result.cells()));
        page.table(table);
        if self.results.len() > 1 {
            let bar = |result: &WorkloadResult| StackedBar {
                label: result.workload.to_string(),
                parts: vec![(String::new(), result.highest.map_or(0.0, |it| it.mb_per_s))],
            };
            let bars: Vec<StackedBar> = self.results.iter().map(bar).collect();
            page.chart(html::stacked_bars(
                "Highest throughput (MB/s)",
                &bars,
                number,
            )?);
        }
        Ok(())
    }

    fn steps_section(&self, page: &mut Page) -> Result<()> {
        page.heading("Search");
        let kind = self.settings.shape.as_ref().map_or("fixed", |_| "scaled");
        page.paragraph(&format!(
            "Each step is a separate run at a {kind} rate. It passes if it achieves at least \
             {:.0} % of that rate with a {}, measured from when each record was due. The search \
             narrows the limit to {:.0} %.",
            100.0 * ACHIEVED_SHARE_MIN,
            self.bound_text(),
            100.0 * (PRECISION - 1.0)
        ));
        let mut table = Table::new(["Workload", "Offered/s", "Achieved/s", "p99", "Result"]);
        let mut series = Vec::new();
        for result in &self.results {
            let mut steps = result.steps.clone();
            steps.sort_by_key(|step| step.offered_per_s);
            let mut name = result.workload.to_string();
            let points = steps
                .iter()
                .map(|it| [it.offered_per_s as f64, it.latency_us.p99]);
            series.push(Series::new(&name, points));
            for step in steps {
                table.row([
                    std::mem::take(&mut name),
                    step.scale_prefix() + &thousands(step.offered_per_s),
                    number(step.records_per_s),
                    duration(step.latency_us.p99),
                    step.verdict.text().to_owned(),
                ]);
            }
        }
        for series in series.chunks(LINES_PER_CHART) {
            let chart = LineChart {
                title: "p99 latency by offered rate",
                x_label: "records per second",
                x: Scale::Logarithmic,
                y: Scale::Latency,
                series,
                level: Some(("bound", self.p99_bound_us)),
            };
            page.chart(chart.draw()?);
        }
        page.table(table);
        Ok(())
    }

    fn run_series(&self, points: impl Fn(&ProduceReport) -> Vec<[f64; 2]>) -> Vec<Series> {
        let series = |result: &WorkloadResult| {
            let points = points(result.run.as_ref()?);
            Some(Series::new(&result.workload.to_string(), points))
        };
        self.results.iter().filter_map(series).collect()
    }
}
