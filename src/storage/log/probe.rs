//! A small durable write whose duration shows whether a log directory's disk and that of its
//! journals work, with or without traffic.

use std::path::{Path, PathBuf};

use ringlog_runtime::io::{Disk, File, IoClass, OpenOptions, WRITE_UNIT};

use super::{LogDirectory, LogError, SpaceLevel};

pub(super) const PROBE_FILE: &str = ".ringlog-probe";

/// It lives on shard 0 of a cluster node.
pub struct DiskProbe {
    directory: LogDirectory,
    own: Target,
    /// `None` while the journals are in the log directory.
    journals: Option<Target>,
}

struct Target {
    path: PathBuf,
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
            own: Target::new(directory.path(), directory.disk()),
            journals: None,
            directory,
        }
    }

    /// Overwrites one block on each disk and flushes it. As anywhere, a failed flush fails the
    /// directory.
    pub async fn run(&mut self) {
        let directory = &self.directory;
        if directory.is_stopped() || directory.is_at_reserve() {
            return;
        }
        if self.journals.is_none() {
            let folder = directory.journal_folder().await;
            self.journals = folder.map(|(path, disk)| Target::new(&path, &disk));
        }
        for target in self.journals.iter_mut().chain([&mut self.own]) {
            if let Err(error) = target.write().await {
                logging::debug!(%error, "failed to probe a disk");
                directory.fail_if_flush(&error);
            }
        }
    }
}

impl Target {
    fn new(folder: &Path, disk: &Disk) -> Target {
        Target {
            path: folder.join(PROBE_FILE),
            disk: disk.unobserved(),
            file: None,
        }
    }

    async fn write(&mut self) -> Result<(), LogError> {
        let Target { path, disk, file } = self;
        let failed = |error| LogError::io(path, error);
        let options = OpenOptions {
            write: true,
            create: true,
            lock_within: None,
        };
        let file = match file {
            Some(file) => file,
            None => file.insert(disk.open(path, options).await.map_err(failed)?),
        };
        let written = file.write_at(disk.buffer(WRITE_UNIT), 0, IoClass::Commit);
        written.await.map_err(failed)?;
        let synced = file.sync_data().await;
        synced.map_err(|error| LogError::flush(path, error))
    }
}
