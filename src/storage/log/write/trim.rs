//! Frees the blocks after the end of an active segment when disk space is low. An idle log always
//! does, so that busy ones get the budget.

use std::rc::Rc;

use ringlog_io::File;

use crate::log::log::LogInner;
use crate::log::segment::{Segment, align_up};
use crate::log::segment_state::Preparation;
use crate::log::write::allocate_ahead;
use crate::log::{Log, LogError};

impl Log {
    /// Returns the bytes that the active segment's file has after its last used unit.
    pub fn preallocated_bytes(&self) -> u64 {
        let core = self.inner.core.borrow();
        let file_size = core.active().open_file().map_or(0, |file| file.size());
        file_size.saturating_sub(align_up(core.active().size.get()))
    }

    /// Truncates the active segment's file to its last used unit if disk space is low, or if it has
    /// not used its allocated blocks since the last call. Does nothing while writes are pending.
    pub async fn trim_if_needed(&self) -> Result<(), LogError> {
        let log = &self.inner;
        let is_unused = allocate_ahead::is_unused(log.core.borrow().active());
        if !is_unused && !log.directory.space().is_low() {
            return Ok(());
        }
        let _sealing = log.sealing.acquire(1).await;
        log.check_open()?;
        let segment = Rc::clone(log.core.borrow().active());
        let size = align_up(segment.size.get());
        let is_idle = segment.is_all_written()
            && segment.has_durable_name()
            && !segment.is_being_prepared()
            && !log.is_truncating.get();
        let file = segment.open_file();
        let Some(file) = file.filter(|file| is_idle && file.size() > size) else {
            return Ok(());
        };
        // Keeps the writer out of the whole file until the new size is durable.
        segment.prepare(Preparation::Trimming);
        let trimmed = trim(log, &segment, &file, size).await;
        let trimmed = trimmed.inspect_err(|error| log.directory.fail(error));
        segment.end_preparation();
        log.retry_writes();
        trimmed
    }
}

async fn trim(log: &LogInner, segment: &Segment, file: &File, size: u64) -> Result<(), LogError> {
    log.directory.ahead_budget().keep(segment, 0);
    let truncated = file.set_size(size).await;
    truncated.map_err(|error| LogError::io(file.path(), error))?;
    let synced = file.sync_all().await;
    synced.map_err(|error| LogError::flush(file.path(), error))?;
    Ok(())
}
