//! The `counts` object of a report.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use ringlog_node_cli::html::{Page, Table};
use ringlog_node_cli::units::thousands;
use serde::Serialize;

/// Counters by their name in the JSON.
pub(super) type Totals = BTreeMap<&'static str, u64>;

pub(super) const REQUESTS: &str = "produce_requests";
const COLUMNS: [&str; 4] = ["counts", "total", "per request", "per MB"];

#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct CountReport(BTreeMap<&'static str, Count>);

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
struct Count {
    total: u64,
    /// `None` unless the broker reports its Produce requests.
    per_request: Option<f64>,
    per_mb: Option<f64>,
}

impl CountReport {
    pub(super) fn new(totals: &Totals, value_bytes: u64) -> CountReport {
        let requests = totals.get(REQUESTS).copied().unwrap_or(0);
        let count = |total: u64| Count {
            total,
            per_request: (requests > 0).then(|| total as f64 / requests as f64),
            per_mb: (value_bytes > 0).then(|| total as f64 * 1e6 / value_bytes as f64),
        };
        CountReport(
            totals
                .iter()
                .map(|(name, total)| (*name, count(*total)))
                .collect(),
        )
    }

    fn rows(&self) -> impl Iterator<Item = [String; 4]> {
        let text = |value| match value {
            None => "-".to_owned(),
            Some(value @ 1000.0..) => thousands(value as u64),
            Some(value) => format!("{value:.2}"),
        };
        self.0.iter().map(move |(name, it)| {
            [
                name.replace('_', " "),
                thousands(it.total),
                text(it.per_request),
                text(it.per_mb),
            ]
        })
    }

    pub(crate) fn add_to(&self, page: &mut Page) {
        let mut table = Table::new(COLUMNS);
        self.rows().for_each(|row| table.row(row));
        page.heading("Counts");
        page.table(table);
    }
}

impl Display for CountReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut rows = [COLUMNS.map(str::to_owned)].into_iter().chain(self.rows());
        rows.try_for_each(|[name, total, per_request, per_mb]| {
            writeln!(f, "{name:<22}{total:>18}{per_request:>14}{per_mb:>14}")
        })
    }
}
