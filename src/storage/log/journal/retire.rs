//! Removes journals, and keeps the batches that no log has claimed (rules 14 and 15).
//!
//! Each step is durable before the next, and the next startup repeats them after a crash:
//! 1. Batches are saved in the directory of their log if it is there, and otherwise in the log
//!    directory.
//! 2. `ringlog-retired` records which partitions had batches.
//! 3. The cached rings are removed.
//! 4. The direct rings are removed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use ringlog_io::{DirEntry, OpenOptions};
use ringlog_log_state::decode_partition_metadata;
use ringlog_log_state::journal::{
    JOURNAL_HEADER_SIZE, Ring, UNREPLAYED_FILE, journal_shard, order_batches, parse_ring_name,
};
use ringlog_log_state::journal_link::{
    FrameSet, JournalId, JournalLink, RETIRED_FILE, RetiredJournal,
};
use ringlog_log_state::ring_ends::RING_ENDS_FILE;
use ringlog_protocol::types::{Offset, PartitionIndex, TopicIdPartition};

use super::backlog::{BrokenJournal, Entry};
use super::load::OldJournals;
use super::replay::contains_all;
use crate::log::segment_files::remove_files;
use crate::log::{CHECKPOINT_FILE, LogError, PARTITION_METADATA};

const PARTITION_METADATA_SIZE_MAX: usize = 4096;

impl OldJournals {
    /// Removes all journals. Returns `false` without doing so while a log is still replaying.
    pub(super) async fn remove(&self) -> Result<bool, LogError> {
        let (journals, path) = (&self.journals, self.directory.path());
        let entries = journals.with(path, |it| {
            it.replaying.is_empty().then(|| it.entries.clone())
        });
        let Some(mut entries) = entries else {
            return Ok(false);
        };
        entries.retain(|_, entry| {
            entry.batches = valid_batches(std::mem::take(&mut entry.batches));
            entry.is_claimed || !entry.batches.is_empty()
        });
        let unclaimed = entries.iter().filter(|(_, entry)| !entry.is_claimed);
        let indexes: BTreeSet<_> = unclaimed
            .clone()
            .map(|(set, _)| set.partition.partition)
            .collect();
        if !indexes.is_empty() {
            let logs = self.find_partitions(&indexes).await?;
            for (&set, entry) in unclaimed {
                self.keep(
                    set,
                    entry,
                    logs.get(&set.partition).cloned().unwrap_or_default(),
                )
                .await?;
            }
        }
        self.directory.check_works()?;
        self.record_retired(&entries).await?;
        self.remove_rings().await?;
        // It may not exist, and says nothing about later journals.
        let disk = self.directory.disk();
        let _ = disk.remove_file(&path.join(RING_ENDS_FILE)).await;
        journals.with(path, |backlog| {
            backlog.has_old_files = false;
            backlog.journals.clear();
            backlog.half_removed.clear();
            backlog.entries.clear();
        });
        Ok(true)
    }

    /// Saves unclaimed batches. `logs` are the directories that have their partition's ID.
    async fn keep(
        &self,
        set: FrameSet,
        entry: &Entry,
        mut logs: BTreeSet<PathBuf>,
    ) -> Result<(), LogError> {
        logs.extend(entry.failed_log.clone());
        logs.retain(|log| entry.open_log.as_ref() != Some(log));
        let mut is_kept = entry.is_obsolete || self.journals.breaks(BrokenJournal::DropsUnclaimed);
        for log in logs {
            let (state, link) = self.partitions.peek_checkpoint(&log).await.unzip();
            if link == Some(JournalLink::Stored(set.journal))
                && state.is_some_and(|it| contains_all(&it, entry.batches.clone()))
            {
                is_kept |= self.sync_checkpoint(&log).await?;
            }
            if set.journal != JournalId::UNLINKED && link != Some(JournalLink::Needs(set.journal)) {
                continue;
            }
            let path = log.join(UNREPLAYED_FILE);
            self.with_backlog(|it| it.unopened.insert(log));
            match self.save_batches(&path, &entry.batches).await {
                // The partition was deleted or quarantined meanwhile.
                Err(error) if error.is_not_found() => continue,
                saved => saved?,
            }
            logging::warn!(path = %path.display(), batches = entry.batches.len(),
                "the partition is not open, so its batches from the journal were saved in this \
                 file; they are replayed when it opens");
            is_kept = true;
        }
        if !is_kept {
            self.save_batches(&self.directory.path().join(set.file_name()), &entry.batches)
                .await?;
            if self.with_backlog(|it| it.unclaimed.insert(set)) {
                self.report_unclaimed(set);
            }
        }
        Ok(())
    }

