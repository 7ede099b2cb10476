//! The results of a verification.

use std::path::{Path, PathBuf};

use ringlog_protocol::types::TopicPartition;

/// The severity of a finding.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Severity {
    /// Normal after a crash, or harmless.
    Note,
    /// The data differs from what was written.
    Problem,
}

/// One result of a verification.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    pub severity: Severity,
    pub path: PathBuf,
    /// The byte position in the file, if the finding has one.
    pub position: Option<u64>,
    /// The description.
    pub text: String,
}

/// Counts of the verified data.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Summary {
    pub partition_count: u64,
    pub segment_count: u64,
    pub batch_count: u64,
    pub record_count: u64,
    /// Bytes of valid batches.
    pub byte_count: u64,
    pub problem_count: u64,
    pub note_count: u64,
}

/// Counts findings and passes each one on immediately.
pub struct Report<'a> {
    pub summary: Summary,
    sink: &'a mut dyn FnMut(Finding),
}

impl<'a> Report<'a> {
    pub fn new(sink: &'a mut dyn FnMut(Finding)) -> Report<'a> {
        Report {
            summary: Summary::default(),
            sink,
        }
    }

    pub fn add(
        &mut self,
        severity: Severity,
        path: &Path,
        position: Option<u64>,
        text: impl Into<String>,
    ) {
        match severity {
            Severity::Note => self.summary.note_count += 1,
            Severity::Problem => self.summary.problem_count += 1,
        }
        (self.sink)(Finding {
            severity,
            path: path.to_owned(),
            position,
            text: text.into(),
        });
    }

    pub(super) fn problem(&mut self, path: &Path, text: impl Into<String>) {
        self.add(Severity::Problem, path, None, text);
    }

    pub(super) fn note(&mut self, path: &Path, text: impl Into<String>) {
        self.add(Severity::Note, path, None, text);
    }
}

/// Parses a partition directory's name, `<topic>-<n>`.
pub(super) fn parse_directory_name(name: &str) -> Option<TopicPartition> {
    let (topic, partition) = name.rsplit_once('-')?;
    let is_number = !partition.is_empty() && partition.bytes().all(|byte| byte.is_ascii_digit());
    (is_number && !topic.is_empty())
        .then(|| partition.parse().ok())
        .flatten()
        .map(|partition| TopicPartition::new(topic, partition))
}
