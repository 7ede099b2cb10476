//! A small durable write whose duration shows whether a log directory's disk works, with or without
//! traffic.

use ringlog_runtime::io::{Disk, File, IoClass, OpenOptions, WRITE_UNIT};

use super::{LogDirectory, LogError, SpaceLevel};

const PROBE_FILE: &str = ".ringlog-probe";

/// It lives on shard 0 of a cluster node.
pub struct DiskProbe {
    directory: LogDirectory,
    disk: Disk,
    file: Option<File>,
}

impl LogDirectory {
    /// Returns whether the directory rejects records until space is freed.
    #[doc(hidden)]
    pub fn is_at_reserve(&self) -> bool {
        self.space_budget().level() == SpaceLevel::Full
    }
}

impl DiskProbe {
    pub fn new(directory: LogDirectory) -> DiskProbe {
        DiskProbe {
            disk: directory.disk().unobserved(),
            directory,
            file: None,
        }
    }

    /// Overwrites one block and flushes it. As anywhere, a failed flush fails the directory.
    pub async fn run(&mut self) {
        if self.directory.has_failed() || self.directory.is_at_reserve() {
            return;
        }
        if let Err(error) = self.write().await {
            logging::debug!(%error, "failed to probe a log directory");
            self.directory.fail_if_flush(&error);
        }
    }

    async fn write(&mut self) -> Result<(), LogError> {
        let path = self.directory.path().join(PROBE_FILE);
        let failed = |error| LogError::io(&path, error);
        let options = OpenOptions {
            write: true,
            create: true,
            lock_within: None,
        };
        let file = match &self.file {
            Some(file) => file,
            None => self
                .file
                .insert(self.disk.open(&path, options).await.map_err(failed)?),
        };
        let written = file.write_at(self.disk.buffer(WRITE_UNIT), 0, IoClass::Commit);
        written.await.map_err(failed)?;
        file.sync_data()
            .await
            .map_err(|error| LogError::flush(&path, error))
    }
}
