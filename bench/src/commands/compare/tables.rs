//! The tables that the text, Markdown and HTML outputs share, and the text output.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_node_cli::escape_control;

use super::durability::Heading;
use super::results::{Comparison, Row};
use super::workloads::Workload;
use crate::measurement::statistics::Spread;
use crate::output::report::host_text;
use crate::output::report::sections::date_text;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Table {
    pub(super) headings: Vec<String>,
    pub(super) rows: Vec<Vec<Cell>>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Cell {
    pub(super) text: String,
    /// Set for a ratio that favours the baseline.
    pub(super) is_marked: bool,
}

impl Cell {
    fn new(text: impl Into<String>) -> Cell {
        Cell {
            text: text.into(),
            is_marked: false,
        }
    }

    /// Returns the text, with ` *` after it if the cell is marked.
    pub(super) fn starred(&self) -> String {
        self.text.clone() + if self.is_marked { " *" } else { "" }
    }
}

/// Returns a titled table of figures for each set of guarantees, the equal ones first.
pub(super) fn figures(comparison: &Comparison) -> Vec<(String, Table)> {
    let rows = comparison.rows();
    let mut parts = BTreeMap::<Heading, Vec<Row>>::new();
    for workload in &comparison.workloads {
        let own = rows.iter().filter(|it| it.workload == workload.name);
        let part = parts.entry(Heading::of(comparison, workload)).or_default();
        part.extend(own.cloned());
    }
    let parts = parts.into_iter().filter(|(_, rows)| !rows.is_empty());
    parts
        .map(|(heading, rows)| (heading.into_text(), table_of(comparison, rows)))
        .collect()
}

/// Returns a table with one column for each broker and for each ratio.
fn table_of(comparison: &Comparison, rows: Vec<Row>) -> Table {
    let baseline = &comparison.baseline;
    let mut headings = vec!["Workload".to_owned(), "Figure".to_owned()];
    headings.extend(comparison.names().map(str::to_owned));
    headings.extend((comparison.contenders()).map(|name| format!("{name} / {baseline}")));
    let text = |spread: Option<&Spread>| spread.map(Spread::to_string).unwrap_or_default();
    let mut previous = None;
    let cells = |row: Row| {
        let is_first = previous.replace(row.workload.clone()).as_ref() != Some(&row.workload);
        let title = if is_first { row.title.as_str() } else { "" };
        let mut cells = vec![Cell::new(title), Cell::new(&row.label)];
        cells.extend((comparison.names()).map(|name| Cell::new(text(row.values.get(name)))));
        cells.extend(comparison.contenders().map(|name| {
            let ratio = row.ratios.get(name);
            Cell {
                text: text(ratio),
                is_marked: ratio.is_some_and(|ratio| row.favours_baseline(ratio)),
            }
        }));
        cells
    };
    let rows = rows.into_iter().map(cells).collect();
    Table { headings, rows }
}

/// Explains the cells of [`figures`]. `marked` is how the output shows a marked ratio.
pub(super) fn legend(comparison: &Comparison, marked: &str) -> String {
    let mut text = match comparison.round_count() {
        1 => "Each cell is one run.".to_owned(),
        count => format!("Each cell is the median and range of up to {count} rounds."),
    };
    if comparison.contenders().next().is_some() {
        let baseline = &comparison.baseline;
        text += &format!(" A ratio divides runs of the same round; {marked} favour {baseline}.");
    }
    text
}

/// Returns the host, the versions and the settings, as names and texts.
pub(super) fn setup(comparison: &Comparison) -> Vec<(String, String)> {
    let host = &comparison.host;
    let machine = host_text(host);
    let date = date_text(comparison.started_at_unix_s.into());
    let mut lines = vec![("Date".to_owned(), date), ("Host".to_owned(), machine)];
    lines.extend(
        host.io_driver
            .clone()
            .map(|it| ("I/O driver".to_owned(), it)),
    );
    let file_system = host.file_system.clone();
    lines.extend(file_system.map(|text| ("File system".to_owned(), text)));
    for (mode, rates) in &comparison.disk_mb_per_s {
        let text = |kind: &str, rates: Option<&Vec<f64>>| {
            Some(format!(
                "{} MB/s of {kind}",
                Spread::of(rates?.iter().copied())?
            ))
        };
        let overwrites = text("overwrites", comparison.disk_overwrite_mb_per_s.get(mode));
        let texts = Vec::from_iter(text("appends", Some(rates)).into_iter().chain(overwrites));
        lines.push((format!("Disk limit, {mode}"), texts.join(", ")));
    }
    let with = |settings: &[String]| {
        if settings.is_empty() {
            String::new()
        } else {
            format!("; {}", settings.join(", "))
        }
    };
    let (version, properties) = (&comparison.bench_version, &comparison.client_properties);
    let build = String::from_iter(host.build_profile.iter().map(|it| format!(", {it} build")));
    let client = format!("bench {version}{build}{}", with(properties));
    lines.push(("Client".to_owned(), client));
    let reports = comparison
        .workloads
        .iter()
        .flat_map(|it| it.reports.values());
    let agents = reports
        .clone()
        .flatten()
        .find_map(|it| it["agents"].as_array());
    lines.extend(agents.map(|it| ("Load machines".to_owned(), it.len().to_string())));
    let others = BTreeSet::from_iter(reports.flatten().filter_map(|it| it["client"].as_str()));
    lines.extend(
        others
            .iter()
            .map(|it| ("Client".to_owned(), (*it).to_owned())),
    );
    for broker in &comparison.brokers {
        let (description, seconds) = (&broker.description, broker.warmup_s);
        let text = format!(
            "{description}; {seconds} s warm-up{}",
            with(&broker.settings)
        );
        lines.push((broker.name.clone(), text));
    }
    lines
}

/// Returns the command of each workload.
pub(super) fn commands(comparison: &Comparison) -> Table {
    let rows = comparison.workloads.iter().map(|workload| {
        let command = describe(workload.command.as_deref(), workload.seconds);
        let command = workload.steps.clone().unwrap_or(command);
        vec![Cell::new(&workload.title), Cell::new(command)]
    });
    Table {
        headings: vec!["Workload".to_owned(), "Each run".to_owned()],
        rows: rows.collect(),
    }
}

fn describe(command: Option<&str>, seconds: f64) -> String {
    match command {
        Some(command) => format!("bench {command}"),
        None => format!("no clients for {seconds} s"),
    }
}

/// Returns a table of `--list`.
pub(super) fn list(workloads: &[Workload], seconds: f64) -> String {
    let rows = workloads.iter().map(|workload| {
        let name = Cell {
            text: workload.name.to_owned(),
            is_marked: workload.is_default,
        };
        let command = describe(workload.shown_command(seconds).as_deref(), seconds);
        let command = workload.steps().unwrap_or(command);
        vec![name, Cell::new(workload.full_title()), Cell::new(command)]
    });
    let table = Table {
        headings: Vec::from(["Name", "Workload", "Each run"].map(str::to_owned)),
        rows: rows.collect(),
    };
    aligned(&table)
}

/// Returns the report for a terminal.
pub(super) fn text(comparison: &Comparison) -> String {
    let warnings = comparison.other_warnings();
    let warnings = warnings.map(|text| ("WARNING".to_owned(), text.clone()));
    let invalid = comparison
        .invalid_runs()
        .map(|text| ("INVALID".to_owned(), text.clone()));
    let lines = invalid.chain(setup(comparison)).chain(warnings);
    let lines = lines.map(|(name, text)| escape_control(&format!("{name:<23} {text}")) + "\n");
    let legend = escape_control(&legend(comparison, "those with *"));
    let tables = figures(comparison)
        .into_iter()
        .map(|(title, it)| format!("\n{}\n{}", escape_control(&title), aligned(&it)));
    let mut text = format!("{}\n{legend}\n", String::from_iter(lines.chain(tables)));
    for exclusion in &comparison.exclusions {
        text += &format!("EXCLUDED  {}\n", escape_control(exclusion));
    }
    text
}

fn aligned(table: &Table) -> String {
    let text = |cell: &Cell| escape_control(&cell.starred());
    let mut lines: Vec<Vec<String>> = Vec::new();
    lines.push(table.headings.iter().map(|it| escape_control(it)).collect());
    lines.extend(table.rows.iter().map(|row| row.iter().map(text).collect()));
    let width = |column: usize| lines.iter().map(|it| it[column].chars().count()).max();
    let widths: Vec<usize> = (0..table.headings.len()).filter_map(width).collect();
    let line = |cells: &Vec<String>| {
        let cells = cells.iter().zip(widths.iter().copied());
        let padded = cells.map(|(text, width)| format!("{text:<width$}  "));
        padded.collect::<String>().trim_end().to_owned() + "\n"
    };
    lines.iter().map(line).collect()
}
