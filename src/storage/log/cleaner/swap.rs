//! Replaces segments with their cleaned version (durability rule 11).
//!
//! 1. The new files are durable as `<name>.cleaned`.
//! 2. The manifest is renamed to `.manifest.swap` and the directory is synced. This commits the
//!    swap: from here on, recovery completes it.
//! 3. The old files are renamed out of use, the new ones take their names, and the directory is
//!    synced.
//! 4. The manifest gets its final name and the directory is synced.
//!
//! Readers keep the files that they have open. Those that need to open one wait for the log's
//! `names` lock, and then find the new segment.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use ringlog_protocol::types::Offset;

use super::input::check_in_use;
use super::job::Job;
use super::output::{self, Cleaned};
use crate::log::abort_index::AbortIndex;
use crate::log::log::LogInner;
use crate::log::read::history;
use crate::log::removal::Target;
use crate::log::retention::log_start;
use crate::log::segment::Segment;
use crate::log::{LogDirectory, LogError, extension, segment_path};

/// Added to the names of a cleaned segment's files until they are swapped in.
pub(crate) const CLEANED: &str = "cleaned";

/// The extension of the manifest of a swap that is committed but not complete.
pub(crate) const SWAP_MANIFEST: &str = "manifest.swap";

pub(super) async fn swap(job: &Job<'_>, cleaned: Cleaned) -> Result<(), LogError> {
    let (log, base_offset) = (job.log, cleaned.manifest.base_offset);
    let names = log.names.acquire(1).await;
    if let Err(error) = commit(job, &cleaned).await {
        drop(names);
        if !log.directory.has_failed() {
            output::discard(job, base_offset).await;
        }
        return Err(error);
    }
    let bases: Vec<_> = cleaned.inputs.iter().map(|it| it.base_offset).collect();
    let completed = complete(&log.directory, &log.path, &bases).await;
    let (retired, suffix) = completed.inspect_err(|error| log.directory.fail(error))?;
    let inputs = install(log, cleaned, &suffix);
    // The removal waits for reads and revokes zero-copy slices. It does not shrink these files,
    // because their size is given as 0.
    let files = Target::Files(retired.into_iter().map(|path| (path, 0)).collect());
    let delay = log.config.borrow().file_delete_delay;
    log.directory.removals().remove_later(delay, files, inputs);
    Ok(())
}

/// Renames the manifest. After an error, either the swap has not begun or the directory has failed.
async fn commit(job: &Job<'_>, cleaned: &Cleaned) -> Result<(), LogError> {
    let (log, base_offset) = (job.log, cleaned.manifest.base_offset);
    job.check()?;
    cleaned
        .inputs
        .iter()
        .try_for_each(|input| check_in_use(input))?;
    let from = segment_path(&log.path, base_offset, extension::MANIFEST);
    let from = from.with_added_extension(CLEANED);
    let to = segment_path(&log.path, base_offset, SWAP_MANIFEST);
    rename_manifest(job, &from, &to).await
}

/// After an error, either nothing was renamed or the directory has failed.
pub(super) async fn rename_manifest(job: &Job<'_>, from: &Path, to: &Path) -> Result<(), LogError> {
    let log = job.log;
    let renamed = log.directory.disk().rename(from, to).await;
    renamed.map_err(|error| {
        let error = LogError::io(from, error);
        // After any other error the rename may have happened.
        if !error.is_out_of_space() {
            log.directory.fail(&error);
        }
        error
    })
}

/// Completes a committed swap of the segments at `bases`, from whichever step it has reached.
/// Returns the new names of the old files, and the suffix that these have got.
pub(super) async fn complete(
    directory: &LogDirectory,
    log_path: &Path,
    bases: &[Offset],
) -> Result<(Vec<PathBuf>, String), LogError> {
    sync(directory, log_path).await?;
    let entries = directory.disk().list_dir(log_path).await;
    let entries = entries.map_err(|error| LogError::io(log_path, error))?;
    let exists = |path: &Path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        entries
            .binary_search_by(|entry| entry.name.as_str().cmp(&name))
            .is_ok()
    };
    // The same base offset can be replaced again before these files are removed.
    let suffix = format!(
        "{:016x}.{}",
        directory.reactor().random(),
        extension::DELETED
    );
    let (mut old, mut new) = (Vec::new(), Vec::new());
    for extension in extension::CONTENTS {
        let path = segment_path(log_path, bases[0], extension);
        let cleaned = path.with_added_extension(CLEANED);
        if exists(&cleaned) {
            old.push(path.clone());
            new.push((cleaned, path));
        }
    }
    for &base_offset in &bases[1..] {
        old.extend(extension::ALL.map(|extension| segment_path(log_path, base_offset, extension)));
    }
    old.retain(|path| exists(path));
    let retired: Vec<_> = old
        .iter()
        .map(|it| it.with_added_extension(&suffix))
        .collect();
    let renames: Vec<_> = old.into_iter().zip(retired.clone()).chain(new).collect();
    rename_all(directory, &renames).await?;
    sync(directory, log_path).await?;
    let [from, to] = [SWAP_MANIFEST, extension::MANIFEST]
        .map(|extension| segment_path(log_path, bases[0], extension));
    rename_all(directory, &[(from, to)]).await?;
    sync(directory, log_path).await?;
    Ok((retired, suffix))
}

async fn rename_all(
    directory: &LogDirectory,
    names: &[(PathBuf, PathBuf)],
) -> Result<(), LogError> {
    let outcomes = log_start::rename_each(directory, names).await;
    for ((from, to), outcome) in names.iter().zip(outcomes) {
        let is_retired = to.extension() == Some(extension::DELETED.as_ref());
        match outcome {
            Err(error) if is_retired && error.kind() == ErrorKind::NotFound => {}
            outcome => outcome.map_err(|error| LogError::io(from, error))?,
        }
    }
    Ok(())
}

pub(super) async fn sync(directory: &LogDirectory, log_path: &Path) -> Result<(), LogError> {
    let synced = directory.disk().sync_dir(log_path).await;
    synced.map_err(|error| LogError::flush(log_path, error))?;
    // A flush that failed on another shard may have discarded what this one covered.
    directory.check_works()
}

/// Puts the cleaned segment in place of its inputs in memory, and returns them.
fn install(log: &Rc<LogInner>, cleaned: Cleaned, suffix: &str) -> Vec<Rc<Segment>> {
    let (inputs, manifest) = (cleaned.inputs, cleaned.manifest);
    let (base_offset, end_offset) = (manifest.base_offset, manifest.end_offset);
    let modified_at = inputs.iter().map(|input| input.modified_at.get()).max();
    let size = manifest.digest.size;
    let segment = Segment::sealed(base_offset, size, end_offset, modified_at.unwrap_or(0));
    segment.manifest.set(Some(manifest));
    if let Some(entries) = cleaned.aborted {
        // The next checkpoint removes an empty file.
        let is_empty = entries.is_empty();
        let index = AbortIndex::in_memory(base_offset, entries, is_empty);
        segment.aborted.replace(index);
    }
    segment.remember_max_timestamp(&cleaned.index);
    (log.directory.index_cache()).adopt(&segment.index_facts, &cleaned.index, 1);
    let mut core = log.core.borrow_mut();
    for input in &inputs {
        core.segments.remove(&input.base_offset);
        input.take_out_of_use();
    }
    core.segments.insert(base_offset, segment);
    core.tail.forget_before(end_offset);
    drop(core);
    log.checkpoint.cleaned_to(end_offset);
    history::retire(log, &inputs, suffix);
    history::next_generation(log, base_offset..end_offset);
    log.directory.checkpoints().want(log);
    inputs
}
