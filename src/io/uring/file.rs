//! Files opened for direct IO.

use std::cell::Cell;
use std::fs::{File, TryLockError};
use std::io::{Error, ErrorKind, Result};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};

use super::direct::{self, Transfer};
use super::directory::file_options;
use super::handle::Handle;
use super::memory::DmaMemory;
use super::{extents, file_system};
use super::{page_cache, primer};
use crate::{Devices, OpenOptions, WRITE_UNIT};

/// The retry interval for a lock that is held.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// Reads of at least this size run on a thread, straight into memory that may cross shards. For
/// smaller ones, copying out of the ring's buffer costs less than the trip to the thread.
const UNCOPIED_READ_SIZE_MIN: usize = 512 << 10;

/// A file opened for direct IO by one shard.
pub struct UringFile {
    handle: Handle,
    file: Rc<File>,
    /// The size when the file was opened, updated by this handle's writes and truncations.
    size: Cell<u64>,
    /// It was opened through a symbolic link.
    is_link_target: bool,
    pub(crate) allows_shared_flush: bool,
}

impl Handle {
    pub(crate) async fn open_file(&self, path: &Path, options: OpenOptions) -> Result<UringFile> {
        let _in_flight = self.in_flight();
        let name = path.to_owned();
        let (write, create) = (options.write, options.create);
        let (file, device, is_link_target, allows_shared_flush) = self
            .blocking(move || {
                let file = file_options()
                    .read(true)
                    .write(write)
                    .create(create)
                    .truncate(false)
                    .open(&name)?;
                let metadata = file.metadata()?;
                if !metadata.is_file() {
                    return Err(Error::new(
                        ErrorKind::InvalidInput,
                        format!("{} is not a regular file", name.display()),
                    ));
                }
                direct::bypass_page_cache(&file)?;
                let is_allowed = write && file_system::allows_shared_flush(&file, &name);
                Ok((file, metadata.dev(), name.is_symlink(), is_allowed))
            })
            .await?;
        primer::prime(self, parent_of(path), device).await?;
        let file = UringFile {
            handle: self.clone(),
            file: Rc::new(file),
            size: Cell::new(0),
            is_link_target,
            allows_shared_flush,
        };
        if let Some(patience) = options.lock_within {
            file.lock_within(path, patience).await?;
        }
        // After the lock: until then a dead process's writes may still have been landing.
        file.size.set(file.file.metadata()?.len());
        Ok(file)
    }
}

/// Returns the directory that contains a file.
pub(super) fn parent_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

impl UringFile {
    async fn lock_within(&self, path: &Path, patience: Duration) -> Result<()> {
        let deadline = self.handle.now() + patience;
        loop {
            match self.file.try_lock() {
                Ok(()) => return Ok(()),
                Err(TryLockError::Error(error)) => return Err(error),
                Err(TryLockError::WouldBlock) if self.handle.now() >= deadline => {
                    return Err(Error::new(
                        ErrorKind::WouldBlock,
                        format!(
                            "{} is still locked after {patience:?}; stop the process that holds \
                             it",
                            path.display()
                        ),
                    ));
                }
                Err(TryLockError::WouldBlock) => self.handle.sleep(LOCK_RETRY_INTERVAL).await,
            }
        }
    }

    pub(crate) fn size(&self) -> u64 {
        self.size.get()
    }

    pub(crate) async fn write_at(
        &self,
        memory: DmaMemory,
        position: u64,
        is_durable: bool,
    ) -> Result<DmaMemory> {
        let kind = if is_durable {
            Transfer::DurableWrite
        } else {
            Transfer::Write
        };
        let (memory, mut written) = (Rc::new(memory), 0);
        while written < memory.size() {
            // After a short write, the rest goes out from its last whole unit.
            let whole = written - written % WRITE_UNIT;
            let write = self
                .handle
                .transfer(kind, &self.file, position, &memory, whole);
            let end = whole + write.await?;
            if end <= written {
                return Err(ErrorKind::WriteZero.into());
            }
            written = end;
        }
        self.size.update(|size| size.max(position + written as u64));
        Ok(Rc::into_inner(memory).expect("a completed write has returned its memory"))
    }

