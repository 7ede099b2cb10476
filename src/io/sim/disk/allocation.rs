//! Blocks that are in use without contents.

use std::io::{Error, Result};
use std::path::Path;

use nix::libc;

use super::state::DiskState;
use crate::WRITE_UNIT;

impl DiskState {
    /// Returns the used bytes that count against the capacity at `path`.
    pub(super) fn used_size(&self, path: &Path) -> u64 {
        let mut all = self.ballast.iter();
        match all.find(|(device, _)| **device == self.device_of(path)) {
            Some((device, size)) => (size + self.size_of_files(*device)).min(self.capacity_size),
            None => self.used_unit_count * WRITE_UNIT as u64,
        }
    }

    fn size_of_files(&self, device: u64) -> u64 {
        let inodes = self.inodes.values().filter(|it| it.device == device);
        inodes.map(|it| it.unit_count() * WRITE_UNIT as u64).sum()
    }

    pub(in crate::sim) fn fill(&mut self, path: &Path, used_size: Option<u64>) {
        let device = self.device_of(path);
        self.ballast.remove(&device);
        if let Some(size) = used_size {
            let size = size
                .min(self.capacity_size)
                .saturating_sub(self.size_of_files(device));
            self.ballast.insert(device, size);
        }
    }

    /// Makes an empty file hold `size` bytes of the disk's capacity.
    pub(super) fn allocate(&mut self, path: &Path, size: u64) -> Result<()> {
        let unit = WRITE_UNIT as u64;
        let id = self.names.find_file(path)?;
        let inode = self.inodes.get_mut(&id).expect("named files are kept");
        self.used_unit_count -= std::mem::take(&mut inode.allocated_unit_count);
        let count = size.div_ceil(unit);
        if self.used_size(path) + count * unit > self.capacity_size {
            return Err(Error::from_raw_os_error(libc::ENOSPC));
        }
        let inode = self.inodes.get_mut(&id).expect("named files are kept");
        inode.allocated_unit_count = count;
        self.used_unit_count += count;
        Ok(())
    }

    /// Lets a file grow to `size` bytes without taking more of the disk's capacity.
    pub(super) fn reserve(&mut self, path: &Path, size: u64) -> Result<()> {
        let unit = WRITE_UNIT as u64;
        let id = self.names.find_file(path)?;
        let count = size.div_ceil(unit);
        let new_count = count.saturating_sub(self.inodes[&id].unit_count());
        if self.used_size(path) + new_count * unit > self.capacity_size {
            return Err(Error::from_raw_os_error(libc::ENOSPC));
        }
        let inode = self.inodes.get_mut(&id).expect("named files are kept");
        inode.reserved_unit_count = inode.reserved_unit_count.max(count);
        self.used_unit_count += new_count;
        Ok(())
    }
}
