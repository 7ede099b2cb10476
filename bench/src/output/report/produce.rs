//! The text of `produce` and `e2e`, and the figures that their report derives.

use std::fmt::{self, Display, Formatter};

use ringlog_node_cli::units::{duration, plural, thousands};

use super::{
    ACHIEVED_SHARE_MIN, ProduceReport, change_lines, explanation_lines, host_lines, latency_head,
    latency_line, line, list_lines, loopback_line, mode_text, topic_lines, warning_lines,
    wrapped_lines,
};
use crate::limits::appends::{APPEND_SIZE, KILL_SAFE_FLUSH_INTERVAL};
use crate::measurement::latency_log::LatencySummary;
use crate::measurement::stages;
use crate::options::AckClass;
use crate::output::bottleneck;

impl Display for ProduceReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.result_lines(f)?;
        if self.is_detailed {
            writeln!(f)?;
        }
        self.rate_lines(f)?;
        self.resource_lines(f)?;
        if let Some(counts) = &self.counts {
            writeln!(f, "\n{counts}")?;
        }
        if let Some(workload) = &self.workload {
            wrapped_lines(f, "workload", &workload.to_string())?;
        }
        for (name, text) in self.shape_facts() {
            wrapped_lines(f, &name.to_lowercase(), &text)?;
        }
        if self.is_detailed {
            self.load_lines(f)?;
            self.detail_lines(f)?;
        } else {
            self.brief_lines(f)?;
        }
        self.kept.iter().try_for_each(|it| line(f, "kept", it))
    }
}

fn latency_text(name: &str, of: &LatencySummary) -> String {
    let [p50, p99, p999, max] = [of.p50, of.p99, of.p999, of.max].map(duration);
    match of.count {
        0..100 => format!("{name} p50 {p50}, max {max} ({} samples)", of.count),
        100..1000 => format!("{name} p50 {p50}, p99 {p99}, max {max}"),
        _ => format!("{name} p50 {p50}, p99 {p99}, p99.9 {p999}, max {max}"),
    }
}

impl ProduceReport {
    /// Prints the result, and whether it can be trusted.
    fn result_lines(&self, f: &mut Formatter<'_>) -> fmt::Result {
        warning_lines(f, &self.invalid, &[])?;
        if self.is_detailed {
            self.rate.throughput_line(f)?;
        } else {
            self.rate.brief_line(f)?;
        }
        // At full speed, a record's latency is mostly its wait in the producer's full buffer.
        let mut latencies = vec![match self.settings.rate {
            Some(_) => latency_text("record", &self.record_us),
            None => latency_text("batch", &self.batch_us),
        }];
        if let Some(read) = &self.end_to_end {
            latencies.push(latency_text("end to end", &read.end_to_end_us));
        }
        if let Some(transactions) = &self.transactions {
            latencies.push(latency_text("commit", &transactions.commit_us));
        }
        list_lines(f, "latency", &latencies)?;
        wrapped_lines(f, "limited by", &self.limited_by.text)?;
        wrapped_lines(f, "try next", &self.limited_by.advice)?;
        self.verified.iter().try_for_each(|it| it.verdict_line(f))?;
        change_lines(f, &self.baseline)?;
        let mut warnings = self.warnings.iter().filter(|it| !self.invalid.contains(it));
        warnings.try_for_each(|text| line(f, "WARNING", text))
    }

    fn resource_lines(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if self.is_detailed && self.mean_request.total_us > 0.0 {
            wrapped_lines(f, "stages", &self.mean_request.to_string())?;
        }
        let is_debug = self.host.build_profile.as_deref() == Some("debug");
        let build = if is_debug { "; a debug build" } else { "" };
        line(f, "CPU", format_args!("{}{build}", self.cpu))?;
        for node in &self.nodes {
            line(f, &format!("node {}", node.node_id), node)?;
        }
        if self.is_detailed && self.is_external && self.nodes.is_empty() {
            line(
                f,
                "nodes",
                "cores, memory and stages are unknown without Ringlog's metrics",
            )?;
        }
        for agent in &self.agents {
            wrapped_lines(f, "agent", &agent.to_string())?;
        }
        Ok(())
    }

