//! Access to simulated files from outside, and injection of corruption and lost writes.

use std::io::Result;
use std::path::Path;

use bytes::Bytes;

use super::inode::Inode;
use super::names::Node;
use super::operation::DiskOperation;
use super::state::DiskState;

impl DiskState {
    /// A file's contents as a process would read them, `None` if there is none.
    pub(in crate::sim) fn contents(&self, path: &Path) -> Option<Vec<u8>> {
        let inode = &self.inodes[&self.names.find_file(path).ok()?];
        let mut contents = inode.read(0, inode.size() as usize).to_vec();
        for (&index, page) in &inode.dirty_pages {
            contents[index as usize * page.len()..][..page.len()].copy_from_slice(page);
        }
        Some(contents)
    }

    /// The files in a directory, by name.
    pub(in crate::sim) fn file_names(&self, path: &Path) -> Vec<String> {
        let Ok(entries) = self.names.list(path) else {
            return Vec::new();
        };
        let files = entries.filter(|(_, node)| matches!(node, Node::File(_)));
        files.map(|(name, _)| name.to_owned()).collect()
    }

    pub(in crate::sim) fn directory_names(&self, path: &Path) -> Vec<String> {
        let entries = self.names.list(path).into_iter().flatten();
        let directories = entries.filter(|(_, node)| matches!(node, Node::Directory(_)));
        directories.map(|(name, _)| name.to_owned()).collect()
    }

    /// Durably removes a directory and everything below it, if it exists.
    pub(in crate::sim) fn remove_tree(&mut self, path: &Path) {
        let sequence = self.tick();
        if self.names.remove_dir_all(path, sequence, u64::MAX).is_ok() {
            self.names.sync_everything();
        }
    }

    /// Creates a durable file and its parent directories.
    pub(in crate::sim) fn put_file(&mut self, path: &Path, contents: &[u8]) -> Result<()> {
        if let Some(parent) = path.parent() {
            self.begin(DiskOperation::CreateDirAll {
                path: parent.to_owned(),
            });
        }
        self.write_file(path, Bytes::copy_from_slice(contents))?;
        self.names.sync_everything();
        Ok(())
    }

    /// Marks a file's blocks as shared with another file.
    pub(in crate::sim) fn share(&mut self, path: &Path) -> Result<()> {
        let inode = self.names.find_file(path)?;
        let inode = self.inodes.get_mut(&inode);
        inode.expect("a file with a name").share();
        Ok(())
    }

    /// Creates a hard link.
    pub(in crate::sim) fn link(&mut self, from: &Path, to: &Path) -> Result<()> {
        let inode = self.names.find_file(from)?;
        let sequence = self.tick();
        self.names.set_file(to, inode, sequence)
    }

    /// Flips bits of one byte; false when there is no such byte.
    pub(in crate::sim) fn corrupt(&mut self, path: &Path, position: u64) -> bool {
        self.named_file(path)
            .is_some_and(|inode| inode.corrupt(position))
    }

    /// Restores a unit's bytes from `kept_size` on to those in `before`. Returns false if the unit
    /// does not exist.
    pub(in crate::sim) fn lose_write(
        &mut self,
        path: &Path,
        unit: u64,
        kept_size: usize,
        before: &[u8],
    ) -> bool {
        self.named_file(path).is_some_and(|inode| {
            inode.replace_unit(unit, |contents| {
                contents[kept_size..].copy_from_slice(&before[kept_size..]);
            })
        })
    }

    /// Overwrites a unit with another one of the same file. Returns false if either does not exist.
    pub(in crate::sim) fn copy_unit(&mut self, path: &Path, from: u64, to: u64) -> bool {
        self.named_file(path).is_some_and(|inode| {
            inode.unit_contents(from).is_some_and(|copied| {
                inode.replace_unit(to, |contents| contents.copy_from_slice(&copied))
            })
        })
    }

    fn named_file(&mut self, path: &Path) -> Option<&mut Inode> {
        let inode = self.names.find_file(path).ok()?;
        Some(self.inodes.get_mut(&inode)?)
    }
}
