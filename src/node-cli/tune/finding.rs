//! The result of one check, and the text report.

use std::fmt::Display;
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;

use serde::Serialize;

use crate::terminal::escapes::escape_control;

/// The report wraps reasons to fit a terminal of this width.
const COLUMNS: usize = 80;
const INDENT: &str = "    ";
const LABEL_WIDTH: usize = 13;

#[derive(Serialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Status {
    Ok,
    /// `apply` sets the recommended value.
    Fixable,
    /// The operator has to act.
    Manual,
    /// The current value cannot be read.
    Unknown,
    NotApplicable,
}

impl Status {
    fn label(self) -> &'static str {
        match self {
            Status::Ok => "ok",
            Status::Fixable => "fixable",
            Status::Manual => "manual",
            Status::Unknown => "unknown",
            Status::NotApplicable => "not applicable",
        }
    }
}

/// One write to a kernel setting.
#[derive(Serialize, Clone, Debug)]
pub(super) struct Change {
    pub(super) path: PathBuf,
    pub(super) from: String,
    pub(super) to: String,
}

#[derive(Serialize, Clone, Debug)]
pub(super) struct Finding {
    pub(super) check: &'static str,
    pub(super) subject: String,
    pub(super) status: Status,
    /// The value, or why there is none.
    pub(super) current: String,
    pub(super) recommended: String,
    pub(super) reason: &'static str,
    pub(super) changes: Vec<Change>,
}

/// A recommendation that has not been compared with the host yet.
#[derive(Clone)]
pub(super) struct Advice {
    pub(super) check: &'static str,
    pub(super) subject: String,
    pub(super) recommended: String,
    pub(super) reason: &'static str,
}

impl Advice {
    fn finding(self, status: Status, current: impl Display) -> Finding {
        Finding {
            check: self.check,
            subject: self.subject,
            status,
            current: current.to_string(),
            recommended: self.recommended,
            reason: self.reason,
            changes: Vec::new(),
        }
    }

    /// For a setting that only the operator can change.
    pub(super) fn judge(self, is_ok: bool, current: impl Display) -> Finding {
        self.finding(if is_ok { Status::Ok } else { Status::Manual }, current)
    }

    /// For a setting that `apply` changes. Without changes, it is as recommended.
    pub(super) fn fix(self, changes: Vec<Change>, current: impl Display) -> Finding {
        let mut finding = self.finding(Status::Ok, current);
        if !changes.is_empty() {
            (finding.status, finding.changes) = (Status::Fixable, changes);
        }
        finding
    }

    pub(super) fn not_applicable(self, cause: impl Display) -> Finding {
        self.finding(Status::NotApplicable, cause)
    }

    pub(super) fn unknown(self, cause: impl Display) -> Finding {
        self.finding(Status::Unknown, cause)
    }

    /// For a file that some kernels and devices lack. `absence` says what a missing file means.
    pub(super) fn unreadable(self, error: &io::Error, absence: &str) -> Finding {
        match error.kind() {
            ErrorKind::NotFound => self.not_applicable(absence),
            _ => self.unknown(error),
        }
    }
}

/// Writes the problems, and with `is_detailed` the other findings after them.
pub(super) fn write_report(
    out: &mut impl Write,
    findings: &[Finding],
    is_detailed: bool,
) -> io::Result<()> {
    let is_in_order = |it: &Finding| matches!(it.status, Status::Ok | Status::NotApplicable);
    let mut sorted = Vec::from_iter(findings.iter().filter(|it| is_detailed || !is_in_order(it)));
    sorted.sort_by_key(|finding| match finding.status {
        Status::Manual => 0,
        Status::Fixable => 1,
        Status::Unknown => 2,
        Status::Ok => 3,
        Status::NotApplicable => 4,
    });
    for finding in &sorted {
        let (status, subject) = (finding.status.label(), escape_control(&finding.subject));
        writeln!(out, "[{status}] {}: {subject}", finding.check)?;
        write_field(out, "current:", &finding.current)?;
        if finding.status != Status::NotApplicable {
            write_field(out, "recommended:", &finding.recommended)?;
            write_field(out, "reason:", finding.reason)?;
        }
    }
    let count = |status: Status| {
        let count = findings.iter().filter(|it| it.status == status).count();
        format!("{count} {}", status.label())
    };
    let statuses = [
        Status::Ok,
        Status::Fixable,
        Status::Manual,
        Status::Unknown,
        Status::NotApplicable,
    ];
    if !sorted.is_empty() {
        writeln!(out)?;
    }
    let hint = if is_detailed { "" } else { "; see --details" };
    writeln!(out, "{}{hint}.", statuses.map(count).join(", "))?;
    if findings.iter().any(|it| it.status == Status::Fixable) {
        writeln!(out, "`ringlog tune apply` changes the fixable settings.")?;
    }
    Ok(())
}

pub(super) fn write_field(out: &mut impl Write, label: &str, text: &str) -> io::Result<()> {
    let mut line = format!("{INDENT}{label:LABEL_WIDTH$}");
    let start = line.len();
    for word in escape_control(text).split(' ') {
        if line.len() > start && line.len() + word.len() > COLUMNS {
            writeln!(out, "{}", line.trim_end())?;
            line = " ".repeat(start);
        }
        line.extend([word, " "]);
    }
    writeln!(out, "{}", line.trim_end())
}
