//! Compares the segment files of two logs that are not open.

use std::collections::VecDeque;
use std::io::Result;
use std::path::Path;

use ringlog_io::{Disk, File, IoClass, OpenOptions};
use ringlog_protocol::batch::{BatchIter, CrcCheck, ScanEnd};
use ringlog_protocol::types::Offset;

use super::PartitionDirectories;
use crate::log::{extension, parse_segment_name, segment_path};

const READ_SIZE: usize = 1 << 20;

/// A batch's last offset and CRC.
type Fingerprint = (Offset, u32);

/// Reads the nonempty batches of each segment, up to its first invalid batch.
struct Batches<'a> {
    disk: &'a Disk,
    path: &'a Path,
    unopened: VecDeque<Offset>,
    file: Option<File>,
    position: u64,
    read_size: usize,
    /// A recycled file may continue with batches below this offset.
    next_offset: Offset,
    ready: VecDeque<Fingerprint>,
}

impl<'a> Batches<'a> {
    async fn of(disk: &'a Disk, path: &'a Path) -> Result<Batches<'a>> {
        let entries = disk.list_dir(path).await?;
        let names = entries.iter().filter_map(|it| parse_segment_name(&it.name));
        let segments = names.filter(|(_, kind)| *kind == extension::LOG);
        let unopened = segments.map(|(base_offset, _)| base_offset).collect();
        Ok(Batches {
            disk,
            path,
            unopened,
            file: None,
            position: 0,
            read_size: READ_SIZE,
            next_offset: 0,
            ready: VecDeque::new(),
        })
    }

    /// Returns the next batch that ends at or after `offset`.
    async fn next_from(&mut self, offset: Offset) -> Result<Option<Fingerprint>> {
        loop {
            if let Some(batch) = self.ready.pop_front() {
                if batch.0 >= offset {
                    return Ok(Some(batch));
                }
            } else if let Some(file) = self.file.take() {
                self.read_chunk(file).await?;
            } else if let Some(base_offset) = self.unopened.pop_front() {
                let path = segment_path(self.path, base_offset, extension::LOG);
                self.file = Some(self.disk.open(&path, OpenOptions::default()).await?);
                (self.position, self.next_offset) = (0, base_offset);
            } else {
                return Ok(None);
            }
        }
    }

    /// Keeps `file` open if more batches may follow.
    async fn read_chunk(&mut self, file: File) -> Result<()> {
        let size = std::mem::replace(&mut self.read_size, READ_SIZE);
        let chunk = file
            .read_at(self.position, size, IoClass::Background)
            .await?;
        let mut batches = BatchIter::new(&chunk, CrcCheck::Verify);
        for batch in batches.by_ref() {
            if batch.base_offset < self.next_offset {
                return Ok(());
            }
            self.next_offset = batch.last_offset().saturating_add(1);
            if batch.record_count > 0 {
                self.ready.push_back((batch.last_offset(), batch.crc));
            }
        }
        self.position += batches.position() as u64;
        let needed = match batches.end() {
            Some(ScanEnd::Truncated { needed }) => needed,
            // A chunk can also end within the leading zeros of a header.
            _ if batches.position() > 0 => 1,
            _ => return Ok(()),
        };
        if chunk.len() == size && self.position + needed as u64 <= file.size() {
            (self.file, self.read_size) = (Some(file), READ_SIZE.max(needed));
        }
        Ok(())
    }
}

impl PartitionDirectories {
    /// Returns whether every batch of `copy` is intact in `source`, or below its log start offset.
    pub async fn is_redundant(&self, copy: &Path, source: &Path) -> Result<bool> {
        let checkpoint = self.peek_checkpoint(source).await;
        let start = checkpoint.map_or(0, |(state, _)| state.log_start_offset);
        let mut copied = Batches::of(self.directory.disk(), copy).await?;
        let mut originals = Batches::of(self.directory.disk(), source).await?;
        while let Some(batch) = copied.next_from(start).await? {
            if originals.next_from(batch.0).await? != Some(batch) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
