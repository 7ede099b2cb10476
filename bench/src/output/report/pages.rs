//! The HTML pages of `produce`, `e2e`, `consume` and `latency`.

use anyhow::Result;
use ringlog_node_cli::escape_control;
use ringlog_node_cli::html::{self, Figure, LineChart, Page, Scale, Series};
use ringlog_node_cli::units::{duration, number, thousands};

use super::sections::{self, Facts, LatencyRow, mb_per_s_points};
use super::{ConsumeReport, CpuReport, LatencyReport, ProduceReport, RateReport, mode_text};
use crate::agents;
use crate::measurement::latencies::Latencies;
use crate::measurement::latency_log::LatencySummary;
use crate::output::outputs::Report;

fn rate_figure(label: &str, rate: &RateReport) -> Figure {
    let note = format!("{} records/s", number(rate.records_per_s));
    Figure::new(label, format!("{} MB/s", number(rate.mb_per_s)), note)
}

fn latency_figure(name: &str, summary: &LatencySummary) -> Figure {
    let note = format!(
        "p50 {}, p99.9 {}",
        duration(summary.p50),
        duration(summary.p999)
    );
    Figure::new(&format!("{name} p99"), duration(summary.p99), note)
}

fn cpu_figure(cpu: &CpuReport) -> Option<Figure> {
    let (cost, cores) = cpu.broker_ms_per_mb.zip(cpu.broker_cores)?;
    let value = format!("{} ms/MB", number(cost));
    Some(Figure::new(
        "Broker CPU",
        value,
        format!("{cores:.2} cores"),
    ))
}

fn limit_text(limit: f64, share: f64) -> String {
    format!(
        "{} MB/s; this run reached {:.0} %",
        number(limit),
        100.0 * share
    )
}

impl Report for ProduceReport {
    fn page(&self) -> Result<Page> {
        let settings = &self.settings;
        let title = match self.end_to_end {
            Some(_) => "End-to-end benchmark",
            None => "Produce benchmark",
        };
        let mut facts = Vec::from_iter(self.workload.as_ref().map(ToString::to_string));
        facts.extend([
            settings.partitions_text(),
            format!("{}-byte records", settings.record_size),
            format!("acks={}", settings.acks),
            mode_text(self.mode).to_owned(),
            self.offered_text(),
        ]);
        let mut page = sections::new_page(title, &facts);
        page.verdict(&self.invalid, &self.warnings);
        page.figures(self.figures());
        page.facts([
            ("Limited by", escape_control(&self.limited_by.text)),
            ("Try next", self.limited_by.advice.clone()),
        ]);
        sections::explanation(&mut page, &self.explanation);
        sections::baseline(&mut page, &self.baseline);
        self.throughput_section(&mut page)?;
        sections::latency(&mut page, &self.latency_rows(), &self.latencies)?;
        if let Some(shape) = &self.shape {
            shape.add_topics_to(&mut page);
        }
        if let Some(counts) = &self.counts {
            counts.add_to(&mut page);
        }
        agents::section(&mut page, &self.agents);
        sections::broker_time(&mut page, &self.broker_profiles, &self.broker_stages)?;
        sections::settings(&mut page, self.settings_facts());
        sections::host(&mut page, &self.host);
        Ok(page)
    }

    fn latencies(&self) -> Option<&Latencies> {
        Some(&self.latencies)
    }

    fn stacks(&self) -> &str {
        &self.stacks
    }
}

impl ProduceReport {
    fn offered_text(&self) -> String {
        let text = |rate| format!("{} records/s offered", thousands(rate));
        self.settings.rate.map_or("full speed".to_owned(), text)
    }

    fn figures(&self) -> Vec<Figure> {
        let mut figures = vec![rate_figure("Produced", &self.rate)];
        let record = latency_figure("Record", &self.record_us);
        match &self.end_to_end {
            Some(read) => figures.extend([
                rate_figure("Consumed", &read.consumed),
                record,
                latency_figure("End-to-end", &read.end_to_end_us),
            ]),
            None => {
                figures.extend([record, latency_figure("Batch", &self.batch_us)]);
                figures.extend(cpu_figure(&self.cpu));
            }
        }
        figures
    }

