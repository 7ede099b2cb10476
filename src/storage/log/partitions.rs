//! Examines, renames and deletes the directories of partitions, without opening their logs.

mod comparison;
mod unserved;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use ringlog_log_state::journal_link::JournalLink;
use ringlog_log_state::{FoundCheckpoints, LogState};
use ringlog_protocol::types::{FILE_NAME_SIZE_MAX, LeaderEpoch, TopicPartition};

use crate::log::directory_io::DirectoryIo;
use crate::log::lower_layer::remove_in_place;
use crate::log::names::SMALL_FILE_SIZE_MAX;
use crate::log::offset_files::OffsetFiles;
use crate::log::removal::{Removals, Target};
use crate::log::segment::Segment;
use crate::log::space::space_monitor::DirectorySpace;
use crate::log::{CHECKPOINT_FILE, DELETED_SUFFIX, LogError, move_by_entry};

/// The partitions' directories in one log directory, as one shard sees them.
pub struct PartitionDirectories {
    directory: Rc<DirectoryIo>,
    space: Rc<DirectorySpace>,
    removals: Rc<Removals>,
    offset_files: Rc<OffsetFiles>,
}

impl PartitionDirectories {
    pub(super) fn new(
        space: &Rc<DirectorySpace>,
        removals: &Rc<Removals>,
        offset_files: &Rc<OffsetFiles>,
    ) -> PartitionDirectories {
        PartitionDirectories {
            directory: Rc::clone(space.directory()),
            space: Rc::clone(space),
            removals: Rc::clone(removals),
            offset_files: Rc::clone(offset_files),
        }
    }

    /// Forgets the pending removals and the offsets of a partition whose directory was renamed.
    pub(super) fn forget(&self, name: &TopicPartition) {
        self.removals
            .forget_below(&self.directory.path().join(name.to_string()));
        self.offset_files.forget(name);
    }

    /// Returns the newest checkpoint of a log that is not open, or `None` if it cannot be read.
    pub async fn peek_checkpoint(&self, log: &Path) -> Option<(LogState, JournalLink)> {
        let disk = self.directory.disk();
        let read = disk.read_file(&log.join(CHECKPOINT_FILE), SMALL_FILE_SIZE_MAX);
        let found = FoundCheckpoints::of(&read.await.ok()?);
        Some((found.newest?.0.state, found.link))
    }

    /// Returns the latest leader epoch in that checkpoint.
    pub async fn peek_latest_epoch(&self, log: &Path) -> Option<LeaderEpoch> {
        self.peek_checkpoint(log).await?.0.epochs.latest_epoch()
    }

    /// Returns an unused path for the partition directory `name` when it is taken out of use. It is
    /// unique even if long names are shortened to fit the suffix and differ only in the removed
    /// part.
    pub fn path_aside(&self, name: &str, suffix: &str) -> PathBuf {
        let reactor = self.directory.reactor();
        let id = (u128::from(reactor.random()) << 64) | u128::from(reactor.random());
        let added = format!(".{id:032x}{suffix}");
        let kept = name.floor_char_boundary(FILE_NAME_SIZE_MAX - added.len());
        self.directory
            .path()
            .join(format!("{}{added}", &name[..kept]))
    }

    /// Leaves the closed log of another broker's partition to the operator.
    pub async fn keep_unassigned(&self, name: &TopicPartition) -> Result<(), LogError> {
        let path = self.mark_stray(&name.to_string()).await?;
        self.forget(name);
        logging::warn!(partition = %name, path = %path.display(),
            "keeping a replica that is not assigned to this broker, because it is newer than the \
             metadata or the other replicas may lack its records; delete it if you do not need \
             them");
        Ok(())
    }

    /// Durably gives a directory a name that the broker neither opens nor deletes.
    pub async fn mark_stray(&self, name: &str) -> Result<PathBuf, LogError> {
        let to = self.path_aside(name, "-stray");
        self.move_directory(&self.directory.path().join(name), &to)
            .await?;
        self.sync_names().await?;
        Ok(to)
    }

    pub(super) async fn move_directory(&self, from: &Path, to: &Path) -> Result<(), LogError> {
        let disk = self.directory.disk();
        match self.space.wait().retry(|| disk.rename(from, to)).await {
            Err(error) if error.kind() == ErrorKind::CrossesDevices => {
                move_by_entry(disk, from, to).await
            }
            renamed => renamed.map_err(|error| LogError::io(from, error)),
        }
    }

    /// Durably gives the source of an interrupted switch its partition's name back.
    pub async fn restore_moved(&self, moved: &str, name: &TopicPartition) -> Result<(), LogError> {
        let from = self.directory.path().join(moved);
        let to = self.directory.path().join(name.to_string());
        let renamed = self
            .space
            .wait()
            .retry(|| self.directory.disk().rename(&from, &to));
        renamed.await.map_err(|error| LogError::io(&from, error))?;
        self.sync_names().await
    }

    /// Durably renames a directory out of use, and removes it in the background.
    pub async fn discard(&self, name: &str) -> Result<(), LogError> {
        let (path, disk) = (self.directory.path().join(name), self.directory.disk());
        let aside = self.path_aside(name, DELETED_SUFFIX);
        match self.space.wait().retry(|| disk.rename(&path, &aside)).await {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) if error.kind() == ErrorKind::CrossesDevices => {
                return remove_in_place(disk, &path).await;
            }
            renamed => renamed.map_err(|error| LogError::io(&path, error))?,
        }
        self.removals.forget_below(&path);
        self.sync_names().await?;
        self.removals.remove_leftover(aside);
        Ok(())
    }

    /// Makes the names in this directory durable. A failure is final.
    pub async fn sync_names(&self) -> Result<(), LogError> {
        let synced = self.directory.disk().sync_dir(self.directory.path()).await;
        let synced = synced.map_err(|error| LogError::flush(self.directory.path(), error));
        synced.inspect_err(|error| self.directory.fail_if_flush(error))
    }

    /// As [`Log::delete`](super::Log::delete), for a log that could not be opened.
    pub async fn delete_unopened(&self, partition: &TopicPartition) -> Result<(), LogError> {
        let deleted = self.put_aside(partition, Vec::new()).await;
        deleted.inspect_err(|error| self.directory.fail_if_flush(error))
    }

    /// Renames a partition's directory out of use, and removes it once `segments` have no readers.
    pub(super) async fn put_aside(
        &self,
        partition: &TopicPartition,
        segments: Vec<Rc<Segment>>,
    ) -> Result<(), LogError> {
        self.offset_files.forget(partition);
        let name = partition.to_string();
        let path = self.directory.path().join(&name);
        let aside = self.path_aside(&name, DELETED_SUFFIX);
        let disk = self.directory.disk();
        let failed = |error| LogError::io(&path, error);
        let renamed = self.space.wait().retry(|| disk.rename(&path, &aside));
        match renamed.await {
            Err(error) if error.kind() == std::io::ErrorKind::CrossesDevices => {
                self.removals.forget_below(&path);
                return remove_in_place(disk, &path).await;
            }
            renamed => renamed.map_err(failed)?,
        }
        let synced = disk.sync_dir(self.directory.path()).await;
        synced.map_err(|error| LogError::flush(self.directory.path(), error))?;
        self.removals.forget_below(&path);
        let target = Target::Directory {
            path: aside,
            is_moved_durably: true,
        };
        self.removals
            .remove_later(self.removals.delete_delay(), target, segments);
        Ok(())
    }
}
