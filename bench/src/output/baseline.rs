//! `--baseline`: compares a run with the JSON reports of earlier ones.
//!
//! The noise comes from the saved runs alone, so an erratic new run cannot excuse itself.

use std::fmt::{self, Display, Formatter};
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use ringlog_node_cli::units::number;
use serde::Serialize;
use serde_json::Value;

use crate::base::input_file;
use crate::environment::local_cluster;
use crate::measurement::statistics::Spread;
use crate::options::measuring::BaselineArgs;

const FILE_SIZE_MAX: u64 = 16 << 20;
const FILE_COUNT_MAX: usize = 32;
/// A run is divided into this many parts, because adjacent intervals are correlated.
const PART_COUNT: usize = 5;
/// This many standard deviations of five parts are about three standard errors of the difference
/// between two runs.
const DEVIATION_COUNT: f64 = 2.0;
/// The fields outside `settings` that define a load.
const LOAD_FIELDS: [&str; 7] = [
    "mode",
    "acks",
    "record_size",
    "consumers",
    "groups",
    "replication_factor",
    "topic_config",
];

/// A figure of a JSON report.
struct Figure {
    name: String,
    pointer: String,
    /// The array of its values over time, and their field.
    timeline: String,
    field: String,
    is_latency: bool,
}

/// Returns the figures of `report` that are worth comparing.
fn figures(report: &Value) -> Vec<Figure> {
    let rate = |name: &str, parent: &str, timeline: &str| Figure {
        name: format!("{name} (MB/s)"),
        pointer: format!("/{parent}/mb_per_s"),
        timeline: format!("/{timeline}"),
        field: "mb_per_s".to_owned(),
        is_latency: false,
    };
    let latency = |tag: &str, percentile: &str| Figure {
        name: format!("{} {percentile} (us)", tag.replace('_', " ")),
        pointer: format!("/{tag}_us/{percentile}"),
        timeline: format!("/latency_timelines/{tag}"),
        field: format!("{percentile}_us"),
        is_latency: true,
    };
    let mut figures = vec![
        rate("produced", "rate", "timeline"),
        rate("consumed", "consumed", "consumed_timeline"),
    ];
    // At full speed, latency measures the length of the producers' queues.
    let tags: &[&str] = match report["settings"]["rate"].as_u64() {
        Some(_) => &["record", "end_to_end"],
        None => &["acknowledged", "consumed"],
    };
    for tag in tags {
        figures.extend([latency(tag, "p50"), latency(tag, "p99")]);
    }
    figures.retain(|it| report.pointer(&it.pointer).is_some());
    figures
}

impl Figure {
    fn value(&self, report: &Value) -> Option<f64> {
        report.pointer(&self.pointer)?.as_f64()
    }

    /// Returns the relative noise within a run, or `None` if the run is too short to show it.
    fn noise(&self, report: &Value) -> Option<f64> {
        let points = report.pointer(&self.timeline)?.as_array()?.iter();
        let values: Vec<f64> = points.filter_map(|it| it[&self.field].as_f64()).collect();
        if values.len() < PART_COUNT {
            return None;
        }
        let mean = |values: &[f64]| values.iter().sum::<f64>() / values.len() as f64;
        let start = |part: usize| part * values.len() / PART_COUNT;
        let parts: [f64; PART_COUNT] =
            std::array::from_fn(|part| mean(&values[start(part)..start(part + 1)]));
        let center = mean(&parts);
        let squares: f64 = parts.iter().map(|it| (it - center).powi(2)).sum();
        let deviation = (squares / (PART_COUNT - 1) as f64).sqrt();
        Some(DEVIATION_COUNT * deviation / center).filter(|it| it.is_finite())
    }
}

/// The saved runs. Load them, and check them against the planned load, before the run.
#[derive(Default)]
pub(crate) struct Baseline {
    runs: Vec<(PathBuf, Value)>,
    tolerance: f64,
}

/// One figure of this run beside that of the saved runs.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Change {
    pub(crate) figure: String,
    /// The median of the saved runs.
    baseline: f64,
    value: f64,
    noise_percent: f64,
    /// `tolerance`, `within_run` or `between_runs`, whichever is largest.
    noise_source: &'static str,
    is_regression: bool,
}

/// The error of a run that is worse than its baseline, with the names of those figures.
#[derive(Debug)]
pub(crate) struct Regression(String);

impl Regression {
    /// 1 is a failed run and 2 a usage error.
    pub(crate) const EXIT_STATUS: u8 = 3;
}

impl Baseline {
    pub(crate) fn load(args: &BaselineArgs) -> Result<Baseline> {
        ensure!(
            args.baseline.len() <= FILE_COUNT_MAX,
            "--baseline takes at most {FILE_COUNT_MAX} files"
        );
        let mut runs = Vec::new();
        for path in &args.baseline {
            let text = input_file::read_text(path, FILE_SIZE_MAX).context("--baseline")?;
            let run = serde_json::from_str(input_file::without_bom(&text)).ok();
            let run = run.filter(|run: &Value| run.get("latency_timelines").is_some());
            let run = run.with_context(|| {
                let path = path.display();
                format!("--baseline: {path} is not the --json report of produce, e2e or latency")
            })?;
            if let Some(reason) = invalid_reason(&run) {
                let path = path.display();
                bail!("--baseline: {path} is an invalid run, so save another one: {reason}");
            }
            runs.push((path.clone(), run));
        }
        let tolerance = args.tolerance / 100.0;
        Ok(Baseline { runs, tolerance })
    }

