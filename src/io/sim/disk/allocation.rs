//! Blocks that a file holds without contents.

use std::io::{Error, Result};
use std::path::Path;

use nix::libc;

use super::state::DiskState;
use crate::io::WRITE_UNIT;

impl DiskState {
    /// Makes an empty file hold `size` bytes of the disk's capacity.
    pub(super) fn allocate(&mut self, path: &Path, size: u64) -> Result<()> {
        let unit = WRITE_UNIT as u64;
        let id = self.names.find_file(path)?;
        let inode = self.inodes.get_mut(&id).expect("named files are kept");
        self.used_unit_count -= std::mem::take(&mut inode.allocated_unit_count);
        let count = size.div_ceil(unit);
        if (self.used_unit_count + count) * unit > self.capacity_size {
            return Err(Error::from_raw_os_error(libc::ENOSPC));
        }
        inode.allocated_unit_count = count;
        self.used_unit_count += count;
        Ok(())
    }
}
