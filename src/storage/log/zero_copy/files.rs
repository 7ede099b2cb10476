//! Opens segments for zero-copy reads.

use std::rc::Rc;

use crate::log::log::LogInner;
use crate::log::segment::Segment;
use crate::log::segment::cached::CachedSegment;
use crate::log::{extension, segment_path};

/// Opens a segment for zero-copy reads, unless it is open. Returns `None` if that fails or the
/// directory has too many open files in use.
pub(super) async fn open(log: &LogInner, segment: &Rc<Segment>) -> Option<Rc<CachedSegment>> {
    if let Some(cached) = segment.cached() {
        return Some(cached);
    }
    let _names = log.names.acquire(1).await;
    if let Some(cached) = segment.cached() {
        return Some(cached);
    }
    let files = log.directory.cached_files();
    let is_readable = log.check_readable().is_ok() && !segment.is_dropped();
    // A truncation may still replace the file of the segment that it shortens.
    if !is_readable || log.is_truncating.get() || !files.make_room(log.reactor.now()) {
        return None;
    }
    let path = segment_path(&log.path, segment.base_offset, extension::LOG);
    let file = files.open(log.directory.disk(), &path).await?;
    Some(files.adopt(segment, file, log.reactor.now()))
}
