//! Files opened for direct IO.

use std::cell::Cell;
use std::fs::{File, TryLockError};
use std::future::Future;
use std::io::{Error, ErrorKind, Result};
use std::mem::ManuallyDrop;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use glommio::io::{DmaFile, OwnedDmaFile};

use super::descriptors::descriptor_of;
use super::direct;
use super::errors::os_error;
use super::extents;
use super::handle::Handle;
use super::memory::DmaMemory;
use super::{page_cache, primer};
use crate::io::{OpenOptions, WRITE_UNIT};

/// How often a lock that somebody else holds is tried again.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// How often a read or write is submitted again that the kernel has not taken, and after which
/// pause: in 10 s any queue has moved.
const REFUSALS_MAX: usize = 10_000;
const REFUSAL_PAUSE: Duration = Duration::from_millis(1);

/// Reads of at least this size run on a thread, straight into memory that may cross shards. For
/// smaller ones, copying out of the ring's buffer costs less than the trip to the thread.
const UNCOPIED_READ_SIZE_MIN: usize = 512 << 10;

/// A file opened for direct IO by one shard.
pub struct UringFile {
    handle: Handle,
    /// Always there, except while it is being dropped.
    file: Option<DmaFile>,
    /// What this handle knows: at open, then by its own writes and cuts. glommio would ask by the
    /// path, which may have been renamed.
    size: Cell<u64>,
}

/// A name for an open descriptor that nobody can rename or remove.
pub(super) fn descriptor_path(descriptor: RawFd) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{descriptor}"))
}

impl Handle {
    pub(in crate::io) async fn open_file(
        &self,
        path: &Path,
        options: OpenOptions,
    ) -> Result<UringFile> {
        let _in_flight = self.in_flight();
        let name = path.to_owned();
        let (write, create) = (options.write, options.create);
        let (anchor, device) = self
            .blocking(move || {
                let anchor = File::options()
                    .read(true)
                    .write(write)
                    .create(create)
                    .truncate(false)
                    .open(&name)?;
                let metadata = anchor.metadata()?;
                if !metadata.is_file() {
                    return Err(Error::new(
                        ErrorKind::InvalidInput,
                        format!("{} is not a regular file", name.display()),
                    ));
                }
                direct::bypass_page_cache(&anchor)?;
                Ok((anchor, metadata.dev()))
            })
            .await?;
        primer::prime(self, parent_of(path), device).await?;
        let file = direct::dma_file(&anchor).await?;
        drop(anchor);
        let file = UringFile {
            handle: self.clone(),
            file: Some(file),
            size: Cell::new(0),
        };
        if let Some(patience) = options.lock_within {
            file.lock_within(path, patience).await?;
        }
        // After the lock: until then a dead process's writes may still have been landing.
        file.size.set(file.borrowed().metadata()?.len());
        Ok(file)
    }
}

/// The directory that a file's name stands in.
pub(super) fn parent_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

impl UringFile {
    fn file(&self) -> &DmaFile {
        self.file.as_ref().expect("open until it is dropped")
    }

    /// The descriptor as the standard library's file, for calls that do not block.
    fn borrowed(&self) -> ManuallyDrop<File> {
        // SAFETY: the descriptor is open as long as `self`, and the file is never dropped.
        ManuallyDrop::new(unsafe { File::from_raw_fd(self.file().as_raw_fd()) })
    }

    /// A second descriptor of the same open file: it keeps it open during a blocking call.
    fn duplicate(&self) -> Result<OwnedFd> {
        descriptor_of(self.file()).try_clone_to_owned()
    }

