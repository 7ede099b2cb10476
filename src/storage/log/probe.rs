//! A small durable write whose duration shows whether a log directory's disk and that of its
//! journals work, with or without traffic.

use std::path::{Path, PathBuf};

use ringlog_io::{Disk, File, IoClass, OpenOptions, WRITE_UNIT};

use super::{LogDirectory, LogError};
use crate::log::names::PROBE_FILE;

/// Only cluster nodes use it.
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

impl DiskProbe {
    pub fn new(directory: LogDirectory) -> DiskProbe {
        DiskProbe {
            own: Target::new(directory.path(), directory.disk()),
            journals: None,
            directory,
        }
    }

    /// Overwrites one block on each disk, flushes it, and reads that of the log directory back.
    pub async fn run(&mut self) {
        if self.write(0, WRITE_UNIT).await
            && let Some(file) = &self.own.file
            && let Err(error) = file.read_at(0, WRITE_UNIT, IoClass::Commit).await
        {
            logging::debug!(%error, "failed to probe a disk");
        }
    }

    /// Overwrites `size` bytes after that block, and returns whether it succeeded. Only one such
    /// write may run for a log directory at a time.
    pub async fn write_more(&mut self, size: usize) -> bool {
        self.write(WRITE_UNIT as u64, size).await
    }

    /// Writes to each disk and flushes. As anywhere, a failed flush fails the directory.
    async fn write(&mut self, position: u64, size: usize) -> bool {
        let directory = &self.directory;
        if directory.is_stopped() || directory.space().is_at_reserve() {
            return false;
        }
        if self.journals.is_none() {
            let folder = directory.journaling().folder().outside().await;
            self.journals = folder.map(|(path, disk)| Target::new(&path, &disk));
        }
        let mut has_written = true;
        for target in self.journals.iter_mut().chain([&mut self.own]) {
            if let Err(error) = target.write(position, size).await {
                logging::debug!(%error, "failed to probe a disk");
                directory.fail_if_flush(&error);
                has_written = false;
            }
        }
        has_written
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

    async fn write(&mut self, position: u64, size: usize) -> Result<(), LogError> {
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
        let written = file.write_at(disk.buffer(size), position, IoClass::Commit);
        written.await.map_err(failed)?;
        let synced = file.sync_data().await;
        synced.map_err(|error| LogError::flush(path, error))
    }
}
