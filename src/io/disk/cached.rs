//! Files read through the page cache, so that sockets can send from them without a copy.
//!
//! # Non-obvious
//! - A socket keeps references to cached pages after a send returns, and truncating the file zeroes
//!   part of such a page. Call [`File::release_pages`] before shrinking or overwriting a file.
//! - Kernel read-ahead is off. Only the pages that a caller names enter the cache, which keeps it
//!   away from the blocks that direct writes still change.

use std::io::Result;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use ringlog_protocol::metrics::{Counter, Distribution};

use super::{Disk, File, FileSide, IoClass};
use crate::reactor::Side;
use crate::{Task, sim, uring};

/// A file that one shard reads through the page cache. Dropping it revokes its slices.
pub struct CachedFile {
    pub(super) disk: Disk,
    pub(super) side: CachedSide,
}

pub(super) enum CachedSide {
    Uring(uring::UringCachedFile),
    Sim(sim::SimCachedFile),
}

macro_rules! on_cached {
    ($cached:expr, $file:ident => $call:expr) => {
        match &$cached.side {
            CachedSide::Uring($file) => $call,
            CachedSide::Sim($file) => $call,
        }
    };
}

/// Bytes of a [`CachedFile`] that any shard may send with
/// [`Writer::send_file`](crate::Writer::send_file). It holds no memory.
pub enum FileSlice {
    Uring(uring::UringSlice),
    Sim(sim::SimSlice),
}

impl FileSlice {
    /// The bytes that have not been sent.
    pub fn size(&self) -> usize {
        match self {
            FileSlice::Uring(slice) => slice.size(),
            FileSlice::Sim(slice) => slice.size(),
        }
    }

    /// Takes up to `size_max` bytes from the start without blocking, unless they were evicted.
    pub(crate) fn take_copy(&mut self, size_max: usize) -> Result<Option<Bytes>> {
        if self.size() == 0 {
            return Ok(None);
        }
        match self {
            FileSlice::Uring(slice) => slice.take_copy(size_max),
            FileSlice::Sim(slice) => slice.take(size_max),
        }
    }
}

/// Changes whenever a program modifies the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileStamp {
    pub(crate) size: u64,
    pub(crate) changed_at_ns: i128,
}

impl Disk {
    /// Opens a file for reading through the page cache.
    #[doc(hidden)]
    pub fn open_cached(&self, path: &Path) -> Task<Result<CachedFile>> {
        let (disk, path) = (self.clone(), path.to_owned());
        self.reactor.spawn(async move {
            let side = match &disk.reactor.side {
                Side::Uring(handle) => CachedSide::Uring(handle.open_cached(path).await?),
                Side::Sim(handle) => CachedSide::Sim(handle.open_cached(&path).await?),
            };
            Ok(CachedFile { disk, side })
        })
    }
}

impl CachedFile {
    /// The unit of caching in bytes; a multiple of [`WRITE_UNIT`](super::WRITE_UNIT).
    pub fn page_size(&self) -> u64 {
        on_cached!(self, file => file.page_size())
    }

    /// Loads `range` into the page cache and passes a copy to `inspect`, both off the reactor. The
    /// copy is shorter where the file ends early.
    ///
    /// **Invariant:** the caller awaits it to its end.
    pub async fn load<T: Send + 'static>(
        &self,
        range: Range<u64>,
        inspect: impl FnOnce(Vec<u8>) -> T + Send + 'static,
    ) -> Result<T> {
        let size = (range.end - range.start) as usize;
        let _permit = self.disk.read_budget(IoClass::Background, size).await;
        let inspect = |bytes: Vec<u8>| (bytes.len(), inspect(bytes));
        let loading = async { on_cached!(self, file => file.load(range, inspect).await) };
        let operation =
            (self.disk).operation(IoClass::Background, size, Distribution::DiskReadTime);
        let loaded = self.disk.measure(operation, loading).await;
        let metrics = &self.disk.metrics;
        metrics.count_one(Counter::DiskReads);
        let (read_size, inspected) = loaded?;
        metrics.count(Counter::DiskReadBytes, read_size as u64);
        Ok(inspected)
    }

    /// Returns the bytes of `range` for sending, or `None` unless all of them are in the cache.
    pub fn resident_slice(&self, range: Range<u64>) -> Option<FileSlice> {
        match &self.side {
            CachedSide::Uring(file) => file.resident_slice(range).map(FileSlice::Uring),
            CachedSide::Sim(file) => file.resident_slice(range).map(FileSlice::Sim),
        }
    }

    /// Returns `None` if the file changed so recently that another change could get the same stamp.
    pub fn stamp(&self) -> Option<FileStamp> {
        on_cached!(self, file => file.stamp())
    }

    /// Returns whether a slice of the file still exists.
    pub fn has_slices(&self) -> bool {
        on_cached!(self, file => file.has_slices())
    }

    /// Makes later sends of the file's slices fail, and waits for system calls that use it now.
    pub async fn revoke(&self) {
        on_cached!(self, file => file.revoke().await);
    }
}

impl File {
    /// Drops the file's pages from `position` on from the page cache. Returns `false` if some are
    /// in use, for example by a socket: the file must then not be shrunk or overwritten there.
    #[doc(hidden)]
    pub async fn release_pages(&self, position: u64) -> Result<bool> {
        match &self.side {
            FileSide::Uring(file) => file.release_pages(position).await,
            FileSide::Sim(file) => Ok(file.release_pages(position)),
        }
    }
}
