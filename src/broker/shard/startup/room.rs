//! Free space at startup.
//!
//! A new log directory needs [`NEW_DIRECTORY_FREE_MIN`]. An existing one starts however full its
//! disk is, because a running broker is needed to delete data. To make space for startup, it gives
//! up these files in turn: deleted data, the reserve file, files that the broker writes again, and
//! finally indexes, which are rebuilt from their segments when they are needed.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use ringlog_io::{Disk, DiskFacts};
use ringlog_state::metadata::CLUSTER_METADATA_TOPIC;
use ringlog_storage::log::{
    LEADER_EPOCH_CHECKPOINT, RESERVE_FILE, extension, is_deleted_name, is_rewritten_file,
    may_be_of_flush, parse_segment_name, record_failed_flush,
};

use crate::shard::kernel::error::ShardError;
use crate::shard::kernel::metadata::partition_file::parse_partition;

/// Space for the metadata log, the first segments and the reserve.
const NEW_DIRECTORY_FREE_MIN: u64 = 16 << 20;

/// Space for the writes of a startup and of the first deletions.
const STARTUP_FREE_MIN: u64 = 1 << 20;

/// The usual block size, for estimating what removing a file frees.
const BLOCK_SIZE: u64 = 4096;

/// The suffix of a small file whose replacement was interrupted.
const TEMPORARY_SUFFIX: &str = ".tmp";

/// Returns the facts of a directory's disk. Frees space if the directory already belongs to this
/// broker (`is_own`), and otherwise requires it. The caller holds the directory's lock.
pub(in crate::shard) async fn find(
    disk: &Disk,
    path: &Path,
    is_own: bool,
) -> Result<DiskFacts, ShardError> {
    let fail = |error: io::Error| ShardError::directory(path, error);
    let facts = disk.facts(path).await.map_err(fail)?;
    if facts.free_bytes >= NEW_DIRECTORY_FREE_MIN {
        return Ok(facts);
    }
    if !is_own {
        let what = format!(
            "the disk is full ({} bytes free, {NEW_DIRECTORY_FREE_MIN} needed to set up the \
             directory); free some space",
            facts.free_bytes
        );
        return Err(ShardError::directory(path, what));
    }
    if let Err(error) = free_space(disk, path, &facts).await {
        if may_be_of_flush(&error) {
            // The next flush would succeed and hide the failure.
            record_failed_flush(disk, path, &facts).await;
        }
        return Err(fail(error));
    }
    disk.facts(path).await.map_err(fail)
}

async fn free_space(disk: &Disk, path: &Path, facts: &DiskFacts) -> io::Result<()> {
    let missing = async || {
        let space = disk.space(path).await;
        space.map(|space| STARTUP_FREE_MIN.saturating_sub(space.free_bytes))
    };
    let logs = remove_deleted(disk, path).await?;
    if missing().await? > 0 {
        remove_matching(disk, path, |name| name == RESERVE_FILE).await?;
    }
    if missing().await? > 0 {
        let is_temporary = |name: &str| name.ends_with(TEMPORARY_SUFFIX);
        let is_unneeded = |name: &str| {
            is_rewritten_file(name.strip_suffix(TEMPORARY_SUFFIX).unwrap_or(name), facts)
        };
        remove_matching(disk, path, is_unneeded).await?;
        for log in &logs {
            let is_unneeded = |name: &str| is_temporary(name) || name == LEADER_EPOCH_CHECKPOINT;
            remove_matching(disk, log, is_unneeded).await?;
        }
    }
    let mut removed_count = 0;
    // Each pass removes files, so the loop ends.
    while let size @ 1.. = missing().await?
        && let count @ 1.. = remove_indexes(disk, &logs, size).await?
    {
        removed_count += count;
    }
    if removed_count > 0 {
        logging::warn!(directory = %path.display(), files = removed_count,
            "the disk is full; removed index files to make space for startup. No records are \
             lost: each index is reported as missing and rebuilt when it is next needed");
    }
    Ok(())
}

/// Removes deleted logs and dropped segments. Returns the directories of the other logs.
async fn remove_deleted(disk: &Disk, path: &Path) -> io::Result<Vec<PathBuf>> {
    // Without this sync, a power loss could give a partly removed log its old name back.
    disk.sync_dir(path).await?;
    let metadata_log = format!("{CLUSTER_METADATA_TOPIC}-0");
    let is_dropped = |name: &str| {
        let parsed = parse_segment_name(name);
        parsed.is_some_and(|(_, extension)| extension.ends_with(extension::DELETED))
    };
    let mut logs = Vec::new();
    for entry in disk.list_dir(path).await? {
        let below = path.join(&entry.name);
        let is_log = parse_partition(&entry.name).is_some() || entry.name == metadata_log;
        if entry.is_dir && is_deleted_name(&entry.name) {
            disk.remove_dir_all(&below).await?;
        } else if entry.is_dir && is_log && !ringlog_storage::log::is_foreign_entry(&entry.name) {
            remove_matching(disk, &below, is_dropped).await?;
            logs.push(below);
        }
    }
    disk.sync_dir(path).await?;
    Ok(logs)
}

/// Removes about `size` bytes of index files: those of each log's oldest segments, which retention
/// deletes first, and those of active segments last. Returns how many files it removed.
async fn remove_indexes(disk: &Disk, logs: &[PathBuf], size: u64) -> io::Result<usize> {
    let mut candidates = Vec::new();
    for log in logs {
        let mut by_segment: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for entry in disk.list_dir(log).await? {
            if let Some((base_offset, extension::INDEX | extension::TIME_INDEX)) =
                parse_segment_name(&entry.name)
            {
                by_segment.entry(base_offset).or_default().push(entry);
            }
        }
        let count = by_segment.len();
        let ranked = by_segment.into_values().enumerate();
        candidates.extend(ranked.map(|(rank, files)| ((rank + 1 == count, rank), log, files)));
    }
    candidates.sort_by_key(|(order, ..)| *order);
    let mut chosen: BTreeMap<&PathBuf, Vec<String>> = BTreeMap::new();
    let mut freed = 0;
    for (_, log, files) in candidates {
        let files_size: u64 = files
            .iter()
            .map(|file| file.size.next_multiple_of(BLOCK_SIZE))
            .sum();
        if freed < size && files_size > 0 {
            freed += files_size;
            let names = files.into_iter().map(|file| file.name);
            chosen.entry(log).or_default().extend(names);
        }
    }
    for (log, names) in &chosen {
        remove_each(disk, log, names).await?;
    }
    Ok(chosen.values().map(Vec::len).sum())
}

async fn remove_matching(
    disk: &Disk,
    directory: &Path,
    matches: impl Fn(&str) -> bool,
) -> io::Result<()> {
    let entries = disk.list_dir(directory).await?.into_iter();
    let files = entries.filter(|entry| !entry.is_dir && matches(&entry.name));
    let names: Vec<_> = files.map(|entry| entry.name).collect();
    remove_each(disk, directory, &names).await
}

/// Removes files durably, since a file system may not reuse their blocks before that.
async fn remove_each(disk: &Disk, directory: &Path, names: &[String]) -> io::Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    let paths = names.iter().map(|name| directory.join(name)).collect();
    let removed: io::Result<()> = disk.remove_each(paths).await.into_iter().collect();
    removed?;
    disk.sync_dir(directory).await
}
