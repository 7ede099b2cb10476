//! The report of `bench replay`. A field that `bench produce` also has means the same in both.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use ringlog_node_cli::units::{duration, number, thousands};
use serde::Serialize;

use crate::environment::host::HostFacts;
use crate::measurement::latency_log::LatencySummary;
use crate::measurement::rate::RateReport;
use crate::options::replay::ReplayLoad;
use crate::output::report::{self, CpuReport, line, wrapped_lines};
use crate::output::validity::Judged;

/// How this load differs from an application's.
pub(super) const LEAVES_OUT: &str = "building batches, idempotence, retries, keys, compression, \
    TLS, SASL and reading the records back. Every batch is the same. `bench produce` measures a \
    complete producer";

#[derive(Serialize)]
pub(super) struct ReplayReport {
    pub(super) broker: String,
    pub(super) mode: Option<&'static str>,
    pub(super) settings: ReplayLoad,
    pub(super) replication_factor: u16,
    pub(super) topic_config: BTreeMap<String, String>,
    pub(super) leaders: usize,
    pub(super) records_per_batch: u64,
    #[serde(flatten)]
    pub(super) measured: Measured,
    /// The sum of the end offsets, which includes the warm-up.
    pub(super) stored_records: u64,
    pub(super) leaves_out: &'static str,
    pub(super) host: HostFacts,
}

#[derive(Serialize)]
pub(super) struct Measured {
    pub(super) rate: RateReport,
    pub(super) batch_us: LatencySummary,
    pub(super) cpu: Cpu,
    pub(super) ended_by: Option<String>,
}

#[derive(Serialize)]
pub(super) struct Cpu {
    #[serde(flatten)]
    pub(super) processes: CpuReport,
    /// All programs and the kernel. `None` unless the broker is known to run on this machine.
    pub(super) machine_ms_per_mb: Option<f64>,
    pub(super) idle_percent: Option<f64>,
}

impl Display for Cpu {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.processes.broker_ms_per_mb {
            Some(cost) => write!(f, "broker {cost:.2} ms/MB")?,
            None => write!(f, "broker unknown (see --broker-pid)")?,
        }
        write!(f, ", client {:.2} ms/MB", self.processes.client_ms_per_mb)?;
        if let Some((cost, idle)) = self.machine_ms_per_mb.zip(self.idle_percent) {
            write!(f, ", whole machine {cost:.2} ms/MB ({idle:.0} % idle)")?;
        }
        Ok(())
    }
}

impl Display for Measured {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (rate, us) = (&self.rate, &self.batch_us);
        let [mb, records, seconds] =
            [rate.mb_per_s, rate.records_per_s, rate.elapsed_s].map(number);
        line(
            f,
            "rate",
            format!("{mb} MB/s, {records} records/s for {seconds} s"),
        )?;
        let [p50, p99, max] = [us.p50, us.p99, us.max].map(duration);
        line(
            f,
            "batch latency",
            format!("p50 {p50}, p99 {p99}, max {max}"),
        )?;
        line(f, "CPU", &self.cpu)?;
        self.ended_by
            .iter()
            .try_for_each(|it| line(f, "ended by", it))
    }
}

impl Display for Judged<ReplayReport> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (run, load) = (&self.figures, &self.figures.settings);
        report::warning_lines(f, &self.invalid, &self.warnings)?;
        write!(f, "{}", run.measured)?;
        let count = thousands(run.stored_records);
        line(
            f,
            "checked",
            format!("every response, and the end offsets of {count} records"),
        )?;
        wrapped_lines(f, "leaves out", run.leaves_out)?;
        let text = format!(
            "acks=all, {} partitions, batches of {} x {} bytes, {} connections with {} requests in \
             flight each",
            load.partitions,
            run.records_per_batch,
            load.record_size,
            load.connections * run.leaders,
            load.in_flight
        );
        wrapped_lines(f, "load", &text)?;
        let mode = report::mode_text(run.mode);
        wrapped_lines(f, "broker", &format!("{}; {mode}", run.broker))?;
        report::topic_lines(f, Some(run.replication_factor), &run.topic_config)?;
        report::host_lines(f, &run.host)
    }
}
