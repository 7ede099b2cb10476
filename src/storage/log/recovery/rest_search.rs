//! Searches the bytes after a segment's last valid batch for more batches (rule 8). Recovery and
//! `ringlog log verify` share it.
//!
//! The search tries every position, because the lengths may be corrupt. It therefore also looks at
//! record values, which can imitate anything; [`Suspects`] decides which finds count.

use bytes::Bytes;
use ringlog_protocol::batch::{BatchHeader, CRC_START, HEADER_SIZE};

use super::judgement::Unflushed;
use super::remainder::{RestBounds, RestWalk};
use super::suspects::{Findings, Suspects};
use crate::log::replay::batches::BATCH_SIZE_MAX;

const READ_SIZE: u64 = 1 << 20;

/// The most bytes that are read for headers whose CRC turns out wrong, so that values cannot delay
/// startup without a limit. After that, a header counts as a batch without the check.
pub(in crate::log) const VAIN_SIZE_MAX: u64 = 1 << 30;

/// A search of one file, from `from` to its end.
pub(crate) struct RestSearch {
    pub(crate) size: u64,
    pub(crate) from: u64,
    pub(crate) bounds: RestBounds,
    /// The log's limit, if its first invalid batch is at `from`. `None` for a later segment.
    pub(crate) unflushed: Option<Unflushed>,
}

impl RestSearch {
    /// `read` takes a position and a size, and returns exactly those bytes. `on_batch` receives the
    /// position of each valid batch that could belong to the log.
    pub(crate) async fn run<E>(
        &self,
        read: impl AsyncFn(u64, u64) -> Result<Bytes, E>,
        mut on_batch: impl FnMut(u64),
    ) -> Result<Findings, E> {
        let mut walk = RestWalk::new(self.from, self.bounds);
        let mut suspects = Suspects::new(self);
        let (mut at, mut vain_size) = (self.from, 0);
        while at < self.size && !suspects.is_only_old_from(at) {
            // The chunks overlap, so that each has the whole of its headers.
            let chunk = read(at, (READ_SIZE + HEADER_SIZE as u64).min(self.size - at)).await?;
            let size = chunk.len().min(READ_SIZE as usize);
            if at == self.from {
                suspects.begin_with(self.plausible_header(&chunk));
            }
            while let Some(position) = walk.candidate(at, &chunk, size) {
                let (before, head) = chunk.split_at((position - at) as usize);
                let Some(header) = self.plausible_header(head) else {
                    walk.found(None);
                    continue;
                };
                suspects.add_bytes(at, before);
                suspects.add_header(position, &header);
                let batch_size = header.size_in_bytes() as u64;
                if batch_size > self.size - position {
                    walk.found(None);
                } else if vain_size > VAIN_SIZE_MAX {
                    suspects.add_unchecked(position, &header);
                    walk.found(None);
                } else if has_valid_crc(&read, position, &header, head).await? {
                    if header.base_offset >= self.bounds.end_offset {
                        on_batch(position);
                    }
                    suspects.add_valid(position, &header);
                    walk.found(Some(&header));
                } else {
                    vain_size += batch_size;
                    walk.found(None);
                }
            }
            suspects.add_bytes(at, &chunk[..size]);
            at += READ_SIZE;
        }
        Ok(suspects.finish(&walk.end()))
    }

    fn plausible_header(&self, bytes: &[u8]) -> Option<BatchHeader> {
        BatchHeader::parse(bytes).ok().filter(|header| {
            header.size_in_bytes() <= BATCH_SIZE_MAX
                && self.bounds.may_be_header(bytes)
                && self.bounds.may_be_batch(header)
        })
    }
}

/// Checks the batch at `position`, which begins with `head`. A long one is read in chunks.
async fn has_valid_crc<E>(
    read: &impl AsyncFn(u64, u64) -> Result<Bytes, E>,
    position: u64,
    header: &BatchHeader,
    head: &[u8],
) -> Result<bool, E> {
    let head = &head[..head.len().min(header.size_in_bytes())];
    let mut crc = crc32c::crc32c(&head[CRC_START..]);
    let end = position + header.size_in_bytes() as u64;
    for at in (position + head.len() as u64..end).step_by(READ_SIZE as usize) {
        crc = crc32c::crc32c_append(crc, &read(at, READ_SIZE.min(end - at)).await?);
    }
    Ok(crc == header.crc)
}
