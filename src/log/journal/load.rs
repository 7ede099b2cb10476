//! Reads the journals of the previous process, and removes them when nothing needs them (rule 14).

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::backlog::Unreplayed;
use crate::io::{DirEntry, File, IoClass};
use crate::log::recovery::cut::remove_files;
use crate::log::recovery::open::PARTITION_METADATA;
use crate::log::{LogDirectory, LogError};
use crate::log_state::decode_partition_metadata;
use crate::log_state::journal::{
    FrameScan, JOURNAL_HEADER_SIZE, JOURNAL_PREFIX, JournalHeader, Ring, UNREPLAYED_FILE,
    journal_shard, order_batches, split_batches,
};
use crate::types::{Offset, PartitionIndex, TopicIdPartition};

const READ_SIZE: usize = 1 << 20;
const PARTITION_METADATA_SIZE_MAX: usize = 4096;

/// Both rings of the largest size, twice.
const UNREPLAYED_SIZE_MAX: usize = 4 << 30;

impl LogDirectory {
    /// Reads this shard's share of the old journals. Every shard calls it before any opens a log.
    pub(crate) async fn load_journals(&self) -> Result<(), LogError> {
        let (own, count) = (self.reactor().shard().index(), self.reactor().shard_count());
        let loaded = self.load_where(|shard| usize::from(shard) % count == own);
        loaded.await.inspect_err(|error| self.fail(error))
    }

    pub(super) async fn load_where(&self, is_own: impl Fn(u16) -> bool) -> Result<(), LogError> {
        for name in self.journal_files().await? {
            self.journals().add(self.path(), BTreeMap::new());
            if let Some(shard) = journal_shard(&name).filter(|&shard| is_own(shard)) {
                self.load_journal(shard).await?;
            }
        }
        Ok(())
    }

    async fn journal_files(&self) -> Result<Vec<String>, LogError> {
        let entries = self.disk().list_dir(self.path()).await;
        let entries = entries.map_err(|error| LogError::io(self.path(), error))?;
        // A topic may have the prefix too, but its partitions are directories.
        let files = entries.into_iter().filter(|it| !it.is_dir);
        let names = files.map(|entry| entry.name);
        Ok(names.filter(|it| it.starts_with(JOURNAL_PREFIX)).collect())
    }

    async fn load_journal(&self, shard: u16) -> Result<(), LogError> {
        let Some(direct) = self.open_ring(Ring::Direct, shard).await? else {
            return Ok(());
        };
        let failed = |error| LogError::io(direct.path(), error);
        let read = direct.read_at(0, JOURNAL_HEADER_SIZE, IoClass::Background);
        let header = JournalHeader::decode(&read.await.map_err(failed)?).ok_or_else(|| {
            failed(std::io::Error::new(
                ErrorKind::InvalidData,
                "both copies of the journal's header are corrupt; remove the file to start without \
                 the records that were acknowledged in the last seconds before the crash",
            ))
        })?;
        let cached = self.open_ring(Ring::Cached, shard).await?;
        for (ring, file) in [(Ring::Cached, cached), (Ring::Direct, Some(direct))] {
            let Some(file) = file else { continue };
            let mut scan = FrameScan::new(ring, header);
            while let Some((position, size)) = scan.wanted(READ_SIZE) {
                let read = file.read_at(position, size, IoClass::Background).await;
                scan.add(&read.map_err(|error| LogError::io(file.path(), error))?);
            }
            let mut found: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for (partition, batch) in scan.finish() {
                found.entry(partition).or_default().push(batch);
            }
            self.journals().add(self.path(), found);
        }
        Ok(())
    }

    /// Opens a ring after the last write of its process (rule 4), and makes it durable, because
    /// recovered records count as durable.
    async fn open_ring(&self, ring: Ring, shard: u16) -> Result<Option<File>, LogError> {
        let path = self.path().join(ring.file_name(shard));
        let opened = self.disk().open(&path, self.locked_for_writing(false));
        let file = match opened.await {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(|error| LogError::io(&path, error))?,
        };
        let synced = file.sync_data().await;
        synced.map_err(|error| LogError::flush(&path, error))?;
        Ok(Some(file))
    }

