//! `ringlog log accept-loss`: lets partitions open without a journal that is gone for good.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use super::args::AcceptLossArgs;
use super::disk_files::DiskFiles;
use super::verify::lock_out_brokers;
use crate::cli::ownership::OwnerGuard;
use crate::cli::terminal::output::Output;
use crate::inspect::{Files, JournalContents};
use crate::log::PARTITION_METADATA;
use crate::log_state::journal::UNREPLAYED_FILE;

pub(super) fn run(args: &AcceptLossArgs) -> Result<()> {
    let _owner = OwnerGuard::new(&args.directories);
    let mut accepted = Vec::new();
    for directory in &args.directories {
        let failed = || format!("cannot change {}", directory.display());
        accepted.extend(accept(directory).with_context(failed)?);
    }
    let mut out = Output::new();
    for partition in &accepted {
        writeln!(out, "{} will open without its journal", partition.display())?;
    }
    if accepted.is_empty() {
        writeln!(out, "no partition lacks its journal; nothing was changed")?;
    }
    Ok(out.flush()?)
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
