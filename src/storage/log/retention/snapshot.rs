//! Replaces all records of a log with a file that summarizes them.

use std::rc::Rc;

use crate::log::write::roll;
use crate::log::{Log, LogError};

impl Log {
    /// Durably writes the file `name` beside the segments, and then deletes all records. Nothing
    /// may be appended meanwhile. After an error the file may exist while the records remain.
    pub async fn replace_with_snapshot(&self, name: &str, bytes: &[u8]) -> Result<(), LogError> {
        let log = &self.inner;
        log.check_open()?;
        let written = log
            .directory
            .space()
            .wait()
            .write_file(&log.path.join(name), bytes)
            .await;
        written.inspect_err(|error| log.directory.fail_if_flush(error))?;
        // A flush that failed on another shard may have discarded the write.
        log.directory.check_works()?;
        log.check_open()?;
        let active = Rc::clone(log.core.borrow().active());
        if active.size.get() > 0 {
            roll::roll(log, &active, log.reactor.wall_clock());
        }
        let end = self.state().log_end_offset;
        self.raise_log_start(end).await?;
        self.drop_old_segments(end).await.map(drop)
    }

    /// Reads the file that [`Log::replace_with_snapshot`] wrote, if there is one.
    pub async fn read_snapshot(
        &self,
        name: &str,
        size_max: usize,
    ) -> Result<Option<Vec<u8>>, LogError> {
        let path = self.inner.path.join(name);
        match self.inner.directory.disk().read_file(&path, size_max).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(LogError::io(&path, error)),
        }
    }
}