    /// Removes all journal files, after giving each unreplayed batch to its partition's directory.
    /// Returns `false` without doing so while a log is still replaying.
    pub(super) async fn remove_journals(&self) -> Result<bool, LogError> {
        let Some(unreplayed) = self.journals().unreplayed(self.path()) else {
            return Ok(false);
        };
        let mut places = BTreeMap::new();
        if unreplayed.iter().any(|it| it.path.is_none()) {
            places = self.find_partitions(&unreplayed).await?;
        }
        for of in unreplayed {
            // A partition without a directory was deleted.
            let paths = places.remove(&of.partition).unwrap_or_default();
            for path in of.path.map_or(paths, |path| vec![path]) {
                self.keep_unreplayed(&path, of.batches.clone()).await?;
            }
        }
        self.check_works()?;
        let names = self.journal_files().await?.into_iter();
        let paths = names.map(|name| self.path().join(name)).collect();
        remove_files(self.disk(), self.path(), paths).await?;
        self.check_works()?;
        self.journals().removed(self.path());
        Ok(true)
    }

    /// Finds the directories of partitions that no log has tried to open, such as stray ones.
    async fn find_partitions(
        &self,
        wanted: &[Unreplayed],
    ) -> Result<BTreeMap<TopicIdPartition, Vec<PathBuf>>, LogError> {
        let entries = self.disk().list_dir(self.path()).await;
        let mut places: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for entry in entries.map_err(|error| LogError::io(self.path(), error))? {
            let is_wanted = |index: &_| wanted.iter().any(|it| it.partition.partition == *index);
            let index = partition_index(&entry.name).filter(|it| entry.is_dir && is_wanted(it));
            let Some(partition) = index else { continue };
            let path = self.path().join(&entry.name);
            let metadata = path.join(PARTITION_METADATA);
            let read = self
                .disk()
                .read_file(&metadata, PARTITION_METADATA_SIZE_MAX);
            let text = match read.await {
                Err(error) if error.raw_os_error() == Some(nix::libc::EIO) => {
                    return Err(LogError::io(&metadata, error));
                }
                read => read.unwrap_or_default(),
            };
            if let Ok(topic_id) = decode_partition_metadata(&String::from_utf8_lossy(&text)) {
                let of = TopicIdPartition {
                    topic_id,
                    partition,
                };
                places.entry(of).or_default().push(path);
            }
        }
        Ok(places)
    }

    async fn keep_unreplayed(&self, log: &Path, mut batches: Vec<Bytes>) -> Result<(), LogError> {
        self.journals().add_unopened(log);
        batches.extend(self.read_unreplayed(log).await?);
        let ordered = order_batches(batches, Offset::MIN);
        let batches: Vec<_> = ordered.into_iter().map(|(_, bytes)| bytes).collect();
        let (path, contents) = (log.join(UNREPLAYED_FILE), batches.concat());
        match self.space_wait().write_file(&path, &contents).await {
            // The partition was deleted or quarantined meanwhile.
            Err(error) if error.is_not_found() => return Ok(()),
            written => written?,
        }
        tracing::warn!(path = %path.display(), batches = batches.len(),
            "the partition is not open, so its batches from the journal were saved in this file; \
             they are replayed when it opens");
        Ok(())
    }

    /// Returns whether a log may still have saved batches, which older releases would ignore.
    pub(super) async fn has_saved_batches(&self) -> bool {
        for log in self.journals().unopened(self.path()) {
            let is_saved = |it: &DirEntry| it.name == UNREPLAYED_FILE && it.size > 0;
            let may_have_batches = match self.disk().list_dir(&log).await {
                Ok(entries) => entries.iter().any(is_saved),
                Err(error) => error.kind() != ErrorKind::NotFound,
            };
            if may_have_batches {
                tracing::warn!(path = %log.display(), "older releases cannot open the log \
                     directory until this partition has replayed its saved batches");
                return true;
            }
        }
        false
    }

    /// Returns the batches that an earlier startup saved in the directory of a log.
    pub(super) async fn read_unreplayed(&self, log: &Path) -> Result<Vec<Bytes>, LogError> {
        let path = log.join(UNREPLAYED_FILE);
        match self.disk().read_file(&path, UNREPLAYED_SIZE_MAX).await {
            Ok(contents) => Ok(split_batches(contents.into())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(LogError::io(&path, error)),
        }
    }
}

/// Parses the name of a partition's directory, which may be marked as stray.
fn partition_index(name: &str) -> Option<PartitionIndex> {
    let mut name = name;
    if let Some(stray) = name.strip_suffix("-stray") {
        let is_id = |id: &str| id.len() == 32 && id.bytes().all(|it| it.is_ascii_hexdigit());
        let named = stray.rsplit_once('.').filter(|(_, id)| is_id(id));
        name = named.map_or(stray, |(name, _)| name);
    }
    name.rsplit_once('-')?.1.parse().ok()
}
