//! The result of a comparison. Every output is derived from it, so a saved one renders the same.

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::figures::Figure;
use super::validity::IS_EXCLUDED;
use crate::environment::host::HostFacts;
use crate::measurement::statistics::{Spread, ratios};

/// Raised when an older `bench` would misread the result.
pub(super) const FORMAT_VERSION: u32 = 1;
pub(super) const BROKER_COUNT_MAX: usize = 8;
/// The counts of a report that get rows, and their labels.
const COUNTS: [(&str, &str); 6] = [
    ("device_writes", "Device writes"),
    ("device_flushes", "Device flushes"),
    ("file_system_commits", "File system commits"),
    ("worker_handovers", "Hand-overs to workers"),
    ("system_calls", "System calls"),
    ("shard_messages", "Messages between shards"),
];

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Comparison {
    /// [`Comparison::to_json`] writes it first. `warnings` repeats it.
    #[serde(default, skip_serializing)]
    pub(super) invalid: Vec<String>,
    pub(super) format_version: u32,
    pub(super) bench_version: String,
    pub(super) started_at_unix_s: u32,
    pub(super) host: HostFacts,
    pub(super) client_properties: Vec<String>,
    pub(super) brokers: Vec<BrokerFacts>,
    /// The name of the broker that the ratios divide by.
    pub(super) baseline: String,
    /// The disk's rate for appends in each round, by durability mode.
    pub(super) disk_mb_per_s: BTreeMap<String, Vec<f64>>,
    #[serde(default)]
    pub(super) disk_overwrite_mb_per_s: BTreeMap<String, Vec<f64>>,
    pub(super) workloads: Vec<WorkloadResult>,
    pub(super) warnings: Vec<String>,
    /// Why `--strict` repeated a round or left it out. `invalid` also has the latter.
    #[serde(default)]
    pub(super) exclusions: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct BrokerFacts {
    pub(super) name: String,
    pub(super) description: String,
    /// The settings that differ from the broker's defaults, except for addresses and paths.
    pub(super) settings: Vec<String>,
    /// Whether `bench` started the broker, on the disk that it measured.
    pub(super) is_started: bool,
    pub(super) warmup_s: f64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct WorkloadResult {
    pub(super) name: String,
    pub(super) title: String,
    /// The arguments of `bench` in each run; `None` if a run is not one command.
    pub(super) command: Option<String>,
    /// The description of a run with several steps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) steps: Option<String>,
    /// The number of copies that share the disk, if there are several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) replication_factor: Option<usize>,
    pub(super) seconds: f64,
    /// Whether each broker ran in its own durability mode.
    #[serde(default)]
    pub(super) uses_default_mode: bool,
    /// The durability mode, if the throughput is compared with the disk limit.
    pub(super) disk_mode: Option<String>,
    /// The workload whose figures on the same broker this one's are also divided by.
    pub(super) reference: Option<String>,
    /// The feature that the reference lacks. `None` if it has fewer shards, or 16 partitions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) difference: Option<String>,
    /// The number of shards, if the workload sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) shards: Option<u8>,
    /// The round-trip time that was added between the brokers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) broker_rtt_ms: Option<u64>,
    pub(super) figures: Vec<Figure>,
    /// The JSON report of each round, by broker name.
    pub(super) reports: BTreeMap<String, Vec<Value>>,
}

/// One figure of one workload, across the brokers.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Row {
    pub(super) workload: String,
    #[serde(skip)]
    pub(super) title: String,
    pub(super) uses_default_mode: bool,
    /// `None` for a row that is derived from another figure. Such a row has no ratios.
    pub(super) figure: Option<Figure>,
    pub(super) label: String,
    /// By broker name.
    pub(super) values: BTreeMap<String, Spread>,
    /// Each other broker's value divided by the baseline's, by broker name.
    pub(super) ratios: BTreeMap<String, Spread>,
}

impl Row {
    /// Returns whether a ratio of this row favours the baseline.
    pub(super) fn favours_baseline(&self, ratio: &Spread) -> bool {
        if self.figure.is_some_and(Figure::is_higher_better) {
            ratio.median < 1.0
        } else {
            ratio.median > 1.0
        }
    }
}

impl WorkloadResult {
    pub(super) fn reports_of(&self, broker: &str) -> &[Value] {
        self.reports.get(broker).map_or(&[], Vec::as_slice)
    }

    fn values(&self, broker: &str, figure: Figure) -> Vec<Option<f64>> {
        let reports = self.reports_of(broker).iter();
        reports.map(|report| figure.published(report)).collect()
    }
}

impl Comparison {
    pub(super) fn parse(text: &str) -> Result<Comparison> {
        let value: Value = serde_json::from_str(text.trim_start_matches('\u{feff}'))?;
        match value.get("format_version").and_then(Value::as_u64) {
            None => bail!("it has no `format_version`"),
            Some(version) => ensure!(
                version == u64::from(FORMAT_VERSION),
                "it has format version {version}, and this bench reads {FORMAT_VERSION}"
            ),
        }
        Ok(serde_json::from_value(value)?)
    }

    /// Returns the result with its rows in `summary`, which [`Comparison::parse`] ignores.
    pub(super) fn to_json(&self) -> Result<String> {
        #[derive(Serialize)]
        struct Summarized<'a> {
            invalid: &'a [String],
            summary: Vec<Row>,
            #[serde(flatten)]
            comparison: &'a Comparison,
        }
        let summarized = Summarized {
            invalid: &self.invalid,
            summary: self.rows(),
            comparison: self,
        };
        Ok(serde_json::to_string_pretty(&summarized)? + "\n")
    }

    /// Returns why runs were invalid, except for the notes of `--strict`.
    pub(super) fn invalid_runs(&self) -> impl Iterator<Item = &String> {
        self.invalid
            .iter()
            .filter(|it| !self.exclusions.contains(it))
    }

    /// Returns the warnings that are not about invalid runs.
    pub(super) fn other_warnings(&self) -> impl Iterator<Item = &String> {
        self.warnings.iter().filter(|it| !self.invalid.contains(it))
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.brokers.iter().map(|broker| broker.name.as_str())
    }

    /// Returns the names of the brokers that are divided by the baseline.
    pub(super) fn contenders(&self) -> impl Iterator<Item = &str> {
        self.names().filter(|name| *name != self.baseline)
    }

    pub(super) fn round_count(&self) -> usize {
        let reports = self.workloads.iter().flat_map(|it| it.reports.values());
        reports.map(Vec::len).max().unwrap_or(0)
    }

    /// Returns the median rate of appends in a mode.
    pub(super) fn disk_limit(&self, mode: &str) -> Option<f64> {
        let rates = self.disk_mb_per_s.get(mode)?;
        Spread::of(rates.iter().copied()).map(|it| it.median)
    }

    pub(super) fn rows(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        for workload in &self.workloads {
            let figures = workload.figures.iter();
            rows.extend(figures.map(|figure| self.figure_row(workload, *figure)));
            rows.extend(self.disk_row(workload));
            let figures = workload.figures.iter();
            rows.extend(figures.filter_map(|figure| self.reference_row(workload, *figure)));
            for figure in [Figure::BatchP50Ms, Figure::RecordP50Ms] {
                rows.extend(self.round_trip_row(workload, figure));
            }
            rows.extend(self.count_rows(workload));
        }
        rows.retain(|row| !row.values.is_empty());
        rows
    }

    fn figure_row(&self, workload: &WorkloadResult, figure: Figure) -> Row {
        let values = |name: &str| workload.values(name, figure);
        let baseline = values(&self.baseline);
        Row {
            figure: Some(figure),
            ratios: spreads(self.contenders(), |name| ratios(&values(name), &baseline)),
            ..row(workload, figure.label(), spreads(self.names(), values))
        }
    }

    fn disk_row(&self, workload: &WorkloadResult) -> Option<Row> {
        let limit = self.disk_limit(workload.disk_mode.as_deref()?)?;
        let limit = limit / workload.replication_factor.unwrap_or(1) as f64;
        let started = self.brokers.iter().filter(|broker| broker.is_started);
        let shares = spreads(started.map(|broker| broker.name.as_str()), |name| {
            let rates = workload.values(name, Figure::MbPerS).into_iter();
            rates.map(|rate| Some(100.0 * rate? / limit)).collect()
        });
        Some(row(workload, "Share of the disk limit (%)", shares))
    }

    /// Returns the rows of `--counts`, which are empty without it.
    fn count_rows(&self, workload: &WorkloadResult) -> Vec<Row> {
        let mut rows = Vec::new();
        let mut add = |label: &str, read: &dyn Fn(&Value) -> Option<f64>| {
            let values = spreads(self.names(), |name| {
                let reports = workload
                    .reports_of(name)
                    .iter()
                    .filter(|it| it[IS_EXCLUDED] != true);
                reports.map(|it| read(&it["counts"])).collect()
            });
            rows.push(row(workload, label, values));
        };
        for (field, unit) in [("per_request", "request"), ("per_mb", "MB")] {
            for (name, label) in COUNTS {
                add(&format!("{label} per {unit}"), &|it| {
                    it[name][field].as_f64()
                });
            }
        }
        let total = |counts: &Value, name: &str| counts[name]["total"].as_f64();
        add("Fetched from files (%)", &|it| {
            let from_files = total(it, "fetched_file_bytes")?;
            Some(100.0 * from_files / (from_files + total(it, "fetched_memory_bytes")?))
        });
        rows
    }

    /// Divides a latency by the round-trip time between the brokers.
    fn round_trip_row(&self, workload: &WorkloadResult, figure: Figure) -> Option<Row> {
        let rtt_ms = workload
            .broker_rtt_ms
            .filter(|_| workload.figures.contains(&figure))?;
        let counts = spreads(self.names(), |name| {
            let latencies = workload.values(name, figure).into_iter();
            latencies.map(|ms| Some(ms? / rtt_ms as f64)).collect()
        });
        let label = format!("{} (round trips)", short_label(figure)?);
        Some(row(workload, &label, counts))
    }

    /// Divides a figure by the same broker's in the reference workload.
    fn reference_row(&self, workload: &WorkloadResult, figure: Figure) -> Option<Row> {
        let name = workload.reference.as_deref()?;
        let reference = self.workloads.iter().find(|other| other.name == name)?;
        let own = match (&workload.difference, reference.shards) {
            (Some(difference), _) => format!("without {difference}"),
            (None, Some(count)) => format!("with {count} shards"),
            (None, None) if figure == Figure::MbPerS => "with 16 partitions".to_owned(),
            (None, None) => return None,
        };
        let label = format!("{} / own {own}", short_label(figure)?);
        let shares = spreads(self.names(), |broker| {
            let values = |of: &WorkloadResult| of.values(broker, figure);
            ratios(&values(workload), &values(reference))
        });
        Some(row(workload, &label, shares))
    }
}

