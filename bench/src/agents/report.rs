//! Each agent's part of a report.

use std::fmt::{self, Display, Formatter};

use ringlog_node_cli::html::{Page, Table};
use ringlog_node_cli::units::{duration, thousands};

use crate::measurement::latency_log::LatencySummary;

/// A clock error from this share of the median end-to-end latency gets a warning.
const NOTABLE_SHARE: f64 = 0.2;

#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct AgentReport {
    pub(crate) address: String,
    pub(crate) producers: usize,
    pub(crate) consumers: usize,
    /// Acknowledged after the warm-up.
    pub(crate) records: u64,
    /// Including the warm-up.
    pub(crate) consumed_records: u64,
    pub(crate) record_us: LatencySummary,
    pub(crate) cpu_count: usize,
    pub(crate) busy_cores: f64,
    /// The CPU time of the busiest producer thread, as a share of the measured time.
    pub(crate) producer_share: f64,
    /// The shortest to the driver, which is about the largest error of the agent's clock.
    pub(crate) round_trip_us: f64,
    /// What the agent's clock gained on the driver's. Latencies are corrected for it.
    pub(crate) clock_drift_us: f64,
}

impl AgentReport {
    pub(crate) fn clock_warning(&self, end_to_end: &LatencySummary) -> Option<String> {
        (self.round_trip_us >= NOTABLE_SHARE * end_to_end.p50).then(|| {
            let (address, error) = (&self.address, duration(self.round_trip_us));
            format!(
                "the clock of agent {address} is known only within {error}, and so are \
                 end-to-end latencies"
            )
        })
    }

    fn p99_text(&self) -> String {
        match self.records {
            0 => "-".to_owned(),
            _ => duration(self.record_us.p99),
        }
    }

    fn cores_text(&self) -> String {
        format!("{:.2} of {}", self.busy_cores, self.cpu_count)
    }
}

impl Display for AgentReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {} producers, {} consumers, {} records, p99 {}, {} cores, clock within {}",
            self.address,
            self.producers,
            self.consumers,
            thousands(self.records),
            self.p99_text(),
            self.cores_text(),
            duration(self.round_trip_us)
        )
    }
}

/// Adds the table of agents to a page, if there are any.
pub(crate) fn section(page: &mut Page, agents: &[AgentReport]) {
    if agents.is_empty() {
        return;
    }
    let mut table = Table::new([
        "Agent",
        "Producers",
        "Consumers",
        "Records",
        "Record p99",
        "Cores",
        "Clock within",
    ]);
    for agent in agents {
        table.row([
            agent.address.clone(),
            agent.producers.to_string(),
            agent.consumers.to_string(),
            thousands(agent.records),
            agent.p99_text(),
            agent.cores_text(),
            duration(agent.round_trip_us),
        ]);
    }
    page.heading("Load machines");
    page.table(table);
}
