//! Sending cached file pages with sendfile(2) or splice(2).
//!
//! # Non-obvious
//! - Both calls block on a page that is not resident. A slow client can take long enough for pages
//!   to be evicted, so residency is checked again, and a send ends before a missing page.

use std::fs::File;
use std::io::{ErrorKind, Result};
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use bytes::Bytes;
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, SpliceFFlags, fcntl, splice};
use nix::libc;
use nix::sys::sendfile::sendfile64;
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::pipe2;

use super::super::page_cache::UringSlice;
use super::{BYTES_PER_YIELD_MAX, UringWriter};
use crate::SendCall;

/// Bytes of one system call.
const CHUNK_SIZE: u64 = 1 << 20;

impl UringWriter {
    pub(crate) async fn send_file(
        &mut self,
        before: &[Bytes],
        slice: &mut UringSlice,
        call: SendCall,
    ) -> Result<()> {
        self.prepare_zero_copy()?;
        self.send_with(before, libc::MSG_MORE).await?;
        while !slice.range.is_empty() {
            if self.file_bytes_since_yield >= BYTES_PER_YIELD_MAX {
                self.file_bytes_since_yield = 0;
                self.connection.handle.yield_now().await;
            }
            let Some(chunk) = slice.resident_start(CHUNK_SIZE)? else {
                break;
            };
            slice.range.start += self.send_some(slice, chunk, call).await?;
        }
        Ok(())
    }

    /// Makes the socket non-blocking and blocks SIGPIPE on this thread: unlike sendmsg(2), neither
    /// call takes flags for that.
    fn prepare_zero_copy(&mut self) -> Result<()> {
        if !self.is_zero_copy_ready {
            self.connection.socket.set_nonblocking(true)?;
            SigSet::from(Signal::SIGPIPE).thread_block()?;
            self.is_zero_copy_ready = true;
        }
        Ok(())
    }

    /// Sends part of a resident range and returns its size, or waits for a full socket.
    async fn send_some(
        &mut self,
        slice: &UringSlice,
        range: Range<u64>,
        call: SendCall,
    ) -> Result<u64> {
        let sent = transfer(&*slice.file()?, range, self.connection.socket.as_fd(), call);
        match sent {
            Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
            Ok(size) => {
                self.sent.add(size);
                self.file_bytes_since_yield += size;
                Ok(size as u64)
            }
            Err(Errno::EAGAIN | Errno::EINTR) => {
                self.is_broken = true;
                self.connection.writable().await?;
                (self.is_broken, self.file_bytes_since_yield) = (false, 0);
                Ok(0)
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// Moves as much of `range` to the socket as it takes without waiting.
fn transfer(
    file: &File,
    range: Range<u64>,
    socket: BorrowedFd<'_>,
    call: SendCall,
) -> nix::Result<usize> {
    let size = (range.end - range.start) as usize;
    let mut position = range.start as i64;
    // sendfile also serves when the process has no descriptors left for a pipe.
    let Some((output, input)) = (call == SendCall::Splice).then(pipe).flatten() else {
        return sendfile64(socket, file, Some(&mut position), size);
    };
    let flags = SpliceFFlags::SPLICE_F_NONBLOCK;
    match splice(file, Some(&mut position), &input, None, size, flags)? {
        0 => Ok(0),
        // What the socket does not take is dropped with the pipe: a slow client holds no pipe.
        piped => splice(&output, None, socket, None, piped, flags),
    }
}

fn pipe() -> Option<(OwnedFd, OwnedFd)> {
    let (output, input) = pipe2(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK).ok()?;
    // A pipe of the default size works too, with more calls.
    let _ = fcntl(&input, FcntlArg::F_SETPIPE_SZ(CHUNK_SIZE as i32));
    Some((output, input))
}
