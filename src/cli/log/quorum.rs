//! The quorum file of a cluster member, for `log dump` and `log verify`.

use std::path::Path;

use ringlog_controller::quorum::{FileSummary, summarize_file};
use ringlog_storage::inspect::{Report, Severity};

use super::line::Line;

pub(super) const FILE_NAME: &str = "quorum";
const DIRECTORY_NAME: &str = "__cluster_metadata-0";

fn read(path: &Path) -> Result<FileSummary, String> {
    let contents = std::fs::read(path).map_err(|error| error.to_string())?;
    summarize_file(&contents.into(), path).map_err(|error| error.to_string())
}

/// Checks the quorum file of a log directory or of its metadata directory. Returns whether
/// `directory` itself has one.
pub(super) fn verify(directory: &Path, report: &mut Report<'_>) -> bool {
    let own = directory.join(FILE_NAME);
    let nested = directory.join(DIRECTORY_NAME).join(FILE_NAME);
    for path in [&own, &nested].into_iter().filter(|path| path.is_file()) {
        match read(path).map(|summary| summary.torn_at) {
            Ok(None) => {}
            Ok(position) => {
                let text = "the last write is incomplete; startup ignores it";
                report.add(Severity::Note, path, position, text);
            }
            Err(text) => report.add(Severity::Problem, path, None, text),
        }
    }
    own.is_file()
}

/// Returns the line that describes a quorum file, or what is wrong with it.
pub(super) fn describe(path: &Path) -> Result<Line, String> {
    let summary = read(path)?;
    Ok(Line::new("quorum")
        .with("clusterId", summary.cluster_id)
        .with("nodeId", summary.node_id)
        .with("term", summary.term)
        .with("snapshotIndex", summary.snapshot_index)
        .with("commitIndex", summary.commit_index)
        .with("lastIndex", summary.last_index))
}
