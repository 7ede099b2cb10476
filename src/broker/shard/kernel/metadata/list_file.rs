//! Plans the writes of `ringlog-partitions`, so that a new replica costs one block of a large file.
//!
//! A small file is always replaced. A large one has empty lines before its seal, up to a multiple
//! of [`WRITE_UNIT`]. A *patch* overwrites its last block to put new lines in their place, and adds
//! blocks if they do not fit. The result has the syntax of any other list, so release 0.6.0 reads
//! it and checks its seal.
//!
//! **Invariant:** a patch changes no byte of an existing entry, and no new line crosses a sector
//! boundary. Whichever of its sectors reach the disk, the file has all old entries and only whole
//! new ones.
//!
//! # Non-obvious
//! - A patch erases the previous seal. Otherwise a truncated file could be validly sealed, and lack
//!   a replica that has held records. A torn patch thus breaks the seal, which causes warnings at
//!   the next startup but is safe.
//! - A patch cannot remove an entry. Startup ignores those of replicas that are not assigned to the
//!   node, so they may stay until the file is next replaced.

use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;

use ringlog_io::{Disk, IoClass, OpenOptions, WRITE_UNIT};
use ringlog_protocol::types::TopicIdPartition;
use ringlog_storage::log::LogError;

use super::replica_list::{self, Creation, ReplicaList, SEAL_SIZE};

pub(super) const FILE_SIZE_MAX: usize = 64 << 20;

/// Up to this size, replacing the file costs about as much as a patch.
const SMALL_SIZE_MAX: usize = 2 * WRITE_UNIT;

/// Patches may multiply the size by this, which bounds the share of outdated lines.
const GROWTH_MAX: usize = 2;

/// A power loss leaves each sector of a write old or new.
const SECTOR_SIZE: usize = 512;

/// Makes the longest line of a patch fit into a sector together with the seal.
const PARTITIONS_PER_LINE_MAX: usize = 32;

/// What this process has written to the file, and how the list differs from that.
#[derive(Default)]
pub(super) struct ListFile {
    /// `None` if the next write must replace the file.
    tail: Option<Tail>,
    /// The last planned write is durable.
    is_confirmed: bool,
    /// The replicas whose entries are new or have changed.
    changed: BTreeSet<TopicIdPartition>,
    /// The replicas whose outdated entries may be in the file.
    removed: BTreeSet<TopicIdPartition>,
}

/// The last block of a large file.
struct Tail {
    position: usize,
    /// The checksum of the bytes before `position`.
    checksum: u32,
    /// The bytes from `position` to the end of the last entry.
    lines: String,
    file_size_max: usize,
}

/// Whole blocks that replace the last block of the file.
pub(super) struct Patch {
    position: usize,
    /// Empty if the file already has all entries.
    text: String,
}

impl ListFile {
    pub(super) fn record_change(&mut self, of: TopicIdPartition) {
        self.changed.insert(of);
    }

    pub(super) fn record_removal(&mut self, of: TopicIdPartition) {
        self.changed.remove(&of);
        self.removed.insert(of);
    }

    /// Makes the next write replace a file that has outdated entries. Returns whether it has any.
    pub(super) fn replace_if_outdated(&mut self) -> bool {
        let is_outdated = !self.removed.is_empty();
        if is_outdated {
            self.tail = None;
        }
        is_outdated
    }

    /// Records that the last planned write is durable. Otherwise no patch can follow it.
    pub(super) fn confirm(&mut self) {
        self.is_confirmed = true;
    }

    /// Returns the contents of a new file.
    pub(super) fn plan_replacement(&mut self, list: &ReplicaList, writer: &str) -> String {
        *self = ListFile::default();
        let mut text = replica_list::encode(list, writer);
        if text.len() <= SMALL_SIZE_MAX {
            return text;
        }
        let file_size_max = FILE_SIZE_MAX.min(GROWTH_MAX * text.len());
        text.truncate(text.len() - SEAL_SIZE);
        let tail = self.tail.insert(Tail {
            position: 0,
            checksum: 0,
            lines: text,
            file_size_max,
        });
        tail.seal(writer)
    }

