//! Where a log directory's journals are: in itself, or in its folder in `shard.journal.dir`.
//!
//! The folder has the directory's ID as its name. It exists from before `meta.properties` names it
//! until after a clean shutdown, so a named folder that is absent shows an unmounted disk.
//!
//! **Invariant:** only a configured folder is used, and only by its owner.

use std::cell::RefCell;
use std::io::{Error, ErrorKind};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use ringlog_io::{Caveat, DirEntry, Disk, DiskFacts, FileLock, WriteCache};
use ringlog_log_state::journal::parse_ring_name;
use ringlog_log_state::{MetaProperties, journal_folder};

use super::backlog::Backlog;
use super::load::read_ends;
use super::owner::OWNER_FILE;
use crate::log::directory_io::DirectoryIo;
use crate::log::format::FormatVersion;
use crate::log::names::PROBE_FILE;
use crate::log::{DirectoryFault, Journals, LogError};

const LOCK_FILE: &str = ".lock";

/// The place of a directory's journals, as one shard sees it.
pub(super) struct Home {
    pub(super) path: PathBuf,
    pub(super) disk: Disk,
    pub(super) facts: DiskFacts,
    caveats: Vec<Caveat>,
    /// It is on another disk than the log directory.
    pub(super) is_separate: bool,
}

impl Home {
    /// Returns whether one flush of the device may replace the syncs of many files (rule 5).
    pub(super) fn flushes_by_device(&self) -> bool {
        self.caveats.iter().all(|it| it.allows_shared_flush())
    }

    pub(super) async fn list_files(&self) -> Result<Vec<DirEntry>, LogError> {
        list_files(&self.disk, &self.path).await
    }
}

pub(super) async fn list_files(disk: &Disk, path: &Path) -> Result<Vec<DirEntry>, LogError> {
    let entries = disk.list_dir(path).await;
    let mut entries = entries.map_err(|error| LogError::io(path, error))?;
    entries.retain(|it| !it.is_dir);
    Ok(entries)
}

fn unusable(path: &Path, text: String) -> LogError {
    LogError::io(path, Error::other(text))
}

/// Finds, creates and removes the folder of a log directory's journals. Each shard has its own.
pub struct JournalFolder {
    pub(super) directory: Rc<DirectoryIo>,
    pub(super) journals: Journals,
    format: Rc<FormatVersion>,
    /// Those of the log directory.
    caveats: Vec<Caveat>,
    /// The folder, once this shard has used it.
    home: RefCell<Option<Rc<Home>>>,
    /// Held by the shard that has located or created the folder.
    lock: RefCell<Option<FileLock>>,
}

impl JournalFolder {
    pub(in crate::log) fn new(
        directory: &Rc<DirectoryIo>,
        journals: Journals,
        format: &Rc<FormatVersion>,
        caveats: &[Caveat],
    ) -> JournalFolder {
        JournalFolder {
            directory: Rc::clone(directory),
            journals,
            format: Rc::clone(format),
            caveats: caveats.to_vec(),
            home: RefCell::default(),
            lock: RefCell::default(),
        }
    }

    fn with_backlog<T>(&self, body: impl FnOnce(&mut Backlog) -> T) -> T {
        self.journals.with(self.directory.path(), body)
    }

    /// Returns the place that the directory's journals have now.
    pub(super) async fn home(&self) -> Result<Rc<Home>, LogError> {
        let folder = self.with_backlog(|it| it.folder.clone());
        let own = |path: &Path| Home {
            path: path.to_owned(),
            disk: self.directory.disk().clone(),
            facts: self.directory.facts().clone(),
            caveats: self.caveats.clone(),
            is_separate: false,
        };
        let Some(path) = folder else {
            return Ok(Rc::new(own(self.directory.path())));
        };
        let known = &self.home;
        if let Some(home) = known.borrow().as_ref().filter(|it| it.path == path) {
            return Ok(Rc::clone(home));
        }
        let reactor = self.directory.reactor();
        let disk = reactor
            .disk()
            .for_directory(self.directory.metrics().clone());
        let failed = |error| LogError::io(&path, error);
        let facts = disk.facts(&path).await.map_err(failed)?;
        let caveats = disk.caveats(&path, &facts).await.map_err(failed)?;
        let disk = disk.identified_by(&facts.disks);
        let is_separate = facts.disks != self.directory.facts().disks;
        let disk = if !is_separate {
            self.directory.disk().clone()
        } else if facts.write_cache == WriteCache::WriteThrough {
            disk
        } else {
            let faults = facts.disks.iter().map(|it| self.journals.flush_fault(*it));
            disk.on_devices(DirectoryFault::on(faults.collect()).devices())
        };
        let home = Rc::new(Home {
            caveats,
            path,
            disk,
            facts,
            is_separate,
        });
        known.replace(Some(Rc::clone(&home)));
        Ok(home)
    }

