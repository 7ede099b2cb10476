//! `ringlog log accept-loss`: lets partitions open without a journal or directory that is lost.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use ringlog_log_state::journal::{ABSENT_FILE, UNREPLAYED_FILE};
use ringlog_node_cli::ownership::OwnerGuard;
use ringlog_node_cli::terminal::output::Output;
use ringlog_storage::inspect::{Files, JournalContents};
use ringlog_storage::log::PARTITION_METADATA;

use super::args::AcceptLossArgs;
use super::disk_files::DiskFiles;
use super::verify::lock_out_brokers;

pub(super) fn run(args: &AcceptLossArgs) -> Result<()> {
    let _owner = OwnerGuard::new(&args.directories);
    let (mut out, mut is_changed) = (Output::new(), false);
    for directory in &args.directories {
        let failed = || format!("cannot change {}", directory.display());
        if accept_absence(directory).with_context(failed)? {
            writeln!(out, "{} will restart at offset 0", directory.display())?;
            is_changed = true;
            continue;
        }
        for partition in accept(directory).with_context(failed)? {
            writeln!(out, "{} will open without its journal", partition.display())?;
            is_changed = true;
        }
    }
    if !is_changed {
        writeln!(out, "no partition lacks its journal; nothing was changed")?;
    }
    Ok(out.flush()?)
}

/// Lets a partition start empty, if `directory` is its missing or empty directory.
fn accept_absence(directory: &Path) -> Result<bool> {
    let directory = std::path::absolute(directory)?;
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    let is_partition = name
        .rsplit_once('-')
        .is_some_and(|it| it.1.parse::<u32>().is_ok());
    let parent = directory
        .parent()
        .filter(|it| it.join("meta.properties").exists());
    let Some(log_directory) = parent.filter(|_| is_partition) else {
        return Ok(false);
    };
    let _locked = lock_out_brokers(log_directory)?;
    let entries = or_empty(DiskFiles.list(&directory))?;
    if !entries
        .iter()
        .all(|it| it.name == UNREPLAYED_FILE && it.size == 0)
    {
        return Ok(false);
    }
    // Only the broker knows its partitions and its other log directories.
    let list = log_directory.join(ABSENT_FILE);
    let absent = or_empty(std::fs::read_to_string(&list))?;
    if !absent.lines().any(|it| name == it) {
        bail!(
            "the broker's last startup did not report {name} as missing from this log directory. \
             Check the name and the other log directories, or start the broker and use the path \
             in its log"
        );
    }
    std::fs::create_dir_all(&directory)?;
    File::create(directory.join(UNREPLAYED_FILE))?.sync_all()?;
    File::open(&directory)?.sync_all()?;
    File::open(log_directory)?.sync_all()?;
    Ok(true)
}

/// Treats a file or directory that does not exist as empty.
fn or_empty<T: Default>(read: std::io::Result<T>) -> std::io::Result<T> {
    match read {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(T::default()),
        read => read,
    }
}

/// Returns the partitions that lacked their journal.
fn accept(directory: &Path) -> Result<Vec<PathBuf>> {
    let directory = std::path::absolute(directory)?;
    let (log_directory, mut partitions) = if directory.join("meta.properties").exists() {
        let entries = DiskFiles
            .list(&directory)?
            .into_iter()
            .filter(|it| it.is_dir);
        (
            directory.as_path(),
            entries.map(|it| directory.join(it.name)).collect(),
        )
    } else if directory.join(PARTITION_METADATA).exists() {
        (
            directory.parent().unwrap_or(&directory),
            vec![directory.clone()],
        )
    } else {
        bail!(
            "not a log directory (no meta.properties) or a partition directory (no \
             {PARTITION_METADATA})"
        );
    };
    let _locked = lock_out_brokers(log_directory)?;
    let journals = JournalContents::read(&DiskFiles, log_directory)?;
    partitions.retain(|it| journals.missing(&DiskFiles, it).is_some());
    for partition in &partitions {
        // Recovery takes this file for all that the journal had, unless it finds the journal too.
        File::create_new(partition.join(UNREPLAYED_FILE))?.sync_all()?;
        File::open(partition)?.sync_all()?;
    }
    Ok(partitions)
}
