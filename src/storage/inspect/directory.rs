//! Verifies a whole log directory: its own small files, then every partition.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{ErrorKind, Result};
use std::path::Path;

use ringlog_log_state::ring_ends::outdated_journal;
use ringlog_log_state::{
    FORMAT_VERSION, FormatError, MetaProperties, decode_offsets, format_version,
};
use ringlog_protocol::types::{Offset, TopicPartition};

use super::files::{Files, read_small_file};
use super::journal::JournalContents;
use super::partition::{PartitionOptions, verify};
use super::report::{Report, parse_directory_name};
use crate::log::{FLUSH_FAILED_PREFIX, is_foreign_entry};

const META_PROPERTIES: &str = "meta.properties";
const METADATA_DIRECTORY: &str = "__cluster_metadata-0";
const CLEAN_SHUTDOWN_MARKER: &str = ".kafka_cleanshutdown";
const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
const LOG_STARTS: &str = "log-start-offset-checkpoint";

/// Suffixes of directories that hold no live partition: deleted, stray or quarantined ones, and
/// incomplete moves between log directories.
const OUT_OF_USE_SUFFIXES: [&str; 5] = ["-delete", "-stray", "-future", "-moved", "-corrupt"];

/// Verifies a whole log directory and reports its problems. Fails only if the directory itself
/// cannot be read.
pub fn verify_log_directory(
    files: &dyn Files,
    directory: &Path,
    is_deep: bool,
    report: &mut Report<'_>,
) -> Result<()> {
    let entries = files.list(directory)?;
    let has = |name: &str| entries.iter().any(|entry| entry.name == name);
    let is_ours = check_identity(files, directory, report)?;
    let recovery_points = read_offsets(files, directory, RECOVERY_POINTS, report)?;
    let log_starts = read_offsets(files, directory, LOG_STARTS, report)?;
    if is_ours && has(CLEAN_SHUTDOWN_MARKER) {
        let names = entries.iter().map(|entry| entry.name.as_str()).collect();
        check_all_there(directory, &names, &recovery_points, report);
    }
    let journals = read_journals(files, directory, report)?;
    for entry in &entries {
        let path = directory.join(&entry.name);
        if !entry.is_dir && entry.name.starts_with(FLUSH_FAILED_PREFIX) {
            report.problem(
                &path,
                "a flush failed in this log directory: the verified data may be cached and not on \
                 disk",
            );
        }
        let has_suffix = |end: &&str| entry.name.ends_with(end);
        if !entry.is_dir || OUT_OF_USE_SUFFIXES.iter().any(has_suffix) {
            continue;
        }
        let Some(partition) = parse_directory_name(&entry.name) else {
            continue;
        };
        if is_foreign_entry(&entry.name) && !recovery_points.contains_key(&partition) {
            continue;
        }
        if is_quorum_only(files, &path) {
            continue;
        }
        let options = PartitionOptions {
            was_stopped_cleanly: has(CLEAN_SHUTDOWN_MARKER),
            recovery_point: recovery_points.get(&partition).copied().unwrap_or(0),
            is_deep,
        };
        let end = match verify(files, &path, &options, &journals, report) {
            Ok(end) => end,
            // An unreadable partition does not stop the verification of the others.
            Err(error) => {
                report.problem(&path, error.to_string());
                continue;
            }
        };
        let checkpoints = [
            (RECOVERY_POINTS, &recovery_points),
            (LOG_STARTS, &log_starts),
        ];
        for (name, offsets) in checkpoints {
            if let Some(&offset) = offsets.get(&partition)
                && offset > end
            {
                let text =
                    format!("{partition}: offset {offset} is beyond the log end offset {end}");
                report.problem(&directory.join(name), text);
            }
        }
    }
    Ok(())
}

fn read_journals(
    files: &dyn Files,
    directory: &Path,
    report: &mut Report<'_>,
) -> Result<JournalContents> {
    let journals = JournalContents::read(files, directory)?;
    for path in &journals.corrupt {
        report.problem(path, "both copies of the journal's header are corrupt");
    }
    for path in &journals.outdated {
        report.problem(path, outdated_journal(directory));
    }
    Ok(journals)
}

/// Returns whether `path` is a cluster member's metadata directory, which has the quorum file
/// instead of segments.
fn is_quorum_only(files: &dyn Files, path: &Path) -> bool {
    let entries = if path.ends_with(METADATA_DIRECTORY) {
        files.list(path).unwrap_or_default()
    } else {
        return false;
    };
    let has_quorum = entries.iter().any(|it| it.name.starts_with("quorum"));
    has_quorum && !entries.iter().any(|it| it.name.ends_with(".log"))
}

/// Checks that every partition in the checkpoint has its directory, as it must after a clean
/// shutdown.
fn check_all_there(
    directory: &Path,
    names: &BTreeSet<&str>,
    recovery_points: &BTreeMap<TopicPartition, Offset>,
    report: &mut Report<'_>,
) {
    for (partition, &end) in recovery_points {
        let name = partition.to_string();
        if end > 0 && !names.contains(name.as_str()) {
            let text = format!(
                "partition directory is missing; its records up to offset {end} are lost unless it \
                 was moved to another log directory"
            );
            report.problem(&directory.join(name), text);
        }
    }
}

/// Whether the directory is Ringlog's, and not Kafka's.
fn check_identity(files: &dyn Files, directory: &Path, report: &mut Report<'_>) -> Result<bool> {
    let path = directory.join(META_PROPERTIES);
    let fault = match read_small_file(files, &path) {
        Ok(bytes) => match read_identity(&String::from_utf8_lossy(&bytes)) {
            Ok(None) => return Ok(false),
            Ok(Some(..=FORMAT_VERSION)) => return Ok(true),
            Ok(Some(newer)) => format!(
                "format version {newer} was written by a newer release; verify it with that release"
            ),
            Err(error) => error.to_string(),
        },
        Err(error) if error.kind() == ErrorKind::NotFound => "file is missing".to_owned(),
        Err(error) => return Err(error),
    };
    report.problem(&path, fault);
    Ok(false)
}

/// Returns the format of a directory with a readable identity, or `None` for one of Kafka's.
fn read_identity(text: &str) -> std::result::Result<Option<u32>, FormatError> {
    MetaProperties::decode(text)?;
    format_version(text)
}

/// Reads a checkpoint file of the directory. A missing file counts as empty.
fn read_offsets(
    files: &dyn Files,
    directory: &Path,
    name: &str,
    report: &mut Report<'_>,
) -> Result<BTreeMap<TopicPartition, Offset>> {
    let path = directory.join(name);
    let bytes = match read_small_file(files, &path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeMap::new()),
        Err(error) => return Err(error),
    };
    let decoded = decode_offsets(&String::from_utf8_lossy(&bytes));
    if let Err(error) = &decoded {
        report.problem(&path, error.to_string());
    }
    Ok(decoded.unwrap_or_default())
}