    /// Returns the journals' folder and its disk, unless they are in the log directory.
    pub(in crate::log) async fn outside(&self) -> Option<(PathBuf, Disk)> {
        let home = self.home().await.ok()?;
        (home.path != self.directory.path()).then(|| (home.path.clone(), home.disk.clone()))
    }

    /// Finds the folder that `meta.properties` names, and fails the directory without it. One shard
    /// calls it before any loads the journals.
    pub async fn locate(&self) -> Result<(), LogError> {
        self.find()
            .await
            .inspect_err(|error| self.directory.fail(error))
    }

    async fn find(&self) -> Result<(), LogError> {
        let text = match self.format.read_meta_properties().await {
            Err(error) if error.is_not_found() => return Ok(()),
            read => read?,
        };
        let Some(named) = journal_folder(&text).map(Path::new) else {
            return Ok(());
        };
        let parent = named.parent().unwrap_or(named).display();
        let wrong_key = || {
            let text = format!(
                "the broker was not shut down cleanly, and {} has its newest records in this \
                 folder. Set shard.journal.dir={parent}, start the broker and shut it down \
                 before you change that key",
                self.directory.path().display()
            );
            unusable(named, text)
        };
        let folder = self.configured_folder(&text)?.ok_or_else(wrong_key)?;
        if folder != named && self.has_rings(named).await.unwrap_or(false) {
            if !self.has_rings(&folder).await.unwrap_or(false) {
                return Err(wrong_key());
            }
            self.check_copy(named, &folder).await?;
        }
        match self.take_folder(&folder).await {
            Err(error) if error.is_not_found() => Err(self.absent_folder(&folder)),
            taken => taken,
        }
    }

    /// Fails if `copy` lacks anything that this directory has written to the folder `named`.
    async fn check_copy(&self, named: &Path, copy: &Path) -> Result<(), LogError> {
        let read_own = async || {
            if self.has_other_owner(named).await? {
                // This is a copy of the log directory, and its original may have run since.
                Ok(Vec::new())
            } else {
                read_ends(self.directory.disk(), named).await
            }
        };
        // A failing disk may be the reason for the move.
        let originals = read_own().await.unwrap_or_else(|error| {
            logging::warn!(%error, copy = %copy.display(),
                "cannot compare the journals with their originals; using the copy");
            Vec::new()
        });
        let copies = read_ends(self.directory.disk(), copy).await?;
        if originals
            .iter()
            .all(|it| copies.iter().any(|copy| copy.covers(it)))
        {
            return Ok(());
        }
        let text = format!(
            "the broker was not shut down cleanly, and the journals of {} in this folder are older \
             than those in {}. Set shard.journal.dir back, or copy that folder again",
            self.directory.path().display(),
            named.display()
        );
        Err(unusable(copy, text))
    }

    fn absent_folder(&self, folder: &Path) -> LogError {
        let text = format!(
            "the broker was not shut down cleanly, and this folder with the newest records of {} \
             is absent. Mount its disk and restart the broker. If the disk is lost, create the \
             folder on another one and run `ringlog log accept-loss {0}`",
            self.directory.path().display()
        );
        unusable(folder, text)
    }

    fn configured_folder(&self, meta_properties: &str) -> Result<Option<PathBuf>, LogError> {
        let Some(parent) = &self.journals.parent else {
            return Ok(None);
        };
        let properties = MetaProperties::decode(meta_properties).map_err(|error| {
            unusable(self.directory.path(), format!("meta.properties: {error}"))
        })?;
        Ok(Some(parent.join(properties.directory_id.to_string())))
    }

    async fn has_rings(&self, path: &Path) -> Result<bool, LogError> {
        let files = list_files(self.directory.disk(), path).await?;
        Ok(files.iter().any(|it| parse_ring_name(&it.name).is_some()))
    }

