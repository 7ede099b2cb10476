//! Marks a segment as cleaned in which a pass has changed nothing. It only gets a manifest, so a
//! crash leaves it either cleaned or as dirty as before.

use std::rc::Rc;

use ringlog_log_state::SegmentManifest;
use ringlog_protocol::types::{Offset, Timestamp};

use super::input::{Input, check_in_use};
use super::job::Job;
use super::{output, swap};
use crate::log::segment::Segment;
use crate::log::{LogError, extension, segment_path};

/// Returns whether a segment is worth examining before it is rewritten. A small one that can take
/// its successor is merged even if it loses nothing.
pub(super) fn may_stay(job: &Job<'_>, segment: &Segment, next: Option<&Rc<Segment>>) -> bool {
    let (size, size_max) = (segment.size.get(), job.log.config.borrow().segment_size_max);
    let can_merge = next.is_some_and(|next| size + next.size.get() <= size_max);
    size > 0 && (size > size_max / 2 || !can_merge)
}

/// Returns the manifest of a segment that was read to its end, unless it lacks the last batch that
/// a cleaned segment must have.
pub(super) fn manifest_of(
    segment: &Segment,
    input: &Input<'_>,
    map_end: Offset,
    delete_horizon: Option<Timestamp>,
) -> Option<SegmentManifest> {
    let offsets = segment.base_offset..segment.end_offset.get();
    let batches_end = SegmentManifest::batches_end(offsets.start, offsets.end);
    (input.last_batch?.last_offset() + 1 == batches_end)
        .then(|| output::manifest(offsets, map_end, delete_horizon, input.digest))
}

/// Makes the manifest durable, before any later segment can lose a tombstone.
pub(super) async fn keep(
    job: &Job<'_>,
    segment: &Segment,
    manifest: SegmentManifest,
) -> Result<(), LogError> {
    let log = job.log;
    if segment.manifest.get() == Some(manifest) {
        return Ok(());
    }
    job.check()?;
    let from = output::temporary_path(job, segment.base_offset, extension::MANIFEST);
    let written = log.directory.disk().write_file(&from, manifest.encode());
    let written = written.await;
    written.map_err(|error| LogError::replacing(&from, error))?;
    // Retention must either find the manifest or keep it from appearing.
    let _names = log.names.acquire(1).await;
    job.check()?;
    check_in_use(segment)?;
    let to = segment_path(&log.path, segment.base_offset, extension::MANIFEST);
    swap::rename_manifest(job, &from, &to).await?;
    swap::sync(&log.directory, &log.path).await?;
    segment.manifest.set(Some(manifest));
    log.checkpoint.cleaned_to(manifest.end_offset);
    log.directory.checkpoints().want(log);
    Ok(())
}