    /// Prints the load, and the few details that can change how the result is read.
    fn brief_lines(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if let Some(read) = self.verified.as_ref().filter(|_| self.end_to_end.is_none()) {
            let mut warnings = read
                .warnings
                .iter()
                .filter(|it| !self.warnings.contains(it));
            warnings.try_for_each(|text| wrapped_lines(f, "read back", text))?;
        }
        if let Some(text) = self.explanation.alarm() {
            wrapped_lines(f, "slow requests", &text)?;
        }
        let settings = &self.settings;
        let (count, acks) = (settings.producers, &settings.acks);
        let (suffix, partitions) = (plural(count == 1), settings.partitions_text());
        let (mode, size) = (mode_text(self.mode), settings.record_size);
        let text = format!(
            "{count} producer{suffix}, acks={acks}, {partitions}, {mode}, {size}-byte records"
        );
        wrapped_lines(f, "load", &text)?;
        let findings = match self.host.tune_findings.len() {
            0 => String::new(),
            count => format!(
                ", and {count} finding{} of `tune check`",
                plural(count == 1)
            ),
        };
        line(
            f,
            "--details",
            format_args!("adds the settings, stages and percentiles{findings}"),
        )
    }

    fn detail_lines(&self, f: &mut Formatter<'_>) -> fmt::Result {
        line(f, "limits", &self.sizing)?;
        latency_head(f)?;
        latency_line(f, "batch", &self.batch_us)?;
        latency_line(f, "record", &self.record_us)?;
        if let Some(read) = &self.end_to_end {
            latency_line(f, "end to end", &read.end_to_end_us)?;
        }
        if let Some(transactions) = &self.transactions {
            latency_line(f, "commit", &transactions.commit_us)?;
            latency_line(f, "transaction", &transactions.transaction_us)?;
        }
        let (count, average) = (thousands(self.batch_us.count), self.records_per_batch);
        line(
            f,
            "batches",
            format_args!("{count}, with {average:.1} records on average"),
        )?;
        writeln!(f)?;
        stages::lines(f, &self.broker_stages)?;
        explanation_lines(f, &self.explanation, &self.broker_profiles)?;
        self.baseline_lines(f)?;
        host_lines(f, &self.host)?;
        match &self.verified {
            Some(read) if self.end_to_end.is_none() => write!(f, "\nverification\n{read}"),
            _ => Ok(()),
        }
    }

    pub(super) fn trials_text(&self) -> Option<String> {
        let trials = Vec::from_iter(self.producer_trials.iter().map(ToString::to_string));
        (!trials.is_empty()).then(|| trials.join(", "))
    }

    fn load_lines(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let settings = &self.settings;
        writeln!(f)?;
        line(f, "broker", &self.broker)?;
        let (partitions, size) = (settings.partitions_text(), settings.record_size);
        let mode = mode_text(self.mode);
        line(
            f,
            "topic",
            format_args!("{partitions}, {mode}, {size}-byte records"),
        )?;
        topic_lines(f, self.replication_factor, &settings.topic_config)?;
        if let Some(payload) = &settings.payload {
            wrapped_lines(f, "values", payload)?;
        }
        line(f, "producers", settings)?;
        if let Some(read) = &self.end_to_end {
            line(f, "consumers", read.consumers_text())?;
        }
        Ok(())
    }

    pub(super) fn compression_text(&self) -> Option<String> {
        let (ratio, codec) = (self.compression_ratio?, self.settings.compression);
        let sent = self.rate.mb_per_s / ratio;
        Some(format!(
            "{ratio:.2} to 1 with {codec}; {sent:.1} MB/s of batches"
        ))
    }

    /// Returns how often each record crosses loopback and is written to the disk.
    pub(crate) fn copies(&self) -> f64 {
        let local = self.replication_factor.filter(|_| !self.is_external);
        local.map_or(1.0, f64::from)
    }

    /// Returns a warning if the producers did not achieve a fixed rate.
    pub(crate) fn shortfall_warning(&self) -> Option<String> {
        let (share, option) = (self.achieved_share()?, self.rate_option());
        (share < ACHIEVED_SHARE_MIN).then(|| {
            format!(
                "the producers reached only {:.0} % of {option}; the latencies omit the records \
                 that were due but not yet sent at the end",
                (100.0 * share).floor()
            )
        })
    }

    /// Sets `limited_by`, and makes the explanation of the latency agree with it.
    pub(crate) fn name_limit(&mut self) {
        self.limited_by = bottleneck::of(self);
        let queued_for = Some(&self.limited_by).filter(|it| bottleneck::has_queue(it));
        self.explanation.defer_to(queued_for);
    }

