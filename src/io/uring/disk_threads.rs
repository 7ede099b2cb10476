//! Direct reads, writes, syncs and allocations on threads, for a shard without io_uring.
//!
//! **Invariant:** a call's file and memory live until it has returned, even if its future is
//! dropped. It uses the descriptor that holds the file's lock (rules 4 and 16).
//!
//! **Invariant:** each sync is one system call, which is never repeated or shared (rule 10).

use std::fs::File;
use std::io::{Error, Result};
use std::mem::ManuallyDrop;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::rc::Rc;
use std::sync::LazyLock;

use nix::libc;
use nix::sys::signal::SigSet;

use super::direct::{Span, Transfer};
use super::handle::Handle;
use super::sandbox::is_gvisor;
use super::threads::Threads;
use crate::{Semaphore, Task};

/// Writes up to this size are commits of the journal or of few records.
const URGENT_SIZE_MAX: usize = 64 << 10;

/// One in this many threads is kept for syncs and small writes.
const URGENT_SHARE: usize = 4;

/// For files outside the log directories, if there are several. They take the places of glommio's
/// thread and of the eventfd's kernel worker under the thread limit.
const OTHER_THREAD_COUNT: usize = 2;

/// One shard's threads for one log directory, so that a hung disk takes none from another.
pub(super) struct DiskThreads {
    threads: Threads,
    bulk: Semaphore,
}

#[derive(Clone, Copy)]
pub(super) enum DiskCall {
    Transfer { kind: Transfer, position: u64 },
    SyncData,
    Allocate { position: u64, size: u64 },
}

/// The addresses of a [`Span`], for a thread.
struct Vectors(Vec<libc::iovec>);

// SAFETY: they are only passed to the kernel, while the shard keeps the span.
unsafe impl Send for Vectors {}

impl DiskThreads {
    /// Divides `count` threads among the log directories. The first result serves all other files,
    /// and a sole directory.
    pub(super) fn divide(count: u32, directory_count: usize) -> Result<Vec<Rc<DiskThreads>>> {
        let mut counts = vec![count as usize];
        if directory_count > 1 {
            counts = vec![(count as usize / directory_count).max(1); directory_count + 1];
            counts[0] = OTHER_THREAD_COUNT;
        }
        counts.into_iter().map(DiskThreads::start).collect()
    }

    fn start(count: usize) -> Result<Rc<DiskThreads>> {
        Ok(Rc::new(DiskThreads {
            threads: Threads::start(count)?,
            bulk: Semaphore::new((count - count.div_ceil(URGENT_SHARE)).max(1)),
        }))
    }
}

impl Handle {
    /// Runs a call to its end. No reference to the bytes of `memory` may exist during a read.
    pub(super) fn on_disk_thread(
        &self,
        call: DiskCall,
        file: &Rc<File>,
        memory: Option<Span>,
    ) -> Task<Result<usize>> {
        let pool = Rc::clone(self.disk_threads().expect("the shard runs on epoll"));
        let fd = file.as_raw_fd();
        let vectors = Vectors(
            memory
                .as_ref()
                .map_or(Vec::new(), |it| it.vectors().to_vec()),
        );
        // They leak if the task is dropped, because the thread may still use them.
        let resources = ManuallyDrop::new((Rc::clone(file), memory, self.in_flight()));
        let (task, body) = Task::of(async move {
            let _permit = if call.is_urgent(&vectors) {
                None
            } else {
                Some(pool.bulk.acquire(1).await)
            };
            // SAFETY: `resources` keeps the file and the memory.
            let result = pool
                .threads
                .run(move || unsafe { call.run(fd, vectors) })
                .await;
            drop(ManuallyDrop::into_inner(resources));
            result
        });
        self.spawn(body);
        task
    }
}

impl DiskCall {
    fn is_urgent(self, vectors: &Vectors) -> bool {
        match self {
            DiskCall::Transfer { kind, .. } => {
                let size: usize = vectors.0.iter().map(|it| it.iov_len).sum();
                kind != Transfer::Read && size <= URGENT_SIZE_MAX
            }
            DiskCall::SyncData => true,
            DiskCall::Allocate { .. } => false,
        }
    }

    /// # Safety
    /// `fd` must stay open, and the memory of a transfer must stay valid.
    unsafe fn run(self, fd: RawFd, vectors: Vectors) -> Result<usize> {
        match self {
            DiskCall::Transfer { kind, position } => {
                // SAFETY: the caller guarantees it.
                unsafe { transfer(kind, fd, &vectors.0, position as libc::off_t) }
            }
            DiskCall::SyncData => sync_data(fd),
            DiskCall::Allocate { position, size } => {
                block_signals()?;
                let (position, size) = (position as libc::off_t, size as libc::off_t);
                // SAFETY: the call takes only numbers.
                checked(unsafe { libc::fallocate(fd, 0, position, size) } as isize)
            }
        }
    }
}

