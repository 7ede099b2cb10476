//! Writes a report to standard output and to the files that the options name.

use std::fmt::Display;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use ringlog_node_cli::draw_flame_graph;
use ringlog_node_cli::html::Page;

use crate::measurement::latencies::Latencies;
use crate::options::FormatArgs;
use crate::options::shape::ShapeFile;
use crate::output::output_file::OutputFile;
use crate::output::report;

/// A report with a text, a JSON and an HTML form.
pub(crate) trait Report: Display + serde::Serialize {
    fn page(&self) -> Result<Page>;

    /// Returns the latencies for `--hdr-log`, if the command has that option.
    fn latencies(&self) -> Option<&Latencies> {
        None
    }

    /// Returns the folded stacks for `--flame`, if the command has that option.
    fn stacks(&self) -> &str {
        ""
    }
}

/// The destinations of a report. Open them before the run.
pub(crate) struct Outputs {
    as_json: bool,
    html: Option<OutputFile>,
    hdr_log: Option<OutputFile>,
    flame: Option<OutputFile>,
}

impl Outputs {
    pub(crate) fn open(format: &FormatArgs, hdr_log: Option<&Path>) -> Result<Outputs> {
        let outputs = Outputs {
            as_json: format.json,
            html: OutputFile::open("--html", format.html.as_deref())?,
            hdr_log: OutputFile::open("--hdr-log", hdr_log)?,
            flame: None,
        };
        ensure_distinct(&outputs.html, &outputs.hdr_log)?;
        Ok(outputs)
    }

    pub(crate) fn with_flame(mut self, path: Option<&Path>) -> Result<Outputs> {
        self.flame = OutputFile::open("--flame", path)?;
        ensure_distinct(&self.html, &self.flame)?;
        ensure_distinct(&self.hdr_log, &self.flame)?;
        Ok(self)
    }

    /// Fails if a report would replace the recording that the run replays.
    pub(crate) fn ensure_spared(&self, shape: Option<&ShapeFile>) -> Result<()> {
        for file in [&self.html, &self.hdr_log, &self.flame]
            .into_iter()
            .flatten()
        {
            ensure!(
                shape.is_none_or(|it| !file.is_at(&it.path)),
                "--shape and {} name the same file; specify two files",
                file.option
            );
        }
        Ok(())
    }

    /// Tries every destination, and returns the first error.
    pub(crate) fn write(self, report: &impl Report) -> Result<()> {
        let html = self.html.map(|file| file.write(report.page()?.to_html()?));
        let hdr_log = self.hdr_log.zip(report.latencies());
        let hdr_log = hdr_log.map(|(file, latencies)| file.write(latencies.hdr_log()?));
        let flame = self
            .flame
            .map(|file| file.write(flame_graph(report.stacks())?));
        report::print(report, self.as_json)?;
        html.into_iter().chain(hdr_log).chain(flame).collect()
    }
}

fn ensure_distinct(a: &Option<OutputFile>, b: &Option<OutputFile>) -> Result<()> {
    if let Some((a, b)) = a.as_ref().zip(b.as_ref())
        && a.is_same_file(b)
    {
        bail!(
            "{} and {} name the same file; specify two files",
            a.option,
            b.option
        );
    }
    Ok(())
}

fn flame_graph(stacks: &str) -> Result<Vec<u8>> {
    ensure!(
        !stacks.is_empty(),
        "--flame: no broker returned stacks; see the report's warnings, or run for longer"
    );
    let title = "CPU time of the brokers after the warm-up".to_owned();
    draw_flame_graph(title, stacks).context("--flame: cannot draw the stacks")
}