    async fn lock_within(&self, path: &Path, patience: Duration) -> Result<()> {
        let deadline = self.handle.now() + patience;
        loop {
            match self.borrowed().try_lock() {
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

    pub(in crate::io) fn size(&self) -> u64 {
        self.size.get()
    }

    pub(in crate::io) async fn write_at(
        &self,
        memory: DmaMemory,
        position: u64,
    ) -> Result<DmaMemory> {
        let _in_flight = self.handle.in_flight();
        let size = memory.as_slice().len();
        let buffer = Rc::new(memory.buffer);
        let mut written = self.write_some(Rc::clone(&buffer), position).await?;
        while written < size {
            // Rare: the rest goes out once more from its last whole unit, the same bytes again.
            let whole = written - written % WRITE_UNIT;
            let mut rest = DmaMemory::zeroed(size - whole);
            rest.as_mut_slice()
                .copy_from_slice(&buffer.as_bytes()[whole..]);
            let more = self
                .write_some(Rc::new(rest.buffer), position + whole as u64)
                .await?;
            if whole + more <= written {
                return Err(ErrorKind::WriteZero.into());
            }
            written = whole + more;
        }
        let end = position + size as u64;
        self.size.set(self.size.get().max(end));
        let buffer = Rc::try_unwrap(buffer);
        let buffer = buffer.expect("the ring lets go of a buffer when its write has completed");
        Ok(DmaMemory { buffer })
    }

    async fn write_some(&self, buffer: Rc<glommio::io::DmaBuffer>, position: u64) -> Result<usize> {
        let write = || self.file().write_rc_at(Rc::clone(&buffer), position);
        match until_taken(&self.handle, write).await? {
            0 => Err(ErrorKind::WriteZero.into()),
            written => Ok(written),
        }
    }

    pub(in crate::io) async fn read_at(&self, position: u64, size: usize) -> Result<Bytes> {
        if size >= UNCOPIED_READ_SIZE_MIN
            && let Ok(descriptor) = self.duplicate()
        {
            let read = move || read_aligned(&File::from(descriptor), position, size);
            return self.handle.blocking(read).await;
        }
        let _in_flight = self.handle.in_flight();
        let end = position + size as u64;
        let mut bytes = BytesMut::with_capacity(size);
        let mut at = position;
        while at < end {
            let unit_start = at - at % WRITE_UNIT as u64;
            let read_size = ((end - unit_start) as usize).next_multiple_of(WRITE_UNIT);
            let read = || self.file().read_at_aligned(unit_start, read_size);
            let read = until_taken(&self.handle, read).await?;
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

    pub(in crate::io) async fn sync_data(&self) -> Result<()> {
        let _in_flight = self.handle.in_flight();
        self.file().fdatasync().await.map_err(os_error)
    }

    pub(in crate::io) async fn sync_all(&self) -> Result<()> {
        let file = File::from(self.duplicate()?);
        self.handle.blocking(move || file.sync_all()).await
    }

    pub(in crate::io) fn has_one_name(&self) -> Result<bool> {
        Ok(self.borrowed().metadata()?.nlink() == 1)
    }

    pub(in crate::io) async fn has_own_blocks(&self) -> Result<bool> {
        let (file, size) = (File::from(self.duplicate()?), self.size());
        let asked = self.handle.blocking(move || extents::are_own(&file, size));
        asked.await
    }

    pub(in crate::io) async fn release_pages(&self, position: u64) -> Result<bool> {
        let file = File::from(self.duplicate()?);
        let release = move || page_cache::release(&file, position);
        self.handle.blocking(release).await
    }

    pub(in crate::io) async fn set_size(&self, size: u64) -> Result<()> {
        let file = File::from(self.duplicate()?);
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

/// Submits a read or write, and the same again as long as the kernel only says that it could not
/// have it now (EAGAIN) or that a signal came (EINTR): io_uring leaves that to us where it has
/// parted a large one. Nothing has failed then. Not for a flush, which may have lost something.
async fn until_taken<T, F>(handle: &Handle, submit: impl Fn() -> F) -> Result<T>
where
    F: Future<Output = glommio::Result<T, ()>>,
{
    let mut refusals = 0;
    loop {
        match submit().await.map_err(os_error) {
            Err(error) if is_refusal(&error) && refusals < REFUSALS_MAX => refusals += 1,
            ended => return ended,
        }
        handle.sleep(REFUSAL_PAUSE).await;
    }
}

fn is_refusal(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

impl Drop for UringFile {
    fn drop(&mut self) {
        // Closes now; a `DmaFile` by itself would be closed in the executor's next turn.
        drop(self.file.take().map(OwnedDmaFile::from));
    }
}

#[cfg(test)]
mod tests {
    use nix::libc;

    use super::*;
    use crate::io::reactor::Side;
    use crate::io::{ReactorOptions, start};

    /// How often it was submitted, and the number of the error that it ended with.
    fn submitted(answers: &'static [i32]) -> (usize, Option<i32>) {
        let started = start(ReactorOptions::default(), move |reactor| async move {
            let Side::Uring(handle) = &reactor.side else {
                panic!("the real machine");
            };
            let count = Cell::new(0);
            let ended = until_taken(handle, || {
                let answer = answers.get(count.get()).copied();
                count.set(count.get() + 1);
                let answer = answer.map_or(Ok(()), |code| Err(Error::from_raw_os_error(code)));
                std::future::ready(answer.map_err(glommio::GlommioError::from))
            });
            let code = ended.await.err().and_then(|error| error.raw_os_error());
            (count.get(), code)
        });
        started.unwrap().join().remove(0).unwrap()
    }

    #[test]
    fn what_the_kernel_has_not_taken_is_submitted_again() {
        assert_eq!(submitted(&[libc::EAGAIN, libc::EINTR]), (3, None));
        assert_eq!(submitted(&[libc::EAGAIN, libc::EIO]), (2, Some(libc::EIO)));
        assert_eq!(submitted(&[libc::ENOSPC]), (1, Some(libc::ENOSPC)));
    }
}