    fn throughput_section(&self, page: &mut Page) -> Result<()> {
        let (read, settings) = (self.end_to_end.as_ref(), &self.settings);
        let mut series = vec![Series::new("produced", mb_per_s_points(&self.timeline))];
        series
            .extend(read.map(|it| Series::new("consumed", mb_per_s_points(&it.consumed_timeline))));
        let offered = settings
            .rate
            .map(|rate| rate as f64 * settings.record_size as f64 / 1e6);
        let disk_limit = self.raw.append_limit().map(|it| it / self.copies());
        let chart = LineChart {
            title: "Throughput (MB/s)",
            x_label: "seconds",
            x: Scale::Linear,
            y: Scale::Linear,
            series: &series,
            level: (offered.map(|it| ("offered", it))).or(disk_limit.map(|it| ("disk limit", it))),
        };
        page.heading("Throughput");
        page.chart(chart.draw()?);
        let (count, seconds) = (thousands(self.rate.records), self.rate.elapsed_s);
        let mut facts = vec![
            ("Records", format!("{count} in {seconds:.2} s")),
            (
                "Batches",
                format!("{:.1} records on average", self.records_per_batch),
            ),
        ];
        facts.extend(
            self.slowest_tenth
                .map(|it| ("Slowest tenth", it.to_string())),
        );
        facts.extend(self.steady.map(|it| ("Steady state", it.to_string())));
        facts.extend(self.trials_text().map(|it| ("Trials", it)));
        facts.extend(self.compression_text().map(|it| ("Compression", it)));
        facts.extend(self.ended_by.clone().map(|reason| ("Stopped by", reason)));
        facts.extend(
            self.transactions
                .as_ref()
                .map(|it| ("Transactions", it.to_string())),
        );
        facts.extend(read.map(|it| ("Lag", it.lag_text())));
        facts.extend(self.backlog.map(|it| ("Backlog", it.to_string())));
        facts.extend(
            self.verified
                .as_ref()
                .map(|it| ("Verification", it.verdict_text())),
        );
        facts.extend(
            self.disk_limit_texts()
                .into_iter()
                .map(|it| ("Disk limit", it)),
        );
        let loopback = self.raw.loopback_mb_per_s.map(|it| it / self.copies());
        facts.extend(loopback.map(|it| ("Loopback", limit_text(it, self.rate.mb_per_s / it))));
        facts.extend(sections::cpu_facts(&self.cpu));
        page.facts(facts);
        Ok(())
    }

    fn latency_rows(&self) -> Vec<LatencyRow<'_>> {
        let (record, end_to_end) = match self.settings.rate {
            Some(_) => (
                "From when a record was due to its acknowledgement.",
                "From when a record was due until a consumer received it.",
            ),
            None => (
                "From opening a record's batch to its acknowledgement. At full speed this is \
                 mostly time in the producer's buffer.",
                "From passing a record to the producer until a consumer received it.",
            ),
        };
        let read = self.end_to_end.as_ref();
        let read = read.map(|it| LatencyRow::new("end to end", end_to_end, &it.end_to_end_us));
        let mut rows = Vec::from_iter(read);
        let batch = "From sending a batch to its acknowledgement.";
        rows.push(LatencyRow::new("record", record, &self.record_us));
        rows.push(LatencyRow::new("batch", batch, &self.batch_us));
        if let Some(it) = &self.transactions {
            let whole = "From a transaction's first record to the end of its commit.";
            rows.push(LatencyRow::new("commit", "The commit call.", &it.commit_us));
            rows.push(LatencyRow::new("transaction", whole, &it.transaction_us));
        }
        rows
    }

    fn settings_facts(&self) -> Facts {
        let settings = &self.settings;
        let mut facts = Vec::from_iter(
            self.workload
                .as_ref()
                .map(|it| ("Workload", it.to_string())),
        );
        facts.extend(self.shape_facts());
        facts.extend([
            ("Broker", self.broker.clone()),
            ("Durability", mode_text(self.mode).to_owned()),
            ("Limits", self.sizing.to_string()),
            ("Partitions", settings.partitions_text()),
            ("Record size", format!("{} bytes", settings.record_size)),
            ("Rate", self.offered_text()),
            ("Producers", settings.producers.to_string()),
        ]);
        let read = self.end_to_end.as_ref();
        facts.extend(read.map(|it| ("Consumers", it.consumers_text())));
        facts.extend(sections::topic_fact(
            self.replication_factor,
            &settings.topic_config,
        ));
        facts.extend(sections::producer_facts(settings));
        let nodes = self.nodes.iter();
        facts.extend(nodes.map(|it| ("Node", format!("{}: {it}", it.node_id))));
        facts
    }
}