    pub(crate) async fn read_at(&self, position: u64, size: usize) -> Result<Bytes> {
        if size >= UNCOPIED_READ_SIZE_MIN
            && let Ok(file) = self.file.try_clone()
        {
            let read = move || read_aligned(&file, position, size);
            return self.handle.blocking(read).await;
        }
        let end = position + size as u64;
        let mut bytes = BytesMut::with_capacity(size);
        let mut at = position;
        while at < end {
            let unit_start = at - at % WRITE_UNIT as u64;
            let read_size = ((end - unit_start) as usize).next_multiple_of(WRITE_UNIT);
            let memory = Rc::new(DmaMemory::on_heap(read_size));
            let read = self
                .handle
                .transfer(Transfer::Read, &self.file, unit_start, &memory, 0);
            let read = memory.prefix(read.await?);
            let skipped = (at - unit_start) as usize;
            if read.len() <= skipped {
                break;
            }
            let taken = (read.len() - skipped).min((end - at) as usize);
            bytes.extend_from_slice(&read[skipped..skipped + taken]);
            at += taken as u64;
        }
        Ok(bytes.freeze())
    }

    pub(crate) async fn sync_data(&self) -> Result<()> {
        self.handle.sync_data(&self.file).await
    }

    pub(crate) async fn sync_all(&self, devices: Devices) -> Result<()> {
        let file = self.file.try_clone()?;
        self.handle
            .blocking(move || devices.sync_blocking(|| file.sync_all()))
            .await
    }

    pub(crate) fn has_one_name(&self) -> Result<bool> {
        Ok(!self.is_link_target && self.file.metadata()?.nlink() == 1)
    }

    pub(crate) async fn has_own_blocks(&self) -> Result<bool> {
        let (file, size) = (self.file.try_clone()?, self.size());
        let asked = self.handle.blocking(move || extents::are_own(&file, size));
        asked.await
    }

    pub(crate) async fn release_pages(&self, position: u64) -> Result<bool> {
        let file = self.file.try_clone()?;
        let release = move || page_cache::release(&file, position);
        self.handle.blocking(release).await
    }

    pub(crate) async fn allocate(&self, position: u64, size: u64) -> Result<()> {
        let allocated = self.handle.allocate_range(&self.file, position, size).await;
        let end = match allocated {
            Ok(()) => position + size,
            Err(_) => self.file.metadata()?.len(),
        };
        self.size.update(|size| size.max(end));
        allocated
    }

    pub(crate) async fn set_size(&self, size: u64) -> Result<()> {
        let file = self.file.try_clone()?;
        self.handle.blocking(move || file.set_len(size)).await?;
        self.size.set(size);
        Ok(())
    }
}

/// Reads the whole units around a range of a file opened for direct I/O, and returns the range.
fn read_aligned(file: &File, position: u64, size: usize) -> Result<Bytes> {
    let skipped = (position % WRITE_UNIT as u64) as usize;
    let read_size = (skipped + size).next_multiple_of(WRITE_UNIT);
    let mut buffer = Vec::<u8>::with_capacity(WRITE_UNIT + read_size);
    let padding = buffer.as_ptr().align_offset(WRITE_UNIT);
    buffer.resize(padding, 0);
    let mut filled = 0;
    // A read that ends inside a unit has reached the end of the file.
    while filled < read_size && filled.is_multiple_of(WRITE_UNIT) {
        let at = position - skipped as u64 + filled as u64;
        match page_cache::append_some(file, at, read_size - filled, &mut buffer)? {
            0 => break,
            count => filled += count,
        }
    }
    let end = buffer.len().min(padding + skipped + size);
    Ok(Bytes::from(buffer).slice(end.min(padding + skipped)..end))
}

/// A [`UringFile`] between two shards.
pub(crate) struct DetachedFile {
    file: File,
    size: u64,
    is_link_target: bool,
    allows_shared_flush: bool,
}

impl UringFile {
    pub(crate) fn is_idle(&self) -> bool {
        Rc::strong_count(&self.file) == 1
    }

    pub(crate) fn detach(self) -> DetachedFile {
        DetachedFile {
            file: Rc::into_inner(self.file).expect("the file is idle"),
            size: self.size.get(),
            allows_shared_flush: self.allows_shared_flush,
            is_link_target: self.is_link_target,
        }
    }
}

impl DetachedFile {
    pub(crate) fn attach(self, handle: &Handle) -> UringFile {
        UringFile {
            handle: handle.clone(),
            file: Rc::new(self.file),
            size: Cell::new(self.size),
            allows_shared_flush: self.allows_shared_flush,
            is_link_target: self.is_link_target,
        }
    }
}