    /// Returns the patch that adds the changes to the file, or `None` if it must be replaced.
    pub(super) fn plan_patch(&mut self, list: &ReplicaList, writer: &str) -> Option<Patch> {
        let is_confirmed = std::mem::take(&mut self.is_confirmed);
        let mut tail = self.tail.take().filter(|_| is_confirmed)?;
        let mut added = ReplicaList::new();
        for of in std::mem::take(&mut self.changed) {
            // Of several entries for one replica, readers prefer created, and then pending.
            match list.get(&of) {
                Some(Creation::Done) => added.insert(of, Creation::Done),
                Some(Creation::Pending) if !self.removed.contains(&of) => {
                    added.insert(of, Creation::Pending)
                }
                _ => return None,
            };
        }
        let mut patch = Patch {
            position: tail.position,
            text: String::new(),
        };
        if !added.is_empty() {
            let lines = replica_list::encode_lines(&added, PARTITIONS_PER_LINE_MAX);
            lines.split_inclusive('\n').for_each(|it| tail.push(it));
            patch.text = tail.seal(writer);
            if patch.position + patch.text.len() > tail.file_size_max {
                return None;
            }
        }
        self.tail = Some(tail);
        Some(patch)
    }
}

impl Tail {
    /// Adds a line within one sector. The end of each sector stays free, because a seal may be
    /// there on the disk.
    fn push(&mut self, line: &str) {
        assert!(line.len() + SEAL_SIZE <= SECTOR_SIZE);
        let size = self.lines.len();
        if size % SECTOR_SIZE + line.len() + SEAL_SIZE > SECTOR_SIZE {
            pad(&mut self.lines, size.next_multiple_of(SECTOR_SIZE));
        }
        self.lines.push_str(line);
    }

    /// Returns the sealed blocks from `position` on, and advances to the last of them.
    fn seal(&mut self, writer: &str) -> String {
        let size = (self.lines.len() + SEAL_SIZE).next_multiple_of(WRITE_UNIT);
        let mut text = self.lines.clone();
        pad(&mut text, size - SEAL_SIZE);
        text.push_str(&replica_list::seal(self.checksum, &text, writer));
        let passed = &text[..size - WRITE_UNIT];
        self.position += passed.len();
        self.checksum = crc32c::crc32c_append(self.checksum, passed.as_bytes());
        self.lines = self.lines.get(passed.len()..).unwrap_or("").to_owned();
        text
    }
}

/// Extends `text` to `size` bytes with empty lines.
fn pad(text: &mut String, size: usize) {
    text.push_str(&"\n".repeat(size - text.len()));
}

impl Patch {
    /// Writes the patch durably. After [`LogError::Flush`], the caller must fail the directory.
    pub(super) async fn write(&self, disk: &Disk, path: &Path) -> Result<(), LogError> {
        if self.text.is_empty() {
            return Ok(());
        }
        let failed = |error| LogError::Io {
            path: path.to_owned(),
            error: Rc::new(error),
        };
        let options = OpenOptions {
            write: true,
            ..OpenOptions::default()
        };
        let file = disk.open(path, options).await.map_err(failed)?;
        // A backup that consists of hard links must not change.
        let has_one_name = file.has_one_name().map_err(failed)?;
        if !has_one_name || file.size() != (self.position + WRITE_UNIT) as u64 {
            let reason = "another program has linked or changed the file";
            return Err(failed(std::io::Error::other(reason)));
        }
        let mut buffer = disk.buffer(self.text.len());
        buffer.as_mut_slice().copy_from_slice(self.text.as_bytes());
        let written = file.write_at(buffer, self.position as u64, IoClass::Commit);
        written.await.map_err(failed)?;
        file.sync_data().await.map_err(|error| LogError::Flush {
            path: path.to_owned(),
            error: Rc::new(error),
        })
    }
}

#[cfg(test)]
mod tests;