/// Returns the name of a figure in derived rows, if it has any.
fn short_label(figure: Figure) -> Option<&'static str> {
    match figure {
        Figure::MbPerS => Some("Throughput"),
        Figure::CpuMsPerMb => Some("CPU"),
        Figure::BatchP50Ms => Some("Batch p50"),
        Figure::RecordP50Ms => Some("Record p50"),
        _ => None,
    }
}

fn row(workload: &WorkloadResult, label: &str, values: BTreeMap<String, Spread>) -> Row {
    Row {
        workload: workload.name.clone(),
        title: workload.title.clone(),
        uses_default_mode: workload.uses_default_mode,
        figure: None,
        label: label.to_owned(),
        values,
        ratios: BTreeMap::new(),
    }
}

/// Returns the spread of each broker that has a value in some round.
fn spreads<'a>(
    names: impl Iterator<Item = &'a str>,
    values: impl Fn(&str) -> Vec<Option<f64>>,
) -> BTreeMap<String, Spread> {
    let spread = |name: &str| Spread::of(values(name).into_iter().flatten());
    let spreads = names.filter_map(|name| Some((name.to_owned(), spread(name)?)));
    spreads.collect()
}

/// Fails unless there are brokers, their names differ, and `baseline` is one of them.
pub(super) fn check_names(names: &[&str], baseline: &str) -> Result<()> {
    ensure!(
        (1..=BROKER_COUNT_MAX).contains(&names.len()),
        "a comparison needs 1 to {BROKER_COUNT_MAX} brokers, not {}; see --ringlog, --kafka and \
         --broker",
        names.len()
    );
    for (index, name) in names.iter().enumerate() {
        ensure!(
            !names[..index].contains(name),
            "two brokers are named `{name}`; give each its own NAME="
        );
    }
    ensure!(
        names.contains(&baseline),
        "the baseline `{baseline}` is not one of the brokers; choose from {}",
        names.join(", ")
    );
    Ok(())
}
