//! Iterates over consecutive batches in a buffer, such as a Fetch response or a chunk of a segment.

use super::error::BatchError;
use super::header::{BatchView, HEADER_SIZE, LOG_OVERHEAD};

/// Whether to compute the CRC of every batch (`check.crcs`; recovery always does).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CrcCheck {
    Verify,
    Skip,
}

/// Why a scan of batches ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScanEnd {
    /// The buffer ends with a batch.
    Complete,
    /// The buffer ends inside a batch, as is normal in a Fetch response. At least `needed` bytes
    /// from the batch's start are required. Once its length is readable, that is the whole batch,
    /// although the length may be corrupt.
    Truncated { needed: usize },
    /// Where a header should be, there are zeros to the end of the buffer or for a header's size:
    /// preallocated zeros, or a hole. Later bytes have not been examined.
    Zeros,
    /// Not a batch, or a corrupt one.
    Corrupt(BatchError),
}

/// Iterates over whole batches and stops at the first incomplete or invalid one. Then
/// [`BatchIter::end`] gives the reason and [`BatchIter::position`] the position.
#[derive(Clone, Debug)]
pub struct BatchIter<'a> {
    bytes: &'a [u8],
    position: usize,
    crc_check: CrcCheck,
    end: Option<ScanEnd>,
}

impl<'a> BatchIter<'a> {
    pub fn new(bytes: &'a [u8], crc_check: CrcCheck) -> BatchIter<'a> {
        BatchIter {
            bytes,
            position: 0,
            crc_check,
            end: None,
        }
    }

    /// Returns the position after the last batch that was returned.
    pub fn position(&self) -> usize {
        self.position
    }

    /// Returns why the scan ended, or `None` if it has not.
    pub fn end(&self) -> Option<ScanEnd> {
        self.end
    }

    fn read(&self) -> Result<BatchView<'a>, ScanEnd> {
        let rest = &self.bytes[self.position..];
        if rest.is_empty() {
            return Err(ScanEnd::Complete);
        }
        if rest.len() < LOG_OVERHEAD {
            let needed = HEADER_SIZE;
            return Err(ScanEnd::Truncated { needed });
        }
        let start = &rest[..rest.len().min(HEADER_SIZE)];
        if start.iter().all(|&byte| byte == 0) {
            return Err(ScanEnd::Zeros);
        }
        let batch = BatchView::parse(rest).map_err(|error| match error {
            BatchError::Truncated { needed, .. } => ScanEnd::Truncated { needed },
            error => ScanEnd::Corrupt(error),
        })?;
        if self.crc_check == CrcCheck::Verify {
            batch.check_crc().map_err(ScanEnd::Corrupt)?;
        }
        Ok(batch)
    }
}

impl<'a> Iterator for BatchIter<'a> {
    type Item = BatchView<'a>;

    fn next(&mut self) -> Option<BatchView<'a>> {
        if self.end.is_some() {
            return None;
        }
        match self.read() {
            Ok(batch) => {
                self.position += batch.size_in_bytes();
                Some(batch)
            }
            Err(end) => {
                self.end = Some(end);
                None
            }
        }
    }
}

#[cfg(test)]
mod tests;
