//! TCP connections that hold few unsent bytes. `ureq` has no option for that.
//!
//! By default the kernel accepts several MiB at once. On a slow link, the time in which it sends
//! them would count as a wait for the response, and a progressing upload would time out.

use std::io::{self, ErrorKind, Read, Write};
use std::mem::MaybeUninit;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use nix::libc;
use socket2::SockRef;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout, Transport,
};

/// Bytes in flight do not count, so this does not limit the TCP window.
const UNSENT_SIZE_MAX: u32 = 512 << 10;

#[derive(Debug)]
pub(super) struct SocketConnector;

#[derive(Debug)]
pub(super) struct Socket {
    stream: TcpStream,
    buffers: LazyBuffers,
}

impl<Tunnel: Transport> Connector<Tunnel> for SocketConnector {
    type Out = Either<Tunnel, Socket>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        tunnel: Option<Tunnel>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        if let Some(tunnel) = tunnel {
            return Ok(Some(Either::A(tunnel)));
        }
        let (started_at, timeout) = (Instant::now(), details.timeout);
        let mut connected = Err(ureq::Error::HostNotFound);
        for (index, address) in details.addrs.iter().enumerate() {
            // An address that does not respond leaves half of the time to the later ones.
            let divisor = if index + 1 < details.addrs.len() {
                2
            } else {
                1
            };
            connected = within(timeout, started_at, |remaining| {
                TcpStream::connect_timeout(address, remaining / divisor)
            });
            if connected.is_ok() {
                break;
            }
        }
        let (stream, config) = (connected?, details.config);
        stream.set_nodelay(true)?;
        SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_SIZE_MAX)?;
        let buffers = LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size());
        Ok(Some(Either::B(Socket { stream, buffers })))
    }
}

impl Transport for Socket {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, size: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        within(timeout.for_write(), Instant::now(), |remaining| {
            self.stream.set_write_timeout(Some(remaining))?;
            self.stream.write_all(&self.buffers.output()[..size])
        })
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        let size = within(timeout.for_read(), Instant::now(), |remaining| {
            self.stream.set_read_timeout(Some(remaining))?;
            self.stream.read(self.buffers.input_append_buf())
        })?;
        self.buffers.input_appended(size);
        Ok(size > 0)
    }

    /// An idle connection is reusable if the server has neither closed it nor sent anything.
    fn is_open(&mut self) -> bool {
        let socket = SockRef::from(&self.stream);
        let received = socket.recv_with_flags(&mut [MaybeUninit::uninit()], libc::MSG_DONTWAIT);
        received.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }
}

/// Calls `operation` with the remaining time, and again if a signal interrupts it.
fn within<T>(
    timeout: NextTimeout,
    started_at: Instant,
    mut operation: impl FnMut(Duration) -> io::Result<T>,
) -> Result<T, ureq::Error> {
    let remaining = || Duration::checked_sub(*timeout.after, started_at.elapsed());
    while let Some(remaining) = remaining().filter(|it| !it.is_zero()) {
        match operation(remaining) {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                break;
            }
            result => return Ok(result?),
        }
    }
    Err(ureq::Error::Timeout(timeout.reason))
}
