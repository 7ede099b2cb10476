//! Socket options that `socket2` and `nix` lack.

use std::io::{Error, Result};
use std::os::fd::AsRawFd;
use std::sync::LazyLock;

use nix::libc::{self, c_int, socklen_t};
use socket2::{Domain, Socket, Type};

/// From `linux/tcp.h`, since Linux 6.15. It also limits the delay of acknowledgements.
const TCP_RTO_MIN_US: c_int = 45;

/// The kernel requires two ticks, which take this long with `CONFIG_HZ=100`. Its default is 200 ms.
const QUICK_RTO_MIN_US: c_int = 20_000;

pub(super) fn set(socket: &Socket, level: c_int, name: c_int, value: c_int) -> Result<()> {
    let (from, size) = ((&raw const value).cast(), size_of::<c_int>() as socklen_t);
    // SAFETY: the kernel reads at most `size` bytes.
    if unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, from, size) } < 0 {
        return Err(Error::last_os_error());
    }
    Ok(())
}

pub(super) fn get(socket: &Socket, level: c_int, name: c_int) -> Result<c_int> {
    let mut value: c_int = 0;
    let (into, mut size) = ((&raw mut value).cast(), size_of::<c_int>() as socklen_t);
    // SAFETY: the kernel writes at most `size` bytes.
    if unsafe { libc::getsockopt(socket.as_raw_fd(), level, name, into, &mut size) } < 0 {
        return Err(Error::last_os_error());
    }
    Ok(value)
}

/// Lowers the minimum retransmission timeout, unless the host's is lower already.
pub(super) fn retransmit_quickly(socket: &Socket) -> Result<()> {
    if get(socket, libc::SOL_TCP, TCP_RTO_MIN_US)? <= QUICK_RTO_MIN_US {
        return Ok(());
    }
    set(socket, libc::SOL_TCP, TCP_RTO_MIN_US, QUICK_RTO_MIN_US)
}

/// Returns whether [`retransmit_quickly`] works on this kernel.
pub(crate) fn can_retransmit_quickly() -> bool {
    static IS_SUPPORTED: LazyLock<bool> = LazyLock::new(|| {
        Socket::new(Domain::IPV4, Type::STREAM, None)
            .is_ok_and(|socket| retransmit_quickly(&socket).is_ok())
    });
    *IS_SUPPORTED
}
