//! The files that `ringlog profile` writes.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::{ArgGroup, Args};

use super::findings::Findings;
use super::{flame_graph, frames, page, pprof, timeline};

// Not a doc comment, because clap would use it as the description of the command.
#[derive(Args)]
#[command(group(ArgGroup::new("stacks").multiple(true)))]
pub(super) struct FileArgs {
    /// Also sample the CPU and write a flame graph; watches for 10 seconds by default
    #[arg(long, value_name = "FILE.svg", group = "stacks")]
    flame: Option<PathBuf>,
    /// Draw each node of a cluster separately in the flame graph, instead of merging them
    #[arg(long, requires = "flame")]
    flame_by_node: bool,
    /// Like --flame, in the format of `go tool pprof`
    #[arg(long, value_name = "FILE.pb.gz", group = "stacks")]
    pprof: Option<PathBuf>,
    /// Like --flame, as folded stacks in microseconds
    #[arg(long, value_name = "FILE", group = "stacks")]
    folded: Option<PathBuf>,
    /// Write the slowest requests and their stages as a trace that Perfetto opens
    #[arg(long, value_name = "FILE.json")]
    timeline: Option<PathBuf>,
    /// Also write the verdict and the slowest requests as one HTML page with timelines
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

#[derive(Clone, Copy)]
enum Format {
    Flame { is_by_node: bool },
    Pprof,
    Folded,
    Timeline,
    Html,
}

impl FileArgs {
    pub(super) fn needs_stacks(&self) -> bool {
        self.flame.is_some() || self.pprof.is_some() || self.folded.is_some()
    }

    /// Checks that the files can be written, before the profile takes its time.
    pub(super) fn open(&self) -> Result<Vec<OutputFile>> {
        let mut files = Vec::<OutputFile>::new();
        for (format, flag, path) in [
            (
                Format::Flame {
                    is_by_node: self.flame_by_node,
                },
                "--flame",
                &self.flame,
            ),
            (Format::Pprof, "--pprof", &self.pprof),
            (Format::Folded, "--folded", &self.folded),
            (Format::Timeline, "--timeline", &self.timeline),
            (Format::Html, "--html", &self.html),
        ] {
            let Some(path) = path else { continue };
            let file = OutputFile::open(format, flag, path)?;
            if let Some(other) = files.iter().find(|it| it.inode == file.inode) {
                bail!("{} and {flag} name the same file", other.flag);
            }
            files.push(file);
        }
        Ok(files)
    }
}

/// A profile that fails leaves an existing file unchanged and creates none.
pub(super) struct OutputFile {
    format: Format,
    flag: &'static str,
    path: PathBuf,
    /// With its device.
    inode: (u64, u64),
    is_placeholder: bool,
}

impl OutputFile {
    fn open(format: Format, flag: &'static str, path: &Path) -> Result<OutputFile> {
        let is_placeholder = path.symlink_metadata().is_err();
        let opened = OpenOptions::new().create(true).append(true).open(path);
        let metadata = opened.and_then(|it| it.metadata());
        let metadata =
            metadata.with_context(|| format!("cannot write {flag} {}", path.display()))?;
        let (path, inode) = (path.to_owned(), (metadata.dev(), metadata.ino()));
        Ok(OutputFile {
            format,
            flag,
            path,
            inode,
            is_placeholder,
        })
    }

    /// Returns a sentence for the user, or `None` if the file needs stacks and no broker sent any.
    pub(super) fn write(mut self, findings: &Findings) -> Result<Option<String>> {
        let folded = findings.folded();
        let ms = findings
            .profiles
            .iter()
            .map(|it| it.duration_ms)
            .max()
            .unwrap_or(0);
        let (name, contents) = match self.format {
            Format::Timeline => ("timeline", Ok(timeline::encode(&findings.slowest()))),
            Format::Html => ("page", Ok(page::html(findings)?.into())),
            _ if findings.stacks.is_empty() => return Ok(None),
            Format::Flame { is_by_node } => {
                let merged = || {
                    findings
                        .stacks
                        .iter()
                        .flat_map(|it| [&it.1.folded, "\n"])
                        .collect()
                };
                let folded = if is_by_node { folded } else { merged() };
                (
                    "flame graph",
                    flame_graph::draw(title(findings, ms), &folded),
                )
            }
            Format::Pprof => ("pprof profile", pprof::encode(&frames::parse(&folded), ms)),
            Format::Folded => (
                "folded stacks",
                Ok(frames::refold(&folded, str::to_owned).into()),
            ),
        };
        let written = contents.and_then(|it| fs::write(&self.path, it));
        written.with_context(|| format!("cannot write {} {}", self.flag, self.path.display()))?;
        self.is_placeholder = false;
        Ok(Some(format!(
            "Wrote the {name} to {}.",
            self.path.display()
        )))
    }
}

impl Drop for OutputFile {
    fn drop(&mut self) {
        if self.is_placeholder {
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn title(findings: &Findings, duration_ms: u64) -> String {
    let nodes = match &findings.stacks[..] {
        [(id, _)] => format!("Ringlog node {id}"),
        all => format!("{} Ringlog nodes", all.len()),
    };
    let count: Option<u64> = findings.stacks.iter().map(|it| it.1.sample_count).sum();
    let samples = count
        .map(|it| format!(", {it} samples"))
        .unwrap_or_default();
    let is_short = findings.stacks.iter().any(|it| it.1.shortage().is_some());
    let remark = if is_short { " (too few)" } else { "" };
    format!(
        "CPU time of {nodes} in {:.1} s{samples}{remark}",
        duration_ms as f64 / 1e3
    )
}
