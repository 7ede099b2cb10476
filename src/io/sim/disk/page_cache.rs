//! The simulated page cache.
//!
//! Pages are evicted at random, and whenever the disk's contents differ from them. A slice lends
//! its range until the receiver has read it; a process that overwrites or shrinks a lent range
//! breaks a rule of the simulation.

use std::cell::RefCell;
use std::io::{Error, ErrorKind, Result};
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::super::{Handle, ProcessId};
use super::inode::{Inode, UNIT};
use super::operation::DiskOperation;
use super::{DetachedFile, SimFile};
use crate::{FileStamp, OpenOptions};

/// One residency check in this many finds that the file was evicted.
const EVICTION_EVERY: u64 = 32;

/// One slice in this many loses pages while it is sent.
const LATE_EVICTION_EVERY: u64 = 16;

/// A range of a file that a slice or a socket refers to.
pub(super) struct Loan {
    process: ProcessId,
    range: Range<u64>,
    holder: Weak<()>,
}

impl Inode {
    fn loans(&self) -> impl Iterator<Item = &Loan> {
        let loans = self.loans.iter();
        loans.filter(|loan| loan.holder.strong_count() > 0)
    }

    /// Returns the rule that `operation` breaks, if it changes bytes that `process` has lent.
    pub(super) fn check_loans(
        &self,
        process: ProcessId,
        operation: &DiskOperation,
    ) -> std::result::Result<(), String> {
        let changed = match operation {
            DiskOperation::Write { position, data, .. } => *position..position + data.len() as u64,
            DiskOperation::SetSize { size, .. } => *size..u64::MAX,
            _ => return Ok(()),
        };
        let is_hit = |loan: &&Loan| {
            loan.process == process
                && loan.range.start < changed.end
                && changed.start < loan.range.end
        };
        self.loans().find(is_hit).map_or(Ok(()), |loan| {
            let sent = &loan.range;
            Err(format!(
                "bytes {changed:?} change while {sent:?} is being sent"
            ))
        })
    }
}

impl SimFile {
    pub(crate) fn release_pages(&self, position: u64) -> bool {
        let start = position - position % UNIT;
        self.with_inode(|inode| inode.loans().all(|loan| loan.range.end <= start))
    }
}

/// A file opened for reading through the page cache.
pub(crate) struct SimCachedFile {
    handle: Handle,
    file: SimFile,
    /// The file as it was loaded; `None` for bytes that are not resident.
    pages: RefCell<Vec<Option<u8>>>,
    revocation: Revocation,
}

/// Bytes of a cached file.
pub struct SimSlice {
    bytes: Bytes,
    /// The bytes at its end that are no longer resident when they are sent.
    evicted_size: usize,
    is_revoked: Arc<AtomicBool>,
}

/// Keeps a [`Loan`] alive for as long as any part of the bytes is.
struct Lent {
    bytes: Bytes,
    _holder: Arc<()>,
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl SimSlice {
    pub(crate) fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Takes up to `size_max` bytes from the start, or returns `None` after an eviction.
    pub(crate) fn take(&mut self, size_max: usize) -> Result<Option<Bytes>> {
        if self.is_revoked.load(Ordering::Relaxed) {
            return Err(Error::new(ErrorKind::NotFound, "the slice was revoked"));
        }
        let size = size_max.min(self.bytes.len() - self.evicted_size);
        Ok((size > 0).then(|| self.bytes.split_to(size)))
    }
}

impl Handle {
    pub(crate) async fn open_cached(&self, path: &Path) -> Result<SimCachedFile> {
        Ok(SimCachedFile {
            handle: self.clone(),
            file: self.open_file(path, OpenOptions::default()).await?,
            pages: RefCell::default(),
            revocation: Revocation::default(),
        })
    }
}

impl SimCachedFile {
    pub(crate) fn page_size(&self) -> u64 {
        UNIT
    }

    pub(crate) async fn load<T>(
        &self,
        range: Range<u64>,
        inspect: impl FnOnce(Vec<u8>) -> T,
    ) -> Result<T> {
        let size = (range.end - range.start) as usize;
        let bytes = self.file.read_at(range.start, size).await?;
        let (start, mut pages) = (range.start as usize, self.pages.borrow_mut());
        let end = start + bytes.len();
        if pages.len() < end {
            pages.resize(end, None);
        }
        // Resident bytes are not read again.
        let loaded = pages[start..end].iter_mut().zip(bytes);
        Ok(inspect(
            loaded
                .map(|(cached, byte)| *cached.get_or_insert(byte))
                .collect(),
        ))
    }

    pub(crate) fn resident_slice(&self, range: Range<u64>) -> Option<SimSlice> {
        let draw = self.handle.random();
        if draw.is_multiple_of(EVICTION_EVERY) {
            self.pages.take();
        }
        if self.revocation.0.load(Ordering::Relaxed) {
            return None;
        }
        let mut pages = self.pages.borrow_mut();
        let cached = pages.get_mut(range.start as usize..range.end as usize)?;
        let process = self.handle.process();
        self.file.with_inode(|inode| {
            let bytes = inode.read(range.start, cached.len());
            if !bytes.iter().copied().map(Some).eq(cached.iter().copied()) {
                cached.fill(None);
                return None;
            }
            let holder = Arc::new(());
            inode.loans.retain(|loan| loan.holder.strong_count() > 0);
            inode.loans.push(Loan {
                process,
                range,
                holder: Arc::downgrade(&holder),
            });
            let is_evicted = (draw >> 8).is_multiple_of(LATE_EVICTION_EVERY);
            Some(SimSlice {
                evicted_size: usize::from(is_evicted) * ((draw >> 16) as usize % (bytes.len() + 1)),
                bytes: Bytes::from_owner(Lent {
                    bytes,
                    _holder: holder,
                }),
                is_revoked: Arc::clone(&self.revocation.0),
            })
        })
    }

    /// No other program modifies simulated files, so the stamp depends on the size alone.
    pub(crate) fn stamp(&self) -> Option<FileStamp> {
        Some(FileStamp {
            size: self.file.with_inode(|inode| inode.size()),
            changed_at_ns: 0,
        })
    }

    pub(crate) fn has_slices(&self) -> bool {
        Arc::strong_count(&self.revocation.0) > 1
    }

    pub(crate) async fn revoke(&self) {
        self.revocation.0.store(true, Ordering::Relaxed);
    }
}

/// Revokes a file's slices when it is dropped.
#[derive(Default)]
struct Revocation(Arc<AtomicBool>);

impl Drop for Revocation {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A [`SimCachedFile`] between two shards. Its slices stay valid.
pub(crate) struct DetachedCachedFile {
    file: DetachedFile,
    revocation: Revocation,
}

impl SimCachedFile {
    pub(crate) fn detach(self) -> DetachedCachedFile {
        DetachedCachedFile {
            file: self.file.detach(),
            revocation: self.revocation,
        }
    }
}

impl DetachedCachedFile {
    pub(crate) fn attach(self, handle: &Handle) -> SimCachedFile {
        SimCachedFile {
            handle: handle.clone(),
            file: self.file.attach(handle),
            pages: RefCell::default(),
            revocation: self.revocation,
        }
    }
}
