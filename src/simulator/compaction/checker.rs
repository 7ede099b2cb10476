//! What must hold for a compacted partition, judged from complete reads of it.
//!
//! A read runs while the cleaner works, so it may see a value and then miss the tombstone that
//! deletes it. Each rule therefore compares a read only with what was known before it began.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_protocol::types::Offset;

use crate::checker::{Invariant, Violation};

/// A record that the client has sent. Its `id` is unique.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Entry {
    pub(super) key: u64,
    pub(super) id: u64,
    pub(super) is_tombstone: bool,
}

#[derive(Default)]
pub(super) struct Checker {
    sent: BTreeSet<Entry>,
    /// Tombstones whose offset is unknown. They may have deleted their key and then expired.
    unplaced_tombstones: BTreeSet<Entry>,
    /// Records that were acknowledged or read.
    known: BTreeMap<Offset, Entry>,
    /// Known offsets that a complete read has not found.
    removed: BTreeSet<Offset>,
}

impl Checker {
    pub(super) fn sent(&mut self, entry: Entry) {
        self.sent.insert(entry);
        if entry.is_tombstone {
            self.unplaced_tombstones.insert(entry);
        }
    }

    /// Records that `entry` was acknowledged or read at `offset`.
    pub(super) fn placed(&mut self, offset: Offset, entry: Entry) -> Result<(), Violation> {
        if !self.sent.contains(&entry) {
            return Err(Invariant::Sent.broken(format!("{entry:?} was never sent")));
        }
        self.unplaced_tombstones.remove(&entry);
        match self.known.insert(offset, entry) {
            Some(before) if before != entry => Err(Invariant::Unchanged.broken(format!(
                "offset {offset} of the compacted topic held {before:?}, and now holds {entry:?}"
            ))),
            _ => Ok(()),
        }
    }

    /// Checks a read from offset 0 to the high watermark. Returns the newly removed records.
    pub(super) fn read(&mut self, records: &[(Offset, Entry)]) -> Result<Vec<Entry>, Violation> {
        if !records.is_sorted_by(|one, next| one.0 < next.0) {
            return Err(Invariant::InOrder.broken("the compacted topic's offsets do not increase"));
        }
        let last_read: BTreeMap<_, _> =
            records.iter().map(|&(at, entry)| (entry.key, at)).collect();
        let latest: BTreeMap<_, _> = self
            .known
            .iter()
            .map(|(&at, it)| (it.key, (at, *it)))
            .collect();
        for (key, (offset, entry)) in latest {
            let found = last_read.get(&key).copied();
            let may_be_deleted = self.unplaced_tombstones.iter().any(|it| it.key == key);
            if found < Some(offset) && !entry.is_tombstone && !may_be_deleted {
                return Err(Invariant::Kept.broken(format!(
                    "compaction lost the latest value of key {key} at offset {offset}; the last \
                     offset read for that key is {found:?}"
                )));
            }
            if found.is_some_and(|found| found < offset) && self.removed.contains(&offset) {
                return Err(Invariant::Kept.broken(format!(
                    "key {key} has an old value at {found:?}, but the record that replaced it at \
                     offset {offset} is gone"
                )));
            }
        }
        for &(offset, entry) in records {
            if self.removed.contains(&offset) {
                let text = format!("compaction removed offset {offset}, but it has reappeared");
                return Err(Invariant::Unchanged.broken(text));
            }
            self.placed(offset, entry)?;
        }
        let is_missing = |offset: &Offset| records.binary_search_by_key(offset, |it| it.0).is_err();
        let missing = self.known.iter().filter(|(offset, _)| is_missing(offset));
        let newly = missing.filter(|(offset, _)| self.removed.insert(**offset));
        Ok(newly.map(|(_, entry)| *entry).collect())
    }
}