    /// Fails if a saved run had another load. `planned` has the fields of the report that are known
    /// so far.
    pub(crate) fn check_load(&self, planned: &Value) -> Result<()> {
        self.runs.iter().try_for_each(|(path, run)| {
            let context = || format!("--baseline: {} had another load", path.display());
            ensure_same_load(run, planned).with_context(context)
        })
    }

    /// Returns no changes without `--baseline`, and an error if the run is invalid.
    pub(crate) fn compare(&self, report: &impl Serialize) -> Result<Vec<Change>> {
        if self.runs.is_empty() {
            return Ok(Vec::new());
        }
        let report = serde_json::to_value(report)?;
        if let Some(reason) = invalid_reason(&report) {
            bail!("this run is invalid, so it is not compared with --baseline: {reason}");
        }
        let figures = figures(&report);
        figures.iter().map(|it| self.change(it, &report)).collect()
    }

    fn change(&self, figure: &Figure, report: &Value) -> Result<Change> {
        let mut values = Vec::new();
        for (path, run) in &self.runs {
            let value = figure.value(run).filter(|it| *it > 0.0);
            let missing = || format!("--baseline: {} has no {}", path.display(), figure.name);
            values.push(value.with_context(missing)?);
        }
        let saved = Spread::of(values).context("--baseline: no saved run")?;
        let within = Spread::of(self.runs.iter().filter_map(|(_, run)| figure.noise(run)));
        let estimates = [
            (within.map_or(0.0, |it| it.median), "within_run"),
            (saved.max / saved.min - 1.0, "between_runs"),
        ];
        let larger = |a: (f64, _), b: (f64, _)| if b.0 > a.0 { b } else { a };
        let least = (self.tolerance, "tolerance");
        let (noise, noise_source) = estimates.into_iter().fold(least, larger);
        let value = figure.value(report).unwrap_or_default();
        let is_regression = if figure.is_latency {
            value > saved.median * (1.0 + noise)
        } else {
            value < saved.median / (1.0 + noise)
        };
        Ok(Change {
            figure: figure.name.clone(),
            baseline: saved.median,
            value,
            noise_percent: 100.0 * noise,
            noise_source,
            is_regression,
        })
    }
}

fn invalid_reason(report: &Value) -> Option<&str> {
    report["invalid"][0].as_str()
}

fn ensure_same_load(saved: &Value, planned: &Value) -> Result<()> {
    let is_known = |key: &str| planned.get(key).is_some();
    let settings = [&saved["settings"], &planned["settings"]];
    let objects = settings.into_iter().filter_map(Value::as_object);
    let keys = objects.flat_map(|it| it.keys()).map(String::as_str);
    let keys = keys.filter(|key| is_known("settings") && *key != "warmup_s");
    let outside = (LOAD_FIELDS.into_iter())
        .filter(|key| is_known(key) && !is_omitted(key, saved, planned))
        .map(|key| (key, [saved, planned]));
    for (key, [saved, planned]) in outside.chain(keys.map(|key| (key, settings))) {
        let (saved, planned) = (&saved[key], &planned[key]);
        if saved != planned {
            bail!("its `{key}` is {saved}, but this run's is {planned}; use the same options");
        }
    }
    Ok(())
}

/// Returns whether an earlier release has left a field out of its report of the planned load.
fn is_omitted(key: &str, saved: &Value, planned: &Value) -> bool {
    let broker = planned["broker"].as_str().unwrap_or_default();
    saved[key].is_null()
        && match key {
            "replication_factor" => !broker.contains(local_cluster::DESCRIPTION),
            // The default of an external broker.
            "mode" => saved["class"] == planned["class"],
            "groups" => planned[key] == 1,
            _ => false,
        }
}

/// Returns a [`Regression`] if any figure has one.
pub(crate) fn verdict(changes: &[Change]) -> Result<()> {
    let worse = changes.iter().filter(|it| it.is_regression);
    let names: Vec<&str> = worse.map(|it| &*it.figure).collect();
    ensure!(names.is_empty(), Regression(names.join(", ")));
    Ok(())
}

impl Display for Change {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (value, baseline) = (number(self.value), number(self.baseline));
        let change = 100.0 * (self.value / self.baseline - 1.0);
        let (noise, source) = (self.noise_percent, self.noise_source.replace('_', " "));
        write!(f, "{value}, was {baseline}: {change:+.1} %, ")?;
        write!(f, "noise {noise:.1} % ({source})")?;
        if self.is_regression {
            f.write_str(", REGRESSION")?;
        }
        Ok(())
    }
}

impl Display for Regression {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "worse than --baseline beyond the noise: {}", self.0)
    }
}

impl std::error::Error for Regression {}

#[cfg(test)]
mod tests;