    /// Syncs the checkpoint of a log that is not open, and returns whether it could be opened.
    /// If a killed process left the newest slot unflushed, a power loss would restore the link.
    async fn sync_checkpoint(&self, log: &Path) -> Result<bool, LogError> {
        let path = log.join(CHECKPOINT_FILE);
        let disk = self.directory.disk();
        let Ok(file) = disk.open(&path, OpenOptions::default()).await else {
            return Ok(false);
        };
        let synced = file.sync_data().await;
        synced.map_err(|error| LogError::flush(&path, error))?;
        Ok(true)
    }

    /// Adds batches to a file.
    async fn save_batches(&self, path: &Path, batches: &[Bytes]) -> Result<(), LogError> {
        let mut all = match self.read_batches(path).await {
            Err(error) if error.is_not_found() => Vec::new(),
            read => read?,
        };
        all.extend_from_slice(batches);
        self.space
            .wait()
            .write_file(path, &valid_batches(all).concat())
            .await
    }

    async fn record_retired(&self, entries: &BTreeMap<FrameSet, Entry>) -> Result<(), LogError> {
        let retired = self.with_backlog(|backlog| {
            let ids = backlog
                .journals
                .values()
                .filter(|id| **id != JournalId::UNLINKED);
            let latest = ids.map(|&id| {
                let sets = entries.keys().filter(|set| set.journal == id);
                let partitions = sets.map(|set| set.partition).collect();
                RetiredJournal { id, partitions }
            });
            let latest: Vec<_> = latest.collect();
            (!latest.is_empty()).then(|| RetiredJournal::extend(latest, &backlog.retired))
        });
        if let Some(retired) = retired {
            let (path, contents) = (
                self.directory.path().join(RETIRED_FILE),
                RetiredJournal::encode_all(&retired),
            );
            self.space.wait().write_file(&path, &contents).await?;
            self.with_backlog(|it| it.retired = retired);
        }
        self.directory.check_works()
    }

    /// Removes the journals' files, except those that an operator has added since startup.
    async fn remove_rings(&self) -> Result<(), LogError> {
        let home = self.folder.home().await?;
        let files = match home.list_files().await {
            Err(error) if error.is_not_found() && home.path != self.directory.path() => {
                logging::warn!(%error, "the journal folder was removed; no log depends on it");
                return Ok(());
            }
            listed => listed?,
        };
        let used = files
            .iter()
            .filter(|it| it.size > JOURNAL_HEADER_SIZE as u64);
        let mut unread: BTreeSet<_> = used.filter_map(|it| journal_shard(&it.name)).collect();
        self.with_backlog(|it| {
            unread.retain(|shard| {
                !it.journals.contains_key(shard) && !it.half_removed.contains(shard)
            });
        });
        for ring in [Ring::Cached, Ring::Direct] {
            let removed = files.iter().filter(|file| {
                let parsed = parse_ring_name(file.name.trim_end_matches(".tmp"));
                parsed.is_some_and(|(shard, kind)| kind == ring && !unread.contains(&shard))
            });
            let paths = removed.map(|it| home.path.join(&it.name)).collect();
            remove_files(&home.disk, &home.path, paths).await?;
            self.directory.check_works()?;
        }
        Ok(())
    }

    /// Logs the files of batches that no log has claimed at this startup either.
    pub(super) fn report_all_unclaimed(&self) {
        for set in self.with_backlog(|it| it.unclaimed.clone()) {
            self.report_unclaimed(set);
        }
    }

