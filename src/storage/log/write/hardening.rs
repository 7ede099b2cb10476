//! A log goes over to class P: what it has shown readers is to survive a loss of power from now on.

use std::rc::Rc;

use crate::log::LogError;
use crate::log::log::LogInner;
use crate::log::segment::{Segment, extension, segment_path};

/// Makes durable what is written now; also in a directory that is full, where nothing flushes any
/// more: what lies there has its room, and is read on.
pub(in crate::log) async fn harden(log: &Rc<LogInner>) -> Result<(), LogError> {
    match log.flush_all().await {
        Err(LogError::Full { .. }) => {}
        flushed => return flushed,
    }
    let synced = sync_unflushed(log).await;
    synced.inspect_err(|error| log.directory.fail(error))
}

/// Syncs every file with something behind the last flush, then their names.
async fn sync_unflushed(log: &LogInner) -> Result<(), LogError> {
    let unflushed: Vec<Rc<Segment>> = {
        let core = log.core.borrow();
        let segments = core.segments.values();
        let behind = segments.filter(|segment| segment.end_offset.get() > core.durable_end);
        behind.cloned().collect()
    };
    for segment in unflushed {
        // The last one may have found no room for a file.
        let Some(file) = segment.open_file() else {
            continue;
        };
        let path = segment_path(&log.path, segment.base_offset, extension::LOG);
        let synced = file.sync_data().await;
        synced.map_err(|error| LogError::flush(&path, error))?;
    }
    if let Some(journal) = log.directory.journal() {
        journal.sync_cached().await?;
    }
    let _names = log.names.acquire(1).await;
    if log.is_closed.get() {
        return Err(LogError::Closed);
    }
    let synced = log.directory.disk().sync_dir(&log.path).await;
    synced.map_err(|error| LogError::flush(&log.path, error))
}
