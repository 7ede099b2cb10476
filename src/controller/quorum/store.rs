//! The Raft log in memory: the latest snapshot and the entries after it.

use std::collections::VecDeque;

use raft::eraftpb::{Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use ringlog_io::WRITE_UNIT;

/// Returns an entry's weight towards the next snapshot. It includes the padding of a frame in the
/// file.
pub(super) fn weight(entry: &Entry) -> u64 {
    (entry.data.len() + entry.context.len() + WRITE_UNIT) as u64
}

#[derive(Default)]
pub(super) struct Store {
    pub(super) hard_state: HardState,
    pub(super) snapshot: Snapshot,
    /// The index and term of the entry before `entries`. The index is at most the snapshot's.
    base: (u64, u64),
    entries: VecDeque<Entry>,
}

impl Store {
    /// A log that consists of one committed snapshot.
    pub(super) fn of(snapshot: Snapshot) -> Store {
        let mut store = Store::default();
        store.hard_state.term = snapshot.get_metadata().term;
        store.hard_state.commit = snapshot.get_metadata().index;
        store.install(snapshot);
        store
    }

    pub(super) fn snapshot_index(&self) -> u64 {
        self.snapshot.get_metadata().index
    }

    pub(super) fn base_index(&self) -> u64 {
        self.base.0
    }

    pub(super) fn last(&self) -> u64 {
        self.base.0 + self.entries.len() as u64
    }

    /// Replaces the whole log with a snapshot.
    pub(super) fn install(&mut self, snapshot: Snapshot) {
        self.base = (snapshot.get_metadata().index, snapshot.get_metadata().term);
        self.entries.clear();
        self.snapshot = snapshot;
    }

    /// Takes a snapshot of this log and drops the entries that it covers, except the newest ones up
    /// to `kept_weight`. These let a replica that lags slightly catch up without the snapshot.
    pub(super) fn trim(&mut self, snapshot: Snapshot, kept_weight: u64) {
        let covered = (snapshot.get_metadata().index - self.base.0) as usize;
        let mut total = 0;
        let newest_first = self.entries.range(..covered).rev();
        let kept = newest_first.take_while(|entry| {
            total += weight(entry);
            total <= kept_weight
        });
        let dropped = covered - kept.count();
        if let Some(last) = self.entries.drain(..dropped).next_back() {
            self.base = (last.index, last.term);
        }
        self.snapshot = snapshot;
    }

    /// Appends consecutive entries, replacing any at the same or a higher index. Returns false if
    /// they would leave a gap or replace part of the snapshot.
    pub(super) fn append(&mut self, entries: Vec<Entry>) -> bool {
        let Some(first) = entries.first().map(|entry| entry.index) else {
            return true;
        };
        if first <= self.snapshot_index() || first > self.last() + 1 {
            return false;
        }
        self.entries.truncate((first - self.base.0 - 1) as usize);
        self.entries.extend(entries);
        true
    }

    /// The entries from `index` on. `index` must be above the base.
    pub(super) fn tail(&self, index: u64) -> impl ExactSizeIterator<Item = &Entry> {
        let skipped = (index - self.base.0 - 1) as usize;
        self.entries.range(skipped.min(self.entries.len())..)
    }

    /// The entries in `low..high` up to about `size_max` bytes, and at least one if there is any.
    pub(super) fn slice(&self, low: u64, high: u64, size_max: u64) -> Vec<Entry> {
        let mut size = 0;
        let fitting = self.tail(low).take_while(|entry| {
            size += (entry.data.len() + entry.context.len()) as u64 + 32;
            entry.index < high && (entry.index == low || size <= size_max)
        });
        fitting.cloned().collect()
    }
}

impl Storage for Store {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let conf_state = self.snapshot.get_metadata().get_conf_state().clone();
        Ok(RaftState::new(self.hard_state.clone(), conf_state))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.base.0 {
            return Err(StorageError::Compacted.into());
        }
        if high > self.last() + 1 {
            return Err(StorageError::Unavailable.into());
        }
        Ok(self.slice(low, high, max_size.into().unwrap_or(u64::MAX)))
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match index.checked_sub(self.base.0) {
            None => Err(StorageError::Compacted.into()),
            Some(0) => Ok(self.base.1),
            Some(distance) => match self.entries.get(distance as usize - 1) {
                Some(entry) => Ok(entry.term),
                None => Err(StorageError::Unavailable.into()),
            },
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, _: u64) -> raft::Result<Snapshot> {
        if self.snapshot_index() >= request_index {
            Ok(self.snapshot.clone())
        } else {
            Err(StorageError::SnapshotTemporarilyUnavailable.into())
        }
    }
}
