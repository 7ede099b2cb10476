//! The text of `produce` and `e2e`, and the figures that their report derives.

use std::fmt::{self, Display, Formatter};

use super::{
    ACHIEVED_SHARE_MIN, ProduceReport, change_lines, explanation_lines, host_lines, latency_head,
    latency_line, line, loopback_line, mode_text, topic_lines, warning_lines, wrapped_lines,
};
use crate::limits::appends::{APPEND_SIZE, KILL_SAFE_FLUSH_INTERVAL};
use crate::measurement::latency_log::LatencySummary;
use crate::measurement::stages;
use crate::options::AckClass;
use crate::output::html::units::thousands;

impl Display for ProduceReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        warning_lines(f, &self.invalid, &self.warnings)?;
        self.load_lines(f)?;
        writeln!(f)?;
        self.rate_lines(f)?;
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
        if let Some(text) = self.compression_text() {
            line(f, "compression", text)?;
        }
        line(f, "CPU", self.cpu)?;
        for agent in &self.agents {
            wrapped_lines(f, "agent", &agent.to_string())?;
        }
        writeln!(f)?;
        if let Some(counts) = &self.counts {
            writeln!(f, "{counts}")?;
        }
        stages::lines(f, &self.broker_stages)?;
        explanation_lines(f, &self.explanation, &self.broker_profiles)?;
        self.baseline_lines(f)?;
        host_lines(f, &self.host)?;
        change_lines(f, &self.baseline)?;
        match &self.verified {
            Some(verified) if self.end_to_end.is_some() => verified.verdict_line(f)?,
            Some(verified) => write!(f, "\nverification\n{verified}")?,
            None => {}
        }
        if let Some(kept) = &self.kept {
            line(f, "kept", kept)?;
        }
        Ok(())
    }
}

impl ProduceReport {
    fn load_lines(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let settings = &self.settings;
        if let Some(workload) = &self.workload {
            wrapped_lines(f, "workload", &workload.to_string())?;
        }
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
        line(f, "limits", &self.sizing)
    }

    pub(super) fn compression_text(&self) -> Option<String> {
        let (ratio, codec) = (self.compression_ratio?, self.settings.compression);
        let sent = self.rate.mb_per_s / ratio;
        Some(format!(
            "{ratio:.2} to 1 with {codec}; {sent:.1} MB/s of batches"
        ))
    }

    /// Returns how often each record crosses loopback and is written to the disk.
    pub(super) fn copies(&self) -> f64 {
        let local = self.replication_factor.filter(|_| !self.is_external);
        local.map_or(1.0, f64::from)
    }

    /// Returns a warning if the producers did not achieve a fixed rate.
    pub(crate) fn shortfall_warning(&self) -> Option<String> {
        let share = self.rate.records_per_s / self.settings.rate? as f64;
        (share < ACHIEVED_SHARE_MIN).then(|| {
            format!(
                "the producers reached only {:.0} % of --rate; the latencies omit the records that \
             were due but not yet sent at the end",
                (100.0 * share).floor()
            )
        })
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
        self.rate.fmt_lines(f)?;
        if let Some(tenth) = self.slowest_tenth {
            line(f, "slowest tenth", tenth)?;
        }
        if let Some(fill) = self.steady {
            line(f, "steady state", fill)?;
        }
        if let Some(read) = &self.end_to_end {
            line(f, "consumed", &read.consumed)?;
            line(f, "lag", read.lag_text())?;
        }
        if let Some(backlog) = self.backlog {
            line(f, "backlog", backlog)?;
        }
        if let Some(transactions) = &self.transactions {
            line(f, "transactions", transactions)?;
        }
        for text in self.disk_limit_texts() {
            line(f, "disk limit", text)?;
        }
        line(f, "limited by", &self.limited_by.text)?;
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
            let flushes = match self.mode == Some(AckClass::P.name()) {
                true => "after every append".to_owned(),
                false => format!("every {} MiB", KILL_SAFE_FLUSH_INTERVAL >> 20),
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
