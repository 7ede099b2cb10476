//! The cleaner's part of opening a log: completes or discards interrupted swaps, and loads the
//! manifests of cleaned segments.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::rc::Rc;

use ringlog_io::{DirEntry, IoClass, OpenOptions};
use ringlog_log_state::{BatchDigest, FormatError, SegmentManifest};
use ringlog_protocol::batch::{BatchIter, CrcCheck, ScanEnd};
use ringlog_protocol::types::Offset;

use super::swap::{self, CLEANED, SWAP_MANIFEST};
use crate::log::names::SMALL_FILE_SIZE_MAX;
use crate::log::segment::Segment;
use crate::log::segment_files::remove_files;
use crate::log::{LogDirectory, LogError, extension, parse_segment_name, segment_path};

const READ_SIZE: usize = 1 << 20;

/// Returns the base offsets of the files with this extension.
fn bases_with(entries: &[DirEntry], wanted: &str) -> Vec<Offset> {
    let names = entries
        .iter()
        .filter_map(|entry| parse_segment_name(&entry.name));
    let found = names.filter(|(_, extension)| *extension == wanted);
    found.map(|(base_offset, _)| base_offset).collect()
}

async fn read_manifest(
    directory: &LogDirectory,
    path: &Path,
    base_offset: Offset,
) -> Result<Result<SegmentManifest, FormatError>, LogError> {
    let bytes = directory.disk().read_file(path, SMALL_FILE_SIZE_MAX).await;
    let bytes = bytes.map_err(|error| LogError::io(path, error))?;
    Ok(SegmentManifest::decode(&bytes, base_offset))
}

/// Completes committed swaps and removes the files of uncommitted ones. Returns whether `entries`,
/// the listing of the log's directory, is outdated as a result.
pub(in crate::log) async fn finish_swaps(
    directory: &LogDirectory,
    log_path: &Path,
    entries: &[DirEntry],
) -> Result<bool, LogError> {
    let committed = bases_with(entries, SWAP_MANIFEST);
    for &base_offset in &committed {
        let manifest = check_swap(directory, log_path, base_offset).await?;
        let names = entries
            .iter()
            .filter_map(|entry| parse_segment_name(&entry.name));
        let replaced = base_offset..manifest.end_offset;
        let mut bases: Vec<_> = names.map(|(base, _)| base).collect();
        bases.retain(|base| replaced.contains(base));
        bases.dedup();
        swap::complete(directory, log_path, &bases).await?;
        logging::info!(log = %log_path.display(), base_offset,
            "completed an interrupted compaction");
    }
    let is_temporary = |entry: &&DirEntry| {
        let parts = parse_segment_name(&entry.name).map(|(_, extension)| extension.split('.'));
        parts.is_some_and(|mut parts| parts.any(|part| part == CLEANED))
    };
    let temporary = entries.iter().filter(is_temporary);
    let temporary: Vec<_> = temporary.map(|entry| log_path.join(&entry.name)).collect();
    if temporary.is_empty() {
        return Ok(!committed.is_empty());
    }
    remove_files(directory.disk(), log_path, temporary).await?;
    Ok(true)
}

/// Verifies the new segment of a committed swap before its originals are deleted.
async fn check_swap(
    directory: &LogDirectory,
    log_path: &Path,
    base_offset: Offset,
) -> Result<SegmentManifest, LogError> {
    let path = segment_path(log_path, base_offset, SWAP_MANIFEST);
    let corrupt = |fault: String| {
        let fault = format!(
            "an interrupted compaction cannot be completed: {fault}; no file was changed. Restore \
             the partition from a backup, or see \"Interrupted swaps\" in docs/compaction.md"
        );
        LogError::corrupt(&path, 0, fault)
    };
    let manifest = read_manifest(directory, &path, base_offset).await?;
    let manifest = manifest.map_err(|error| corrupt(error.to_string()))?;
    let in_place = segment_path(log_path, base_offset, extension::LOG);
    let found = match digest_of(directory, &in_place.with_added_extension(CLEANED)).await? {
        None => digest_of(directory, &in_place).await?,
        found => found,
    };
    manifest
        .check(&found.unwrap_or_default())
        .map_err(corrupt)?;
    Ok(manifest)
}

/// Returns the digest of a file's leading valid batches, or `None` if it does not exist.
async fn digest_of(directory: &LogDirectory, path: &Path) -> Result<Option<BatchDigest>, LogError> {
    let failed = |error| LogError::io(path, error);
    let file = match directory.disk().open(path, OpenOptions::default()).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(failed)?,
    };
    let (mut digest, mut size) = (BatchDigest::default(), READ_SIZE);
    while digest.size < file.size() {
        let chunk = file.read_at(digest.size, size, IoClass::Background).await;
        let chunk = chunk.map_err(failed)?;
        let mut batches = BatchIter::new(&chunk, CrcCheck::Verify);
        batches.by_ref().for_each(|batch| digest.add(&batch));
        size = match batches.end() {
            _ if batches.position() > 0 => READ_SIZE,
            Some(ScanEnd::Truncated { needed })
                if needed > size && digest.size + needed as u64 <= file.size() =>
            {
                needed
            }
            _ => break,
        };
    }
    Ok(Some(digest))
}

/// Reads the manifests in a log's directory. A corrupt one maps to `None`.
pub(in crate::log) async fn load_manifests(
    directory: &LogDirectory,
    log_path: &Path,
    entries: &[DirEntry],
) -> Result<BTreeMap<Offset, Option<SegmentManifest>>, LogError> {
    let mut manifests = BTreeMap::new();
    for base_offset in bases_with(entries, extension::MANIFEST) {
        let path = segment_path(log_path, base_offset, extension::MANIFEST);
        let manifest = read_manifest(directory, &path, base_offset).await?;
        if let Err(error) = &manifest {
            let fault = format!("{error}; the segment counts as not cleaned");
            directory.record_corruption(&LogError::corrupt(&path, 0, fault));
        }
        manifests.insert(base_offset, manifest.ok());
    }
    if !manifests.is_empty() {
        // A killed process may not have synced the last step of a swap.
        swap::sync(directory, log_path).await?;
    }
    Ok(manifests)
}

/// Gives the sealed segments their manifests. Returns the base offsets of the other manifests:
/// corrupt ones, and those whose segment is gone or has become the active one.
pub(in crate::log) fn attach_manifests(
    manifests: &BTreeMap<Offset, Option<SegmentManifest>>,
    segments: &BTreeMap<Offset, Rc<Segment>>,
) -> Vec<Offset> {
    let mut unused = Vec::new();
    for (&base_offset, &manifest) in manifests {
        let segment = segments.get(&base_offset).filter(|it| it.is_sealed());
        match segment.zip(manifest) {
            Some((segment, manifest)) if manifest.end_offset <= segment.end_offset.get() => {
                segment.manifest.set(Some(manifest));
            }
            _ => unused.push(base_offset),
        }
    }
    unused
}
