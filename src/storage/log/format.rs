//! Raises the format version of a log directory while the broker runs.
//!
//! A directory keeps the version it was created with until a newer feature is first used, so that
//! an upgrade can be rolled back until then.
//!
//! Shards need no common lock: each writes the same text to its own temporary file and renames it.

use std::cell::Cell;
use std::rc::Rc;

use ringlog_io::Semaphore;
use ringlog_log_state::{
    FormatError, MetaProperties, SINGLE_NODE_FORMAT_VERSION, data_format_version, has_journal,
    journal_folder,
};

use super::LogError;
use crate::log::directory_io::DirectoryIo;
use crate::log::space::space_monitor::DirectorySpace;

const META_PROPERTIES: &str = "meta.properties";
const TEXT_SIZE_MAX: usize = 64 << 10;

/// One shard's view of the directory's format version.
pub struct FormatVersion {
    directory: Rc<DirectoryIo>,
    space: Rc<DirectorySpace>,
    is_raised: Cell<bool>,
    raising: Semaphore,
}

impl FormatVersion {
    pub(super) fn new(space: &Rc<DirectorySpace>) -> FormatVersion {
        FormatVersion {
            directory: Rc::clone(space.directory()),
            space: Rc::clone(space),
            is_raised: Cell::new(false),
            raising: Semaphore::new(1),
        }
    }

    pub(super) fn is_raised(&self) -> bool {
        self.is_raised.get()
    }

    /// Raises the version for transactions, which Ringlog 0.1.0 would show as committed. No broker
    /// uses a directory without `meta.properties`, so it needs no version.
    pub(super) async fn allow_transactions(&self) -> Result<(), LogError> {
        match self.raise().await {
            Err(error) if error.is_not_found() => Ok(()),
            raised => raised,
        }
    }

    /// Durably raises the directory to format version 2. Call it before writing anything that
    /// version 1 lacks, and write nothing if it fails. It is idempotent, any shard may call it, and
    /// later calls on the same shard do no I/O. A higher version is kept.
    pub async fn raise(&self) -> Result<(), LogError> {
        let _permit = self.raising.acquire(1).await;
        if self.is_raised.get() {
            return Ok(());
        }
        self.directory.check_works()?;
        let written = self.write_format_version().await;
        written.inspect_err(|error| self.directory.fail_if_flush(error))?;
        // A flush that failed on another shard may have discarded these writes.
        self.directory.check_works()?;
        self.is_raised.set(true);
        Ok(())
    }

    async fn write_format_version(&self) -> Result<(), LogError> {
        let raise = |text: &str| {
            let version = data_format_version(text)?.max(SINGLE_NODE_FORMAT_VERSION);
            MetaProperties::with_format(text, version, has_journal(text))
        };
        if self.change_format(raise).await? {
            logging::info!(directory = %self.directory.path().display(),
                version = SINGLE_NODE_FORMAT_VERSION,
                "raised the log directory's format version");
        }
        Ok(())
    }

    /// Durably records whether the directory may have records in journals, which makes older
    /// releases reject it, and their [`journal_folder`]. No log may be open on another shard.
    pub(super) async fn set_journal_format(
        &self,
        journal: Option<Option<&str>>,
    ) -> Result<(), LogError> {
        let _permit = self.raising.acquire(1).await;
        let change = |text: &str| match journal {
            Some(folder) => MetaProperties::with_journal(text, folder),
            None => MetaProperties::with_format(text, data_format_version(text)?, false),
        };
        let changed = self.change_format(change).await;
        changed.inspect_err(|error| self.directory.fail_if_flush(error))?;
        self.directory.check_works()
    }

    pub(super) async fn read_meta_properties(&self) -> Result<String, LogError> {
        let path = self.directory.path().join(META_PROPERTIES);
        let bytes = self.directory.disk().read_file(&path, TEXT_SIZE_MAX).await;
        let bytes = bytes.map_err(|error| LogError::io(&path, error))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Applies `change` to the text of `meta.properties`. Returns whether that changed the format.
    async fn change_format(
        &self,
        change: impl Fn(&str) -> Result<String, FormatError>,
    ) -> Result<bool, LogError> {
        let disk = self.directory.disk();
        let path = self.directory.path().join(META_PROPERTIES);
        let text = self.read_meta_properties().await?;
        let changed = change(&text);
        let changed = changed.map_err(|error| LogError::corrupt(&path, 0, format!("{error}")))?;
        let [before, after] = [&text, &changed]
            .map(|it| (data_format_version(it), has_journal(it), journal_folder(it)));
        if after != before {
            let own =
                path.with_added_extension(format!("{}.tmp", self.directory.reactor().shard().0));
            let written = self.space.wait().write_file(&own, changed.as_bytes());
            written.await?;
            let renamed = self.space.wait().retry(|| disk.rename(&own, &path)).await;
            renamed.map_err(|error| LogError::io(&path, error))?;
        }
        // Another shard, or a killed process, may have renamed the file without syncing its name.
        let synced = disk.sync_dir(self.directory.path()).await;
        synced.map_err(|error| LogError::flush(self.directory.path(), error))?;
        Ok(after != before)
    }
}
