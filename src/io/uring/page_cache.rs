//! The page cache of the real machine: loading pages, asking which are resident, dropping them.

use std::fs::File;
use std::io::{Error, ErrorKind, Result};
use std::num::NonZeroUsize;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use nix::libc;
use nix::sys::mman::{MapFlags, ProtFlags, mmap, munmap};
use nix::unistd::{SysconfVar, sysconf};

use super::handle::Handle;
use crate::{FileStamp, Permit, WRITE_UNIT};

/// File times advance once per kernel tick, which is at most 10 ms.
const STAMP_AGE_MIN: Duration = Duration::from_millis(20);

/// Pages that were resident this recently are assumed to be resident still.
const RESIDENT_TIME_MAX: Duration = Duration::from_millis(100);

/// The bytes whose residency is checked again at a time.
const CHECKED_SIZE: u64 = 1 << 20;

/// The kernel may ignore what one advice asks for beyond its default read-ahead.
const ADVISED_SIZE_MAX: u64 = 128 << 10;

/// How often a revocation checks whether the last system call on the file has returned.
const REVOKE_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A file opened for buffered reads by one shard.
pub(crate) struct UringCachedFile {
    handle: Handle,
    shared: Arc<SharedFile>,
}

/// The descriptor, shared with the slices on all shards. `None` after revocation, so that a client
/// that does not read pins neither a descriptor nor the blocks of a deleted file.
struct SharedFile(Mutex<Option<Arc<File>>>);

impl SharedFile {
    fn locked(&self) -> MutexGuard<'_, Option<Arc<File>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn get(&self) -> Result<Arc<File>> {
        let file = self.locked().clone();
        file.ok_or_else(|| Error::new(ErrorKind::NotFound, "the segment was deleted or truncated"))
    }
}

/// Bytes of a cached file.
pub struct UringSlice {
    shared: Arc<SharedFile>,
    pub(super) range: Range<u64>,
    /// The bytes before this position were resident at `resident_at`.
    resident_end: u64,
    resident_at: Instant,
}

impl UringSlice {
    pub(crate) fn size(&self) -> usize {
        (self.range.end - self.range.start) as usize
    }

    /// Returns the open file. The caller must not keep it while it waits for a client.
    pub(super) fn file(&self) -> Result<Arc<File>> {
        self.shared.get()
    }

    /// Returns up to `size_max` resident bytes at the start, or `None` after an eviction.
    pub(super) fn resident_start(&mut self, size_max: u64) -> Result<Option<Range<u64>>> {
        let Range { start, end } = self.range;
        if start >= self.resident_end || self.resident_at.elapsed() > RESIDENT_TIME_MAX {
            let checked = start..end.min(start + CHECKED_SIZE);
            if !is_resident(&*self.file()?, checked.clone()) {
                return Ok(None);
            }
            (self.resident_end, self.resident_at) = (checked.end, Instant::now());
        }
        Ok(Some(start..self.resident_end.min(start + size_max)))
    }

    /// Takes a copy of up to `size_max` bytes from the start, or returns `None` after an eviction.
    pub(crate) fn take_copy(&mut self, size_max: usize) -> Result<Option<Bytes>> {
        // A read of a missing page would start to load it, without verification.
        let Some(range) = self.resident_start(size_max as u64)? else {
            return Ok(None);
        };
        let (file, size) = (self.file()?, (range.end - range.start) as usize);
        let mut bytes = Vec::with_capacity(size);
        let read = match append_with(&file, range.start, size, libc::RWF_NOWAIT, &mut bytes) {
            // Some file systems lack the flag. As with sendfile, the check above must do.
            Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => {
                append_some(&file, range.start, size, &mut bytes)
            }
            read => read,
        };
        match read {
            Ok(0) => Ok(None),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
            read => {
                self.range.start += read? as u64;
                Ok(Some(bytes.into()))
            }
        }
    }
}