    fn report_unclaimed(&self, set: FrameSet) {
        let path = self.directory.path().join(set.file_name());
        logging::warn!(path = %path.display(), topic_id = %set.partition.topic_id,
            partition = set.partition.partition,
            "keeping records from a journal in this file, because their partition's directory is \
             absent, was replaced, or lacks the records before them. Put the original directory \
             back to replay them, or delete the file; `ringlog log dump` reads it");
        self.directory.coverage().report_kept(path);
    }

    /// Gives up the batches of partitions that were deleted, or reassigned to other brokers.
    pub async fn release_batches_where(&self, is_gone: impl Fn(&TopicIdPartition) -> bool) {
        let files: Vec<_> = self.with_backlog(|backlog| {
            for (set, entry) in &mut backlog.entries {
                entry.is_obsolete |= is_gone(&set.partition);
            }
            backlog
                .unclaimed
                .extract_if(.., |set| is_gone(&set.partition))
                .collect()
        });
        for set in files {
            self.remove_unclaimed(&self.directory.path().join(set.file_name()))
                .await;
        }
    }

    /// Returns the selected partitions that have unreplayed batches and a directory, even a stray.
    pub async fn find_journaled(
        &self,
        is_selected: impl Fn(&TopicIdPartition) -> bool,
    ) -> Result<BTreeSet<TopicIdPartition>, LogError> {
        let mut journaled: BTreeSet<_> = self.with_backlog(|backlog| {
            let sets = backlog.entries.keys().chain(&backlog.unclaimed);
            sets.map(|it| it.partition).filter(is_selected).collect()
        });
        if !journaled.is_empty() {
            let indexes = journaled.iter().map(|it| it.partition).collect();
            let places = self.find_partitions(&indexes).await?;
            journaled.retain(|it| places.contains_key(it));
        }
        Ok(journaled)
    }

    /// Removes a file that no log will replay, so a failure costs only its space.
    pub(super) async fn remove_unclaimed(&self, path: &Path) {
        if let Err(error) = self.directory.disk().remove_file(path).await {
            logging::warn!(path = %path.display(), %error, "failed to remove an obsolete file");
        }
    }

    /// Finds the directories of the partitions with these indexes, including stray ones.
    async fn find_partitions(
        &self,
        wanted: &BTreeSet<PartitionIndex>,
    ) -> Result<BTreeMap<TopicIdPartition, BTreeSet<PathBuf>>, LogError> {
        let entries = self.directory.disk().list_dir(self.directory.path()).await;
        let mut places: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for entry in entries.map_err(|error| LogError::io(self.directory.path(), error))? {
            let index =
                partition_index(&entry.name).filter(|it| entry.is_dir && wanted.contains(it));
            let Some(partition) = index else { continue };
            let path = self.directory.path().join(&entry.name);
            let metadata = path.join(PARTITION_METADATA);
            let disk = self.directory.disk();
            let read = disk.read_file(&metadata, PARTITION_METADATA_SIZE_MAX);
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
                places.entry(of).or_default().insert(path);
            }
        }
        Ok(places)
    }

    /// Returns whether a log may still have saved batches, which older releases would ignore.
    pub(super) async fn has_saved_batches(&self) -> bool {
        for log in self.with_backlog(|it| it.unopened.clone()) {
            let is_saved = |it: &DirEntry| it.name == UNREPLAYED_FILE && it.size > 0;
            let may_have_batches = match self.directory.disk().list_dir(&log).await {
                Ok(entries) => entries.iter().any(is_saved),
                Err(error) => error.kind() != ErrorKind::NotFound,
            };
            if may_have_batches {
                logging::warn!(path = %log.display(), "older releases cannot open the log \
                     directory until this partition has replayed its saved batches");
                return true;
            }
        }
        false
    }
}

fn valid_batches(batches: Vec<Bytes>) -> Vec<Bytes> {
    let ordered = order_batches(batches, Offset::MIN).into_iter();
    ordered.map(|(_, bytes)| bytes).collect()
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