impl Report for ConsumeReport {
    fn page(&self) -> Result<Page> {
        let mut facts = vec![self.topic.clone()];
        facts.extend(self.is_cold.then(|| "cold read".to_owned()));
        let mut page = sections::new_page("Consume benchmark", &facts);
        page.verdict(&self.invalid, &self.warnings);
        let seconds = format!("in {:.2} s", self.rate.elapsed_s);
        let mut figures = vec![
            rate_figure("Consumed", &self.rate),
            Figure::new("Records", thousands(self.rate.records), seconds),
        ];
        figures.extend(cpu_figure(&self.cpu));
        page.figures(figures);
        page.heading("Throughput");
        let series = [Series::new("consumed", mb_per_s_points(&self.timeline))];
        page.chart(html::lines_over_time("Throughput (MB/s)", &series)?);
        let mut facts = vec![("Verification", self.verdict_text())];
        facts.extend(
            self.fetch_path_bytes
                .map(|it| ("Served from", it.to_string())),
        );
        let loopback = self.loopback_mb_per_s;
        facts.extend(loopback.map(|it| ("Loopback", limit_text(it, self.rate.mb_per_s / it))));
        facts.extend(sections::cpu_facts(&self.cpu));
        page.facts(facts);
        if !self.fetch_percentile_curve.is_empty() || !self.broker_profiles.is_empty() {
            page.heading("Fetch requests");
        }
        if !self.fetch_percentile_curve.is_empty() {
            let series = [Series::new("Fetch", self.fetch_percentile_curve.clone())];
            let title = "Time in the broker by percentile, including waits for records";
            page.chart(html::percentile_curve(title, &series)?);
        }
        sections::broker_time(&mut page, &self.broker_profiles, &self.broker_stages)?;
        let group = self.group.as_deref().unwrap_or("none (manual assignment)");
        let facts = vec![
            ("Broker", self.broker.clone()),
            ("Topic", self.topic.clone()),
            ("Consumers", self.consumers.to_string()),
            ("Group", group.to_owned()),
        ];
        sections::settings(&mut page, facts);
        self.host
            .iter()
            .for_each(|host| sections::host(&mut page, host));
        Ok(page)
    }
}

impl Report for LatencyReport {
    fn page(&self) -> Result<Page> {
        let facts = [
            "one record at a time".to_owned(),
            format!("{}-byte records", self.record_size),
            format!("acks={}", self.acks),
            mode_text(self.mode).to_owned(),
        ];
        let mut page = sections::new_page("Latency benchmark", &facts);
        page.verdict(&self.invalid, &self.warnings);
        page.figures(vec![
            latency_figure("Acknowledged", &self.acknowledged_us),
            latency_figure("Consumed", &self.consumed_us),
            Figure::new("Records", thousands(self.acknowledged_us.count), ""),
        ]);
        sections::explanation(&mut page, &self.explanation);
        sections::baseline(&mut page, &self.baseline);
        let (acknowledged, consumed) = (Some(&self.acknowledged_us), Some(&self.consumed_us));
        let rows = [
            (
                "acknowledged",
                "From sending a record to its acknowledgement.",
                acknowledged,
            ),
            (
                "consumed",
                "From sending a record until it was read.",
                consumed,
            ),
            (
                "TCP echo",
                "Baseline: a round trip over loopback.",
                self.echo_us.as_ref(),
            ),
            (
                "write",
                "Baseline: a direct write of 4 KiB.",
                self.write_us.as_ref(),
            ),
            (
                "write + flush",
                "Baseline: that write and a flush.",
                self.write_flush_us.as_ref(),
            ),
        ];
        let rows = rows.map(|(name, meaning, it)| Some(LatencyRow::new(name, meaning, it?)));
        let rows: Vec<LatencyRow<'_>> = rows.into_iter().flatten().collect();
        sections::latency(&mut page, &rows, &self.latencies)?;
        let points = self.timeline.iter().map(|it| [it.t_s, it.records_per_s]);
        let series = [Series::new("round trips", points)];
        page.chart(html::lines_over_time("Throughput (records/s)", &series)?);
        sections::broker_time(&mut page, &self.broker_profiles, &[])?;
        let mut facts = vec![
            ("Broker", self.broker.clone()),
            ("Durability", mode_text(self.mode).to_owned()),
            ("Record size", format!("{} bytes", self.record_size)),
            ("acks", self.acks.clone()),
            ("Steal time", format!("{:.1} %", self.steal_percent)),
        ];
        facts.extend(sections::topic_fact(
            self.replication_factor,
            &self.topic_config,
        ));
        sections::settings(&mut page, facts);
        sections::host(&mut page, &self.host);
        Ok(page)
    }

    fn latencies(&self) -> Option<&Latencies> {
        Some(&self.latencies)
    }
}