impl Handle {
    pub(crate) async fn open_cached(&self, path: PathBuf) -> Result<UringCachedFile> {
        let opening = self.blocking(move || {
            let file = File::open(path)?;
            posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_RANDOM)?;
            Ok(file)
        });
        let file = Arc::new(opening.await?);
        Ok(UringCachedFile {
            handle: self.clone(),
            shared: Arc::new(SharedFile(Mutex::new(Some(file)))),
        })
    }
}

impl UringCachedFile {
    pub(crate) fn page_size(&self) -> u64 {
        page_size()
    }

    pub(crate) async fn load<T: Send + 'static>(
        &self,
        range: Range<u64>,
        inspect: impl FnOnce(Vec<u8>) -> T + Send + 'static,
    ) -> Result<T> {
        let _turn = self.load_permit(&range).await?;
        let file = self.shared.get()?;
        let loading = self
            .handle
            .blocking(move || read(&file, range).map(inspect));
        loading.await
    }

    /// Waits for a thread. The disk starts meanwhile, so the threads do not limit its queue.
    async fn load_permit(&self, range: &Range<u64>) -> Result<Permit> {
        if let Some(turn) = self.handle.loads().try_acquire(1) {
            return Ok(turn);
        }
        let (file, range) = (self.shared.get()?, range.clone());
        let starting = self.handle.blocking(move || start_reading(&file, range));
        starting.await?;
        Ok(self.handle.loads().acquire(1).await)
    }

    pub(crate) fn resident_slice(&self, range: Range<u64>) -> Option<UringSlice> {
        let file = self.shared.get().ok()?;
        is_resident(&file, range.clone()).then(|| UringSlice {
            shared: Arc::clone(&self.shared),
            resident_end: range.end,
            range,
            resident_at: Instant::now(),
        })
    }

    pub(crate) fn stamp(&self) -> Option<FileStamp> {
        let metadata = self.shared.get().ok()?.metadata().ok()?;
        let changed_at_ns =
            i128::from(metadata.ctime()) * 1_000_000_000 + i128::from(metadata.ctime_nsec());
        let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
        let age_ns = changed_at_ns.abs_diff(now.as_nanos() as i128);
        (age_ns >= STAMP_AGE_MIN.as_nanos()).then_some(FileStamp {
            size: metadata.len(),
            changed_at_ns,
        })
    }

    pub(crate) fn has_slices(&self) -> bool {
        Arc::strong_count(&self.shared) > 1
    }

    pub(crate) async fn revoke(&self) {
        let file = self.shared.locked().take();
        while file
            .as_ref()
            .is_some_and(|file| Arc::strong_count(file) > 1)
        {
            self.handle.sleep(REVOKE_POLL_INTERVAL).await;
        }
    }
}

/// A [`UringCachedFile`] between two shards. Its slices stay valid.
pub(crate) struct DetachedCachedFile(Arc<SharedFile>);

impl UringCachedFile {
    pub(crate) fn detach(mut self) -> DetachedCachedFile {
        let empty = Arc::new(SharedFile(Mutex::new(None)));
        DetachedCachedFile(std::mem::replace(&mut self.shared, empty))
    }
}

impl DetachedCachedFile {
    pub(crate) fn attach(self, handle: &Handle) -> UringCachedFile {
        UringCachedFile {
            handle: handle.clone(),
            shared: self.0,
        }
    }
}

impl Drop for UringCachedFile {
    fn drop(&mut self) {
        self.shared.locked().take();
    }
}

fn page_size() -> u64 {
    let size = sysconf(SysconfVar::PAGE_SIZE).ok().flatten();
    size.map_or(0, |size| size as u64).max(WRITE_UNIT as u64)
}

/// Submits the reads of the pages in `range`, and of no others.
fn start_reading(file: &File, range: Range<u64>) -> Result<()> {
    for start in range.clone().step_by(ADVISED_SIZE_MAX as usize) {
        let size = ADVISED_SIZE_MAX.min(range.end - start);
        let advice = PosixFadviseAdvice::POSIX_FADV_WILLNEED;
        posix_fadvise(file, start as libc::off_t, size as libc::off_t, advice)?;
    }
    Ok(())
}

