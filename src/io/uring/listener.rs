//! Listening and accepting.

use std::io::{Error, ErrorKind, Result};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;

use nix::poll::PollFlags;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags};
use socket2::{Domain, Protocol, Socket, Type};

use super::handle::Handle;
use super::ring::Registration;
use super::watchdog::Watched;
use crate::SocketBuffers;

/// Connections that may wait to be accepted. The kernel caps this at `net.core.somaxconn`.
const LISTEN_BACKLOG: i32 = i32::MAX;

/// A listening socket. A dropped `accept` loses no connection.
pub struct UringListener {
    /// Before `_epoll`, so that it is dropped first.
    registration: Registration,
    address: SocketAddr,
    pub(super) socket: Arc<Socket>,
    /// The ring waits for this. A wait for the socket itself would keep the port bound for a while
    /// after the process was killed.
    _epoll: Epoll,
}

/// An accepted connection that no executor knows yet: plain, so that it may cross threads.
pub struct UringSocket {
    /// Before `stream`, so that it is dropped first.
    pub(super) watched: Option<Watched>,
    pub(super) stream: TcpStream,
    pub(super) peer: SocketAddr,
}

impl Handle {
    pub(crate) fn bind(
        &self,
        address: SocketAddr,
        buffers: SocketBuffers,
        is_dual_stack: bool,
    ) -> Result<UringListener> {
        let socket = Socket::new(
            Domain::for_address(address),
            Type::STREAM,
            Some(Protocol::TCP),
        )?;
        if address.is_ipv6() {
            socket.set_only_v6(!is_dual_stack)?;
        }
        // Accepted sockets inherit them; the window that is offered depends on the receiving one.
        if let Some(size) = buffers.send_size {
            socket.set_send_buffer_size(size)?;
        }
        if let Some(size) = buffers.receive_size {
            socket.set_recv_buffer_size(size)?;
        }
        // Until a socket listens, it reserves its port only without SO_REUSEADDR. That option is
        // needed if connections of an earlier process linger.
        if socket.bind(&address.into()).is_err() {
            socket.set_reuse_address(true)?;
            socket.bind(&address.into())?;
        }
        let bound = socket.local_addr()?;
        let bound = bound.as_socket().expect("an IP socket has an IP address");
        socket.set_nonblocking(true)?;
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        epoll.add(&socket, EpollEvent::new(EpollFlags::EPOLLIN, 0))?;
        Ok(UringListener {
            registration: self.ring().register(&epoll.0),
            address: bound,
            socket: Arc::new(socket),
            _epoll: epoll,
        })
    }
}

/// Whether only this one connection has failed: its peer reset it before it was accepted. The next
/// one may be fine.
fn is_of_peer(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::NotConnected | ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset
    )
}

impl UringListener {
    pub(crate) fn listen(&self) -> Result<()> {
        // Not SO_REUSEPORT: with it a second broker would take half of the first one's connections.
        self.socket.set_reuse_address(true)?;
        self.socket.listen(LISTEN_BACKLOG)
    }

    pub(crate) async fn accept(&self) -> Result<UringSocket> {
        loop {
            // Waiting first lets other tasks run between connections, and reports a lack of
            // descriptors only when a connection needs one.
            self.registration.ready(PollFlags::POLLIN).await.0?;
            match self.accept_now() {
                Err(error) if error.kind() == ErrorKind::WouldBlock || is_of_peer(&error) => {}
                accepted => return accepted,
            }
        }
    }

    fn accept_now(&self) -> Result<UringSocket> {
        let stream = TcpStream::from(self.socket.accept()?.0);
        Ok(UringSocket {
            peer: stream.peer_addr()?,
            stream,
            watched: None,
        })
    }

    pub(crate) fn local_address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for UringListener {
    fn drop(&mut self) {
        // Frees the port even if a forked child has not closed its descriptor yet.
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}

impl UringSocket {
    pub(crate) fn peer_address(&self) -> SocketAddr {
        self.peer
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;

    use nix::libc;

    use super::*;
    use crate::reactor::Side;
    use crate::{ReactorOptions, start};

    #[test]
    fn the_backlog_is_somaxconn() {
        let started = start(ReactorOptions::default(), |reactor| async move {
            let Side::Uring(handle) = &reactor.side else {
                panic!("`start` uses io_uring");
            };
            let address = SocketAddr::from(([127, 0, 0, 1], 0));
            let listener = handle
                .bind(address, SocketBuffers::default(), false)
                .unwrap();
            listener.listen().unwrap();
            // SAFETY: zeros are a valid `tcp_info`, and the kernel writes at most `size` bytes.
            unsafe {
                let mut info: libc::tcp_info = std::mem::zeroed();
                let mut size = size_of_val(&info) as libc::socklen_t;
                let (socket, into) = (listener.socket.as_raw_fd(), (&raw mut info).cast());
                let result =
                    libc::getsockopt(socket, libc::SOL_TCP, libc::TCP_INFO, into, &mut size);
                assert_eq!(result, 0);
                // For a listening socket, this field holds the backlog.
                info.tcpi_sacked
            }
        });
        let backlog = started.unwrap().join().remove(0).unwrap();
        let somaxconn = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap();
        assert_eq!(backlog.to_string(), somaxconn.trim());
    }
}
