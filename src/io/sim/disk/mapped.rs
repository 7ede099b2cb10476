//! Simulated shared mappings. Stores stay in dirty pages, which survive a kill. A page reaches the
//! device at random, or when its file is read or synced; a flush of the device does not cover it.

use std::io::Result;
use std::ops::Range;
use std::path::Path;

use super::super::Handle;
use super::SimFile;
use super::inode::{Inode, UNIT};
use super::zeros::zeros;
use crate::{OpenOptions, WRITE_UNIT};

/// One store in this many is followed by the writeback of its last page.
const WRITEBACK_EVERY: u64 = 16;

pub(crate) struct SimMappedFile {
    handle: Handle,
    file: SimFile,
}

impl Handle {
    pub(crate) async fn create_mapped(&self, path: &Path) -> Result<SimMappedFile> {
        let options = OpenOptions {
            write: true,
            create: true,
            lock_within: None,
        };
        Ok(SimMappedFile {
            handle: self.clone(),
            file: self.open_file(path, options).await?,
        })
    }
}

impl SimMappedFile {
    pub(crate) async fn prepare(&self, range: Range<u64>, is_new: bool) -> Result<()> {
        if is_new {
            let zeros = zeros((range.end - range.start) as usize);
            self.file.write_at(zeros, range.start).await?;
        }
        Ok(())
    }

    pub(crate) fn store(&self, mut position: u64, mut bytes: &[u8]) -> Result<()> {
        let is_written_back = self.handle.random().is_multiple_of(WRITEBACK_EVERY);
        self.file.with_inode(|inode| {
            while !bytes.is_empty() {
                let (index, inside) = (position / UNIT, (position % UNIT) as usize);
                let page = inode.dirty_pages.remove(&index);
                let page = page.or_else(|| inode.unit_contents(index));
                let mut page = page.expect("a store goes to a prepared page");
                let size = bytes.len().min(WRITE_UNIT - inside);
                page[inside..][..size].copy_from_slice(&bytes[..size]);
                inode.dirty_pages.insert(index, page);
                (position, bytes) = (position + size as u64, &bytes[size..]);
            }
            if is_written_back {
                inode.write_back(|index| index == position / UNIT);
            }
        });
        Ok(())
    }

    pub(crate) async fn sync_data(&self) -> Result<()> {
        self.file.sync_data().await
    }
}

impl Inode {
    /// Moves the chosen dirty pages to the device's cache.
    pub(super) fn write_back(&mut self, mut is_chosen: impl FnMut(u64) -> bool) {
        let pages = self
            .dirty_pages
            .extract_if(.., |&index, _| is_chosen(index));
        for (index, page) in pages.collect::<Vec<_>>() {
            self.land(index, page.into(), 0);
        }
    }
}
