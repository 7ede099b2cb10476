//! What the journals of the previous process hold, as all shards share it. The shard count may have
//! changed, so any shard may need the batches that another one has read.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use crate::types::TopicIdPartition;

/// A rule of the journal that a simulation breaks, so that its checks can be seen to fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BrokenJournal {
    /// 12: a group commit counts as durable without its flush.
    SkipsFlush,
    /// 13: ring space is released before the segments have its batches.
    ReleasesUnwritten,
    /// 13: power-safe batches are released before their segments are flushed.
    ReleasesUnflushed,
    /// 14: a log is truncated or recreated while the journal has frames of it.
    KeepsOldFrames,
    /// 14: recovery ignores the journals.
    ReplaysNothing,
}

/// One for a broker. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Journals {
    shared: Arc<Mutex<Shared>>,
    pub(crate) broken: Option<BrokenJournal>,
}

#[derive(Default)]
struct Shared {
    /// The directories whose old journals are still on disk, and the partitions in those.
    old: BTreeMap<PathBuf, BTreeMap<TopicIdPartition, Entry>>,
    /// Partitions that were moved to another log directory while the broker was not running.
    relocated: BTreeSet<TopicIdPartition>,
    /// Directories whose format version allows journals.
    allowed: BTreeSet<PathBuf>,
    /// The directories of logs that failed to open, or whose batches were saved in a file.
    unopened: BTreeSet<PathBuf>,
    are_logs_open: bool,
}

#[derive(Default)]
struct Entry {
    batches: Vec<Bytes>,
    /// A log has taken the batches, and they are not yet durable in its segments.
    is_replaying: bool,
    /// The directory of the log, if it failed to open.
    path: Option<PathBuf>,
}

/// Batches that no log has taken.
pub(super) struct Unreplayed {
    pub(super) partition: TopicIdPartition,
    pub(super) batches: Vec<Bytes>,
    pub(super) path: Option<PathBuf>,
}

impl Shared {
    /// Returns the entries that belong to the log of `partition` in `directory`. Those in other
    /// directories are normally left over from a deleted replica.
    fn entries(
        &mut self,
        directory: &Path,
        partition: TopicIdPartition,
    ) -> impl Iterator<Item = &mut Entry> {
        let is_relocated = self.relocated.contains(&partition);
        let old = self.old.iter_mut();
        let old = old.filter(move |(path, _)| is_relocated || *path == directory);
        old.filter_map(move |(_, entries)| entries.get_mut(&partition))
    }
}

impl Journals {
    fn locked(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds what was read from a ring in `directory`, which may be nothing.
    pub(super) fn add(&self, directory: &Path, found: BTreeMap<TopicIdPartition, Vec<Bytes>>) {
        let mut shared = self.locked();
        let entries = shared.old.entry(directory.to_owned()).or_default();
        for (partition, batches) in found {
            let entry = entries.entry(partition).or_default();
            entry.batches.extend(batches);
        }
    }

    /// Lets a partition that was moved by hand take its batches from its former directory.
    pub(crate) fn relocated(&self, partition: TopicIdPartition) {
        self.locked().relocated.insert(partition);
    }

    /// Returns whether the old journals in `directory` are on disk and have frames of `partition`.
    pub(crate) fn has_frames(&self, directory: &Path, partition: TopicIdPartition) -> bool {
        let shared = self.locked();
        let entries = shared.old.get(directory);
        entries.is_some_and(|entries| entries.contains_key(&partition))
    }

    /// Takes a log's batches. If there are any, the caller must call [`Journals::replayed`].
    pub(super) fn take(&self, directory: &Path, partition: TopicIdPartition) -> Vec<Bytes> {
        let mut batches = Vec::new();
        for entry in self.locked().entries(directory, partition) {
            entry.is_replaying |= !entry.batches.is_empty();
            batches.append(&mut entry.batches);
        }
        batches
    }

    /// Notes that a log no longer needs the old journals.
    pub(super) fn replayed(&self, directory: &Path, partition: TopicIdPartition) {
        for entry in self.locked().entries(directory, partition) {
            entry.is_replaying = false;
        }
    }

    pub(super) fn failed_to_open(
        &self,
        directory: &Path,
        partition: TopicIdPartition,
        path: &Path,
    ) {
        for entry in self.locked().entries(directory, partition) {
            entry.path = Some(path.to_owned());
        }
        self.add_unopened(path);
    }

    pub(super) fn add_unopened(&self, log: &Path) {
        self.locked().unopened.insert(log.to_owned());
    }

    /// Returns the logs in `directory` that may have saved batches.
    pub(super) fn unopened(&self, directory: &Path) -> Vec<PathBuf> {
        let shared = self.locked();
        let logs = shared.unopened.iter();
        logs.filter(|log| log.parent() == Some(directory))
            .cloned()
            .collect()
    }

    /// Notes that every shard has opened the logs that it has at startup.
    pub(crate) fn logs_opened(&self) {
        self.locked().are_logs_open = true;
    }

    pub(super) fn are_logs_open(&self) -> bool {
        self.locked().are_logs_open
    }

    pub(super) fn has_old_files(&self, directory: &Path) -> bool {
        self.locked().old.contains_key(directory)
    }

    /// Returns the batches that no log has taken; `None` while a log is replaying others.
    pub(super) fn unreplayed(&self, directory: &Path) -> Option<Vec<Unreplayed>> {
        let shared = self.locked();
        let mut unreplayed = Vec::new();
        for (&partition, entry) in shared.old.get(directory).into_iter().flatten() {
            if entry.is_replaying {
                return None;
            }
            if !entry.batches.is_empty() {
                unreplayed.push(Unreplayed {
                    partition,
                    batches: entry.batches.clone(),
                    path: entry.path.clone(),
                });
            }
        }
        Some(unreplayed)
    }

    /// Notes that the old journals of `directory` are durably gone.
    pub(super) fn removed(&self, directory: &Path) {
        self.locked().old.remove(directory);
    }

    pub(super) fn allow(&self, directory: &Path) {
        self.locked().allowed.insert(directory.to_owned());
    }

    pub(super) fn is_allowed(&self, directory: &Path) -> bool {
        self.locked().allowed.contains(directory)
    }
}