/// Reads `range`, or its part before the end of the file. Blocks on pages that are not resident.
pub(super) fn read(file: &File, range: Range<u64>) -> Result<Vec<u8>> {
    let size = (range.end - range.start) as usize;
    let mut bytes = Vec::with_capacity(size);
    while bytes.len() < size {
        let position = range.start + bytes.len() as u64;
        if append_some(file, position, size - bytes.len(), &mut bytes)? == 0 {
            break;
        }
    }
    Ok(bytes)
}

/// Reads up to `size` bytes at `position` into the spare capacity of `bytes`, which is not zeroed
/// first. Returns how many; 0 at the end of the file.
pub(super) fn append_some(
    file: &File,
    position: u64,
    size: usize,
    bytes: &mut Vec<u8>,
) -> Result<usize> {
    append_with(file, position, size, 0, bytes)
}

/// As [`append_some`], with the flags of preadv2(2).
fn append_with(
    file: &File,
    position: u64,
    size: usize,
    flags: libc::c_int,
    bytes: &mut Vec<u8>,
) -> Result<usize> {
    let target = libc::iovec {
        iov_base: bytes.spare_capacity_mut()[..size].as_mut_ptr().cast(),
        iov_len: size,
    };
    let (descriptor, position) = (file.as_raw_fd(), position as libc::off_t);
    loop {
        // SAFETY: `target` has space for `size` bytes.
        let count = unsafe {
            match flags {
                0 => libc::pread(descriptor, target.iov_base, size, position),
                _ => libc::preadv2(descriptor, &raw const target, 1, position, flags),
            }
        };
        match usize::try_from(count).map_err(|_| Error::last_os_error()) {
            Ok(count) => {
                // SAFETY: the kernel has initialised `count` more bytes.
                unsafe { bytes.set_len(bytes.len() + count) };
                return Ok(count);
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// Returns whether reading `range` needs no disk access.
pub(super) fn is_resident(file: &File, range: Range<u64>) -> bool {
    residency(file, range).is_ok_and(|pages| pages.iter().all(|page| page & 1 == 1))
}

/// Drops cached pages from `position` on, and returns whether none remains. The kernel keeps the
/// pages that a socket or a pipe refers to. Blocks.
pub(super) fn release(file: &File, position: u64) -> Result<bool> {
    let range = position - position % page_size()..file.metadata()?.len();
    let is_released = || -> Result<bool> {
        let pages = residency(file, range.clone())?;
        Ok(pages.iter().all(|page| page & 1 == 0))
    };
    if is_released()? {
        return Ok(true);
    }
    // The whole file: the kernel keeps a large folio that a range covers only in part.
    posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
    is_released()
}

/// Returns one byte per page of `range`, as mincore(2) fills them in. The mapping is never
/// accessed, so an I/O error or a truncated file cannot raise SIGBUS.
fn residency(file: &File, range: Range<u64>) -> Result<Vec<u8>> {
    let page_size = page_size();
    let start = range.start - range.start % page_size;
    let Some(size) = NonZeroUsize::new(range.end.saturating_sub(start) as usize) else {
        return Ok(Vec::new());
    };
    let mut pages = vec![0; size.get().div_ceil(page_size as usize)];
    let (protection, flags) = (ProtFlags::PROT_NONE, MapFlags::MAP_SHARED);
    // SAFETY: the kernel chooses a free address, and `pages` has one byte per page of the mapping,
    // which only these three calls use.
    unsafe {
        let mapping = mmap(None, size, protection, flags, file, start as libc::off_t)?;
        let result = libc::mincore(mapping.as_ptr(), size.get(), pages.as_mut_ptr());
        let error = Error::last_os_error();
        munmap(mapping, size.get())?;
        if result != 0 {
            return Err(error);
        }
    }
    Ok(pages)
}