    /// Computes the shares from the rate and the baselines.
    pub(crate) fn compare_with_baselines(&mut self) {
        let written = self.rate.mb_per_s * self.copies();
        let share_of = |limit: f64| written / limit.max(1e-9);
        self.share_of_appends = self.raw.append_limit().map(share_of);
        self.share_of_overwrites = self.raw.overwrite_limit().map(share_of);
        self.share_of_disk = self.raw.best_overwrite_mb_per_s().map(share_of);
        self.share_of_limit = self.raw.limit_mb_per_s().map(share_of);
    }

    pub(super) fn disk_limit_texts(&self) -> Vec<String> {
        let limits = [
            (
                "appends",
                self.raw.append_limit().zip(self.share_of_appends),
            ),
            (
                "overwrites",
                self.raw.overwrite_limit().zip(self.share_of_overwrites),
            ),
        ];
        let texts = limits.into_iter().filter_map(|(kind, measured)| {
            let (limit, share) = measured?;
            let (percent, mode) = (100.0 * share, mode_text(self.mode));
            let per_copy = self.replication_factor.map_or(String::new(), |copies| {
                format!(", {:.0} MB/s for {copies} copies", limit / self.copies())
            });
            Some(format!(
                "{limit:.0} MB/s of {mode} {kind}{per_copy}; this run reached {percent:.0} %"
            ))
        });
        texts.collect()
    }

    fn rate_lines(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if self.is_detailed {
            self.rate.records_line(f)?;
        }
        if let Some(text) = self.trials_text() {
            wrapped_lines(f, "trials", &text)?;
        }
        if let Some(tenth) = self.slowest_tenth.filter(|_| self.is_detailed) {
            line(f, "slowest tenth", tenth)?;
        }
        if let Some(fill) = self.steady {
            line(f, "steady state", fill)?;
        }
        if let Some(read) = &self.end_to_end {
            line(f, "consumed", &read.consumed)?;
            line(f, "lag", read.lag_text())?;
        }
        if let Some(shape) = &self.shape {
            list_lines(f, "by topic", &shape.topic_texts(self.is_detailed))?;
        }
        if let Some(backlog) = self.backlog {
            line(f, "backlog", backlog)?;
        }
        if let Some(transactions) = &self.transactions {
            line(f, "transactions", transactions)?;
        }
        // Overwrites are the limit only of a run that has beaten appends.
        let shows_all = self.is_detailed || self.share_of_appends > Some(1.0);
        for text in self
            .disk_limit_texts()
            .iter()
            .take(1 + usize::from(shows_all))
        {
            line(f, "disk limit", text)?;
        }
        if let Some(text) = self.compression_text() {
            line(f, "compression", text)?;
        }
        if let Some(disk) = self.disk {
            line(f, "disk bytes", disk)?;
        }
        if let Some(reason) = &self.ended_by {
            line(f, "stopped by", reason)?;
        }
        Ok(())
    }

    fn baseline_lines(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let rates = |rates: &[f64]| {
            let rates: Vec<String> = rates.iter().map(|rate| format!("{rate:.0}")).collect();
            format!("{} MB/s before and after the run", rates.join(" and "))
        };
        if let Some(files) = self.raw.append_files {
            let flushes = if self.mode == Some(AckClass::P.name()) {
                "after every append".to_owned()
            } else {
                format!("every {} MiB", KILL_SAFE_FLUSH_INTERVAL >> 20)
            };
            let size = APPEND_SIZE >> 10;
            line(f, "disk appends", rates(&self.raw.append_mb_per_s))?;
            line(
                f,
                "",
                format_args!("{size} KiB each to {files} new files, flushed {flushes}"),
            )?;
            line(f, "overwrites", rates(&self.raw.flushed_overwrite_mb_per_s))?;
            line(f, "", "the same writes and flushes, to written blocks")?;
        }
        if !self.raw.disk_mb_per_s.is_empty() {
            line(f, "unflushed", rates(&self.raw.disk_mb_per_s))?;
            line(f, "", "overwrites of 1 MiB, 16 in flight")?;
        }
        if let Some(LatencySummary { p50, p99, .. }) = &self.raw.append_128k_us {
            line(
                f,
                "write + flush",
                format_args!("128 KiB: p50 {p50:.0} us, p99 {p99:.0} us"),
            )?;
        }
        let sent = self.rate.mb_per_s * self.copies();
        loopback_line(f, self.raw.loopback_mb_per_s, sent)
    }
}
