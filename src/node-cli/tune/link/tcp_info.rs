//! The kernel's counters of one connection (`TCP_INFO`).

use std::io;
use std::mem::offset_of;
use std::net::TcpStream;
use std::os::fd::AsRawFd;

use nix::libc;

/// The counters of the sending side, since the connection was opened.
#[derive(Clone, Copy, Debug)]
pub(super) struct TcpInfo {
    pub(super) bytes_acked: u64,
    /// Segments with data, including retransmitted ones. This counter and the next one wrap.
    pub(super) segments: u32,
    pub(super) retransmissions: u32,
    /// The smoothed round trip.
    pub(super) round_trip_us: u32,
    /// How long the peer's receive window kept data from being sent.
    pub(super) receive_window_limited_us: u64,
    /// How long the send buffer was full although more could have been sent.
    pub(super) send_buffer_limited_us: u64,
}

impl TcpInfo {
    pub(super) fn of(stream: &TcpStream) -> io::Result<TcpInfo> {
        // SAFETY: zeros are a valid `tcp_info`.
        let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
        let mut size = size_of_val(&info) as libc::socklen_t;
        let (socket, into) = (stream.as_raw_fd(), (&raw mut info).cast());
        // SAFETY: the kernel writes at most `size` bytes.
        if unsafe { libc::getsockopt(socket, libc::SOL_TCP, libc::TCP_INFO, into, &mut size) } < 0 {
            return Err(io::Error::last_os_error());
        }
        if (size as usize) < offset_of!(libc::tcp_info, tcpi_sndbuf_limited) + size_of::<u64>() {
            return Err(io::Error::other(
                "this kernel's TCP_INFO lacks the counters of Linux 4.10",
            ));
        }
        Ok(TcpInfo {
            bytes_acked: info.tcpi_bytes_acked,
            segments: info.tcpi_data_segs_out,
            retransmissions: info.tcpi_total_retrans,
            round_trip_us: info.tcpi_rtt,
            receive_window_limited_us: info.tcpi_rwnd_limited,
            send_buffer_limited_us: info.tcpi_sndbuf_limited,
        })
    }
}
