//! Raises the format version of a log directory while the broker runs.
//!
//! A directory keeps the version it was created with until a newer feature is first used, so that
//! an upgrade can be rolled back until then.
//!
//! Shards need no common lock: each writes the same text to its own temporary file and renames it.

use std::cell::Cell;

use super::{LogDirectory, LogError};
use crate::io::Semaphore;
use crate::log_state::{MetaProperties, SINGLE_NODE_FORMAT_VERSION, format_version};

const META_PROPERTIES: &str = "meta.properties";
const TEXT_SIZE_MAX: usize = 64 << 10;

/// What one shard knows about the directory's format version.
pub(super) struct FormatState {
    is_raised: Cell<bool>,
    raising: Semaphore,
}

impl Default for FormatState {
    fn default() -> FormatState {
        FormatState {
            is_raised: Cell::new(false),
            raising: Semaphore::new(1),
        }
    }
}

impl FormatState {
    pub(super) fn is_raised(&self) -> bool {
        self.is_raised.get()
    }
}

impl LogDirectory {
    /// Raises the version for transactions, which Ringlog 0.1.0 would show as committed. No broker
    /// uses a directory without `meta.properties`, so it needs no version.
    pub(super) async fn allow_transactions(&self) -> Result<(), LogError> {
        match self.raise_format_version().await {
            Err(error) if error.is_not_found() => Ok(()),
            raised => raised,
        }
    }

    /// Durably raises the directory to format version 2. Call it before writing anything that
    /// version 1 lacks, and write nothing if it fails. It is idempotent, any shard may call it, and
    /// later calls on the same shard do no I/O. A higher version is kept.
    pub(crate) async fn raise_format_version(&self) -> Result<(), LogError> {
        let state = self.format_state();
        let _turn = state.raising.acquire(1).await;
        if state.is_raised.get() {
            return Ok(());
        }
        self.check_works()?;
        let written = self.write_format_version().await;
        written.inspect_err(|error| self.fail_if_flush(error))?;
        // A flush that failed on another shard may have discarded these writes.
        self.check_works()?;
        state.is_raised.set(true);
        Ok(())
    }

    async fn write_format_version(&self) -> Result<(), LogError> {
        let (disk, path) = (self.disk(), self.path().join(META_PROPERTIES));
        let bytes = disk.read_file(&path, TEXT_SIZE_MAX).await;
        let bytes = bytes.map_err(|error| LogError::io(&path, error))?;
        let text = String::from_utf8_lossy(&bytes);
        let corrupt = |error| LogError::corrupt(&path, 0, format!("{error}"));
        let properties = MetaProperties::decode(&text).map_err(corrupt)?;
        if format_version(&text).map_err(corrupt)? < Some(SINGLE_NODE_FORMAT_VERSION) {
            let own = path.with_added_extension(format!("{}.tmp", self.reactor().shard().0));
            let raised = properties.encode_with_format(SINGLE_NODE_FORMAT_VERSION);
            let written = self.space_wait().write_file(&own, raised.as_bytes());
            written.await?;
            let renamed = self.space_wait().retry(|| disk.rename(&own, &path)).await;
            renamed.map_err(|error| LogError::io(&path, error))?;
            tracing::info!(directory = %self.path().display(),
                version = SINGLE_NODE_FORMAT_VERSION,
                "raised the log directory's format version; older releases can no longer open it");
        }
        // Another shard, or a killed process, may have renamed the file without syncing its name.
        let synced = disk.sync_dir(self.path()).await;
        synced.map_err(|error| LogError::flush(self.path(), error))
    }
}