    /// Locks a folder, and makes it the place of all shards' journals.
    async fn take_folder(&self, folder: &Path) -> Result<(), LogError> {
        let disk = self.directory.disk();
        let lock = match disk.lock_file(&folder.join(LOCK_FILE)).await {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                return Err(unusable(
                    folder,
                    self.shared_folder("another broker uses it"),
                ));
            }
            locked => locked.map_err(|error| LogError::io(folder, error))?,
        };
        self.lock.replace(Some(lock));
        let has_rings = self.has_rings(folder).await?;
        let taken = Some(folder.to_owned());
        self.with_backlog(|it| it.folder = taken);
        self.own_folder(folder, has_rings).await
    }

    fn shared_folder(&self, cause: &str) -> String {
        format!(
            "this is the journal folder of {}, but {cause}. A copy of a log directory needs its \
             own shard.journal.dir",
            self.directory.path().display()
        )
    }

    /// Chooses the place of the new journals, and durably records it.
    pub(super) async fn settle(&self) -> Result<(), LogError> {
        let journals = &self.journals;
        let folder = || journals.with(self.directory.path(), |it| it.folder.clone());
        if let Some(parent) = &journals.parent
            && folder().is_none()
        {
            if journals.has_old_files(self.directory.path()) {
                logging::warn!(directory = %self.directory.path().display(),
                    "the broker was not shut down cleanly, so the journals stay in the log \
                     directory; shard.journal.dir applies after the next clean shutdown");
            } else if let Err(absent) = self.directory.disk().check_mounted(parent).await {
                logging::warn!(directory = %self.directory.path().display(),
                    "{absent}, so the journals stay in the log directory; mount it and restart \
                     the broker to use shard.journal.dir");
            } else {
                self.create_folder().await?;
            }
        }
        if folder().is_some() {
            self.report_home(&*self.home().await?);
        }
        let folder = folder().map(|it| it.to_string_lossy().into_owned());
        self.format
            .set_journal_format(Some(folder.as_deref()))
            .await
    }

    fn report_home(&self, home: &Home) {
        let (directory, journals) = (self.directory.path().display(), home.path.display());
        if !home.is_separate {
            return logging::warn!(%directory, %journals,
                "shard.journal.dir is on the log directory's disk; check that its own is mounted");
        }
        logging::info!(%directory, %journals, "the journals have their own disk");
        for caveat in &home.caveats {
            logging::warn!(%journals, "{caveat}");
        }
    }

    async fn create_folder(&self) -> Result<(), LogError> {
        let text = self.format.read_meta_properties().await?;
        let folder = self.configured_folder(&text)?.expect("the key is set");
        let parent = folder.parent().expect("the folder is in that directory");
        let created = self.directory.disk().create_dir(&folder).await;
        created.map_err(|error| match error.kind() {
            ErrorKind::NotFound => unusable(
                parent,
                "shard.journal.dir does not exist; mount its disk or create it".to_owned(),
            ),
            _ => LogError::io(&folder, error),
        })?;
        if self.has_rings(&folder).await? {
            let cause = "its journals are those of another run or copy. Move them away only if \
                         that copy will never start again";
            return Err(unusable(&folder, self.shared_folder(cause)));
        }
        self.take_folder(&folder).await?;
        let home = self.home().await?;
        let synced = home.disk.sync_dir(parent).await;
        synced.map_err(|error| LogError::flush(parent, error))
    }

    /// Restores the format version, and removes the folder. Older releases would ignore saved
    /// batches, so those keep the version, but need no folder.
    pub(super) async fn close(&self, has_saved_batches: bool) -> Result<(), LogError> {
        self.format
            .set_journal_format(has_saved_batches.then_some(None))
            .await?;
        self.remove().await;
        Ok(())
    }

    /// Removes the folder once `meta.properties` no longer names it. It may have other files.
    async fn remove(&self) {
        let Some(folder) = self.with_backlog(|it| it.folder.take()) else {
            return;
        };
        // A file that remains makes the folder's removal fail.
        let files = [OWNER_FILE, PROBE_FILE, LOCK_FILE].map(|it| folder.join(it));
        self.directory.disk().remove_each(files.into()).await;
        if let Err(error) = self.directory.disk().remove_dir(&folder).await {
            logging::warn!(path = %folder.display(), %error, "failed to remove the journal folder");
        }
        self.lock.take();
    }
}
