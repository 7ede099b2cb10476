//! Direct reads, writes, syncs and allocations as operations of the ring, or calls on disk threads.

use std::fs::File;
use std::io::{Error, ErrorKind, Result};
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::time::Duration;

use io_uring::opcode;
use io_uring::squeue::{Entry, Flags};
use io_uring::types::{Fd, FsyncFlags};
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::libc::{EAGAIN, EOPNOTSUPP, RWF_DSYNC, RWF_NOWAIT, iovec};
use nix::sys::statfs::{EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, fstatfs};

use super::disk_threads::DiskCall;
use super::handle::Handle;
use super::memory::DmaMemory;
use super::worker_share::Route;
use crate::Permit;

/// The retry limit and pause for a read or write that the kernel has not accepted. Any queue makes
/// progress within 10 s.
const REJECTIONS_MAX: usize = 10_000;
const REJECTION_PAUSE: Duration = Duration::from_millis(1);

/// Bytes of one operation; the kernel would shorten a larger one.
const TRANSFER_SIZE_MAX: usize = 1 << 30;

const NO_WORKER: &str = "the kernel could not start an io_uring worker thread (ECANCELED); raise \
                         the thread limit, which other processes may share, with `ulimit -u`, \
                         TasksMax= or `docker run --pids-limit`";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transfer {
    Read,
    Write,
    /// With `RWF_DSYNC`.
    DurableWrite,
}

/// The memory of one transfer, which it keeps alive.
pub(super) struct Span {
    _memory: Rc<DmaMemory>,
    own: iovec,
    /// These replace `own` if a write shares other memory.
    scattered: Option<Vec<iovec>>,
}

impl Span {
    fn of(memory: &Rc<DmaMemory>, from: usize) -> Span {
        assert!(from < memory.size());
        Span {
            _memory: Rc::clone(memory),
            own: iovec {
                iov_base: memory.address.as_ptr().wrapping_add(from).cast(),
                iov_len: (memory.size() - from).min(TRANSFER_SIZE_MAX),
            },
            scattered: memory.vectors(from),
        }
    }

    pub(super) fn vectors(&self) -> &[iovec] {
        self.scattered
            .as_deref()
            .unwrap_or(std::slice::from_ref(&self.own))
    }

    /// Returns the operation, which stays valid if the span moves.
    fn entry(&self, kind: Transfer, target: Fd, position: u64, route: Route) -> Entry {
        let mut flags = if route == Route::Shard { RWF_NOWAIT } else { 0 };
        if kind == Transfer::DurableWrite {
            flags |= RWF_DSYNC;
        }
        let (address, size) = (self.own.iov_base.cast::<u8>(), self.own.iov_len as u32);
        let entry = match (kind, &self.scattered) {
            (Transfer::Read, _) => opcode::Read::new(target, address, size)
                .offset(position)
                .rw_flags(flags)
                .build(),
            (_, None) => opcode::Write::new(target, address, size)
                .offset(position)
                .rw_flags(flags)
                .build(),
            (_, Some(all)) => opcode::Writev::new(target, all.as_ptr(), all.len() as u32)
                .offset(position)
                .rw_flags(flags)
                .build(),
        };
        match route {
            Route::Worker => entry.flags(Flags::ASYNC),
            Route::Any | Route::Shard => entry,
        }
    }
}

/// Sets O_DIRECT where the file system supports it. May block.
///
/// Other file systems (ramfs, tmpfs before Linux 6.6) use the page cache, which is safe because
/// each of their files is synced separately. On ext4 and XFS one device flush covers many files, so
/// direct I/O is required there.
pub(super) fn bypass_page_cache(file: &File) -> Result<()> {
    let flags = OFlag::from_bits_retain(fcntl(file, FcntlArg::F_GETFL)?);
    match fcntl(file, FcntlArg::F_SETFL(flags | OFlag::O_DIRECT)) {
        Ok(_) => Ok(()),
        Err(Errno::EINVAL) => match fstatfs(file)?.filesystem_type() {
            EXT4_SUPER_MAGIC | XFS_SUPER_MAGIC => Err(Errno::EINVAL.into()),
            _ => {
                static WARNED: std::sync::Once = std::sync::Once::new();
                WARNED.call_once(|| {
                    logging::warn!(
                        "a log directory's file system lacks direct I/O, so its writes are copied \
                         to the page cache; use XFS or ext4"
                    );
                });
                Ok(())
            }
        },
        Err(errno) => Err(errno.into()),
    }
}