/// # Safety
/// `bytes` must be valid for the transfer.
unsafe fn transfer(
    kind: Transfer,
    fd: RawFd,
    bytes: &[libc::iovec],
    at: libc::off_t,
) -> Result<usize> {
    static HAS_DSYNC: LazyLock<bool> = LazyLock::new(probe_dsync);
    let (first, count) = (bytes.as_ptr(), bytes.len() as libc::c_int);
    // SAFETY: the caller guarantees it.
    unsafe {
        match kind {
            Transfer::Read => checked(libc::preadv(fd, first, count, at)),
            Transfer::Write => checked(libc::pwritev(fd, first, count, at)),
            Transfer::DurableWrite if *HAS_DSYNC => {
                block_signals()?;
                checked(libc::pwritev2(fd, first, count, at, libc::RWF_DSYNC))
            }
            Transfer::DurableWrite => {
                let size = transfer(Transfer::Write, fd, bytes, at)?;
                sync_data(fd).map(|_| size)
            }
        }
    }
}

/// Unlike [`File::sync_data`], this does not repeat the call after EINTR.
fn sync_data(fd: RawFd) -> Result<usize> {
    block_signals()?;
    // SAFETY: the call takes only a number.
    checked(unsafe { libc::fdatasync(fd) } as isize)
}

/// Keeps a signal from failing a call that is not retried. FUSE and tmpfs are interruptible.
fn block_signals() -> Result<()> {
    Ok(SigSet::all().thread_block()?)
}

fn checked(result: isize) -> Result<usize> {
    usize::try_from(result).map_err(|_| Error::last_os_error())
}

/// Tests `RWF_DSYNC`, which emulators reject, on a file in memory. On a disk, the rejection would
/// look like a failed flush.
fn probe_dsync() -> bool {
    let mut byte = 0_u8;
    let bytes = libc::iovec {
        iov_base: (&raw mut byte).cast(),
        iov_len: 1,
    };
    // SAFETY: the descriptor is new, and the kernel only reads the name and the byte.
    let is_accepted = unsafe {
        let fd = libc::memfd_create(c"probe".as_ptr(), libc::MFD_CLOEXEC);
        let file = (fd >= 0).then(|| OwnedFd::from_raw_fd(fd));
        file.is_some_and(|it| libc::pwritev2(it.as_raw_fd(), &bytes, 1, 0, libc::RWF_DSYNC) == 1)
    };
    // In gVisor, each file system decides for itself.
    let is_usable = is_accepted && !is_gvisor();
    if !is_usable {
        logging::info!("RWF_DSYNC is unavailable, so a durable write takes two system calls");
    }
    is_usable
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use ringlog_config::IoDriver;

    use super::*;
    use crate::reactor::Side;
    use crate::{DriverOptions, ReactorOptions, WRITE_UNIT, start_with_driver};

    #[test]
    fn a_dropped_bulk_write_keeps_its_memory_and_delays_no_sync() {
        const SIZE: usize = URGENT_SIZE_MAX + WRITE_UNIT;
        let driver = DriverOptions::of_tool(Some(IoDriver::Epoll));
        let started = start_with_driver(ReactorOptions::default(), driver, |reactor| async move {
            let Side::Uring(handle) = &reactor.side else {
                panic!("this is no simulation");
            };
            let bulk = &handle.disk_threads().unwrap().bulk;
            let busy = bulk.acquire(bulk.capacity()).await;
            let file = Rc::new(tempfile::tempfile().unwrap());
            let mut memory = handle.allocate_buffer(SIZE);
            memory.as_mut_slice().fill(7);
            let memory = Rc::new(memory);
            let write = handle.transfer(Transfer::Write, &file, 0, &memory, 0);
            assert!(futures_lite::future::poll_once(write).await.is_none());
            handle.sync_data(&file).await.unwrap();
            assert_eq!((Rc::strong_count(&file), Rc::strong_count(&memory)), (2, 2));
            drop(busy);
            while Rc::strong_count(&memory) > 1 {
                handle.yield_now().await;
            }
            let mut stored = vec![0_u8; SIZE];
            file.read_exact_at(&mut stored, 0).unwrap();
            assert!(stored == memory.as_slice());
        });
        started.unwrap().join().remove(0).unwrap();
    }
}
