//! Reads the batches of a segment in order, in bounded memory.

use std::io::{Error, ErrorKind, Result};

use ringlog_protocol::batch::{
    BatchError, BatchHeader, BatchView, CRC_START, HEADER_SIZE, LOG_OVERHEAD, ScanEnd,
};

use super::files::ReadAt;

/// The size of one read.
const READ_SIZE: usize = 1 << 20;

/// The largest batch that is held in memory. Of a larger one, only the header and CRC are checked.
const BATCH_IN_MEMORY_SIZE_MAX: usize = 256 << 20;

/// A batch as stored in a file.
#[derive(Debug)]
pub struct StoredBatch<'a> {
    /// The position of its first byte.
    pub position: u64,
    pub header: BatchHeader,
    /// [`BatchError::Crc`] if its bytes do not match its CRC.
    pub crc: std::result::Result<(), BatchError>,
    /// The whole batch, unless it is too large to be held in memory.
    pub view: Option<BatchView<'a>>,
}

/// Reads batches from a position on, up to the first bytes that are not a batch.
pub struct BatchWalk<'a> {
    file: &'a dyn ReadAt,
    /// Where the next batch begins.
    position: u64,
    buffer: Vec<u8>,
    /// Position of the buffer's first byte.
    buffer_position: u64,
    end: Option<ScanEnd>,
}

impl<'a> BatchWalk<'a> {
    pub fn new(file: &'a dyn ReadAt, position: u64) -> BatchWalk<'a> {
        BatchWalk {
            file,
            position,
            buffer: Vec::new(),
            buffer_position: position,
            end: None,
        }
    }

    /// Returns the position after the last batch that was returned.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Returns why the walk ended, or `None` if it has not.
    pub fn end(&self) -> Option<ScanEnd> {
        self.end
    }

    /// Returns the next batch, which borrows the walk's buffer.
    pub fn next_batch(&mut self) -> Result<Option<StoredBatch<'_>>> {
        if self.end.is_some() {
            return Ok(None);
        }
        let position = self.position;
        let header = match self.read_header()? {
            Ok(header) => header,
            Err(end) => {
                self.end = Some(end);
                return Ok(None);
            }
        };
        let size = header.size_in_bytes();
        self.position += size as u64;
        if size > BATCH_IN_MEMORY_SIZE_MAX {
            let computed = self.crc_of(position, size)?;
            let crc = if computed == header.crc {
                Ok(())
            } else {
                Err(BatchError::Crc {
                    stored: header.crc,
                    computed,
                })
            };
            return Ok(Some(StoredBatch {
                position,
                header,
                crc,
                view: None,
            }));
        }
        let bytes = self.fill(position, size)?;
        let view = BatchView::parse(bytes).map_err(|_| shrunk())?;
        Ok(Some(StoredBatch {
            position,
            header,
            crc: view.check_crc(),
            view: Some(view),
        }))
    }

    /// Reads the header at the walk's position, if the file has the complete batch.
    fn read_header(&mut self) -> Result<std::result::Result<BatchHeader, ScanEnd>> {
        let position = self.position;
        let left = self.file.size().saturating_sub(position);
        let bytes = self.fill(position, HEADER_SIZE)?;
        let bytes = &bytes[..bytes.len().min(HEADER_SIZE)];
        if bytes.is_empty() {
            return Ok(Err(ScanEnd::Complete));
        }
        if bytes.len() >= LOG_OVERHEAD && bytes.iter().all(|&byte| byte == 0) {
            return Ok(Err(ScanEnd::Zeros));
        }
        Ok(match BatchHeader::parse(bytes) {
            Ok(header) if header.size_in_bytes() as u64 > left => Err(ScanEnd::Truncated {
                needed: header.size_in_bytes(),
            }),
            Ok(header) => Ok(header),
            Err(BatchError::Truncated { needed, .. }) => Err(ScanEnd::Truncated { needed }),
            Err(error) => Err(ScanEnd::Corrupt(error)),
        })
    }

    /// Returns at least `wanted` bytes from `position` on, or fewer at the end of the file.
    fn fill(&mut self, position: u64, wanted: usize) -> Result<&[u8]> {
        let buffer_end = self.buffer_position + self.buffer.len() as u64;
        if position < self.buffer_position || position + wanted as u64 > buffer_end {
            let left = self.file.size().saturating_sub(position);
            let size = left.min(wanted.max(READ_SIZE) as u64);
            self.buffer.resize(size as usize, 0);
            let size = self.file.read_at(position, &mut self.buffer)?;
            self.buffer.truncate(size);
            // Frees the memory that a large batch needed.
            self.buffer.shrink_to(wanted.max(READ_SIZE));
            self.buffer_position = position;
        }
        Ok(&self.buffer[(position - self.buffer_position) as usize..])
    }

    fn crc_of(&mut self, position: u64, size: usize) -> Result<u32> {
        let end = position + size as u64;
        let mut at = position + CRC_START as u64;
        let mut crc = 0;
        while at < end {
            let bytes = self.fill(at, READ_SIZE)?;
            let chunk = bytes.len().min((end - at) as usize);
            if chunk == 0 {
                return Err(shrunk());
            }
            crc = crc32c::crc32c_append(crc, &bytes[..chunk]);
            at += chunk as u64;
        }
        Ok(crc)
    }
}

pub(super) fn shrunk() -> Error {
    Error::new(
        ErrorKind::UnexpectedEof,
        "the file shrank while it was being read",
    )
}