impl Handle {
    /// Reads or writes `memory` from its byte `from` on, and returns the bytes transferred. The
    /// start of `memory` corresponds to `position`. No reference to its bytes may exist in a read.
    pub(super) async fn transfer(
        &self,
        kind: Transfer,
        file: &Rc<File>,
        position: u64,
        memory: &Rc<DmaMemory>,
        from: usize,
    ) -> Result<usize> {
        assert!(kind != Transfer::Read || memory.shared_size() == 0);
        let _in_flight = self.in_flight();
        let (target, position) = (Fd(file.as_raw_fd()), position + from as u64);
        if self.uses_epoll() {
            let call = DiskCall::Transfer { kind, position };
            let submit = || self.on_disk_thread(call, file, Some(Span::of(memory, from)));
            // On a thread, any error of a durable write may come from its flush.
            if kind == Transfer::DurableWrite {
                return submit().await;
            }
            return until_taken(self, submit).await;
        }
        let start = |route, permit: Option<Permit>| {
            let span = Span::of(memory, from);
            let entry = span.entry(kind, target, position, route);
            // SAFETY: the operation shares the file and the memory, and stays inside the latter.
            unsafe { self.ring().start(entry, (Rc::clone(file), span, permit)) }
        };
        let submit = || async {
            let Some(share) = self.worker_share() else {
                return start(Route::Any, None).await.0;
            };
            let mut would_block = false;
            loop {
                let (route, permit) = share.admit(self.recent(), would_block).await;
                let result = start(route, permit).await.0;
                match result {
                    Err(it) if route == Route::Shard && needs_worker(kind, &it) => {
                        would_block = true
                    }
                    ended => return ended.inspect(|_| share.transfer_completed(self.recent())),
                }
            }
        };
        until_taken(self, submit).await.map_err(explain)
    }

    /// Waits until this directory may occupy one more worker.
    async fn worker_permit(&self) -> Option<Permit> {
        Some(self.worker_share()?.permit().await)
    }

    pub(super) async fn sync_data(&self, file: &Rc<File>) -> Result<()> {
        if self.uses_epoll() {
            return self
                .on_disk_thread(DiskCall::SyncData, file, None)
                .await
                .map(drop);
        }
        let _in_flight = self.in_flight();
        let sync = opcode::Fsync::new(Fd(file.as_raw_fd())).flags(FsyncFlags::DATASYNC);
        let resources = (Rc::clone(file), self.worker_permit().await);
        // SAFETY: the operation shares the file.
        let (synced, _) = unsafe { self.ring().start(sync.build(), resources) }.await;
        // The error keeps its number, by which callers recognise a failed flush.
        if synced.as_ref().is_err_and(lacks_worker) {
            logging::error!("a sync failed: {NO_WORKER}");
        }
        synced.map(drop)
    }

    pub(super) async fn allocate_range(&self, file: &Rc<File>, from: u64, size: u64) -> Result<()> {
        if self.uses_epoll() {
            let call = DiskCall::Allocate {
                position: from,
                size,
            };
            return self.on_disk_thread(call, file, None).await.map(drop);
        }
        let _in_flight = self.in_flight();
        let entry = opcode::Fallocate::new(Fd(file.as_raw_fd()), size).offset(from);
        let resources = (Rc::clone(file), self.worker_permit().await);
        // SAFETY: the operation shares the file.
        let (allocated, _) = unsafe { self.ring().start(entry.build(), resources) }.await;
        allocated.map(drop).map_err(explain)
    }
}

/// Submits a read or write, and retries on EAGAIN or EINTR, which io_uring passes on if it has
/// split a large transfer. Nothing has failed then. Never use it for a flush, which may have lost
/// data.
async fn until_taken<T, F>(handle: &Handle, submit: impl Fn() -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let mut rejections = 0;
    loop {
        match submit().await {
            Err(error) if is_rejection(&error) && rejections < REJECTIONS_MAX => rejections += 1,
            ended => return ended,
        }
        handle.sleep(REJECTION_PAUSE).await;
    }
}

/// Returns whether the kernel has rejected a transfer because of `RWF_NOWAIT`.
fn needs_worker(kind: Transfer, error: &Error) -> bool {
    match error.raw_os_error() {
        // Durable writes go only to ext4 and XFS, which support the flag. There the code can come
        // from a failed flush, which is never retried (rule 10).
        Some(EOPNOTSUPP) => kind != Transfer::DurableWrite,
        code => code == Some(EAGAIN),
    }
}

/// Only the kernel cancels disk operations.
fn lacks_worker(error: &Error) -> bool {
    error.raw_os_error() == Some(Errno::ECANCELED as i32)
}

fn explain(error: Error) -> Error {
    if lacks_worker(&error) {
        Error::other(NO_WORKER)
    } else {
        error
    }
}

fn is_rejection(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use nix::libc;

    use super::*;
    use crate::reactor::Side;
    use crate::{ReactorOptions, start};

    /// Returns the number of submissions and the final error code.
    fn submitted(responses: &'static [i32]) -> (usize, Option<i32>) {
        let started = start(ReactorOptions::default(), move |reactor| async move {
            let Side::Uring(handle) = &reactor.side else {
                panic!("the real machine");
            };
            let count = Cell::new(0);
            let ended = until_taken(handle, || {
                let response = responses.get(count.get()).copied();
                count.set(count.get() + 1);
                let response = response.map_or(Ok(()), |code| Err(Error::from_raw_os_error(code)));
                std::future::ready(response)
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
