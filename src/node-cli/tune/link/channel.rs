//! A connection on which every wait has a deadline, and its frames.
//!
//! A frame starts with the byte of its [`Frame`]. A `Data` frame continues with a chunk of a fixed
//! size, and a `Message` with a big-endian 16-bit size and JSON.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};
use serde::Serialize;
use serde::de::DeserializeOwned;
use socket2::SockRef;

use super::error::LinkError;
use super::tcp_info::TcpInfo;

/// How often a wait looks at its deadlines.
const TICK_MS: u8 = 50;

/// In bytes. The same as on a broker's connections. It also keeps the end of a transfer short.
const UNSENT_SIZE_MAX: u32 = 512 << 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(super) enum Frame {
    Ping = b'P',
    Data = b'D',
    /// Ends a series of `Ping` or `Data` frames.
    End = b'E',
    Message = b'M',
}

pub(super) struct Channel {
    stream: TcpStream,
    /// How long the peer may neither send nor acknowledge a byte.
    timeout: Duration,
    started: Instant,
    /// How long after `started` every read and write fails, whatever the peer does.
    time_max: Duration,
}

impl Channel {
    /// The channel lasts for `timeout`, until [`Channel::extend`] is called.
    pub(super) fn new(stream: TcpStream, timeout: Duration) -> io::Result<Channel> {
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_SIZE_MAX)?;
        Ok(Channel {
            stream,
            timeout,
            started: Instant::now(),
            time_max: timeout,
        })
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Lets the channel last for `time_max` from now.
    pub(super) fn extend(&mut self, time_max: Duration) {
        self.started = Instant::now();
        self.time_max = time_max;
    }

    pub(super) fn tcp_info(&self) -> io::Result<TcpInfo> {
        TcpInfo::of(&self.stream)
    }

    /// Returns the connection's algorithm. A route can select another one than the sysctl.
    pub(super) fn congestion_control(&self) -> io::Result<String> {
        let name = SockRef::from(&self.stream).tcp_congestion()?;
        let name = String::from_utf8_lossy(&name);
        Ok(name.trim_end_matches('\0').to_owned())
    }

    pub(super) fn write(&mut self, mut bytes: &[u8]) -> Result<(), LinkError> {
        while !bytes.is_empty() {
            let size = self.retry(PollFlags::POLLOUT, |mut stream| stream.write(bytes))?;
            bytes = &bytes[size..];
        }
        Ok(())
    }

    pub(super) fn read(&mut self, mut buffer: &mut [u8]) -> Result<(), LinkError> {
        while !buffer.is_empty() {
            let size = self.retry(PollFlags::POLLIN, |mut stream| stream.read(buffer))?;
            buffer = &mut buffer[size..];
        }
        Ok(())
    }

    pub(super) fn read_array<const N: usize>(&mut self) -> Result<[u8; N], LinkError> {
        let mut bytes = [0; N];
        self.read(&mut bytes)?;
        Ok(bytes)
    }

    pub(super) fn write_frame(&mut self, frame: Frame) -> Result<(), LinkError> {
        self.write(&[frame as u8])
    }

    pub(super) fn expect_frame(&mut self, frame: Frame) -> Result<(), LinkError> {
        if self.read_array()? != [frame as u8] {
            return Err(LinkError::Protocol);
        }
        Ok(())
    }

    /// Reads the start of the next frame of a series. Returns false at the end of the series.
    pub(super) fn next_in_series(&mut self, frame: Frame) -> Result<bool, LinkError> {
        match self.read_array()? {
            [byte] if byte == frame as u8 => Ok(true),
            [byte] if byte == Frame::End as u8 => Ok(false),
            _ => Err(LinkError::Protocol),
        }
    }

    pub(super) fn write_message(&mut self, message: &impl Serialize) -> Result<(), LinkError> {
        let json = serde_json::to_vec(message).map_err(io::Error::other)?;
        let size = u16::try_from(json.len()).map_err(io::Error::other)?;
        self.write(&[&[Frame::Message as u8], &size.to_be_bytes()[..], &json].concat())
    }

    pub(super) fn read_message<T: DeserializeOwned>(&mut self) -> Result<T, LinkError> {
        self.expect_frame(Frame::Message)?;
        let mut json = vec![0; u16::from_be_bytes(self.read_array()?).into()];
        self.read(&mut json)?;
        serde_json::from_slice(&json).map_err(|_| LinkError::Protocol)
    }

    /// Repeats a read or a write until it transfers some bytes.
    fn retry(
        &self,
        readiness: PollFlags,
        mut transfer: impl FnMut(&TcpStream) -> io::Result<usize>,
    ) -> Result<usize, LinkError> {
        loop {
            self.check_deadline()?;
            match transfer(&self.stream) {
                Ok(0) => return Err(LinkError::Closed),
                Ok(size) => return Ok(size),
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.wait(readiness)?,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Waits for the socket. Acknowledgements count as progress, because a slow link can take
    /// longer than the timeout to drain the send buffer.
    fn wait(&self, readiness: PollFlags) -> Result<(), LinkError> {
        let mut progressed = Instant::now();
        let mut acknowledged = None;
        while !is_ready(&self.stream, readiness)? {
            self.check_deadline()?;
            let now = self.tcp_info()?.bytes_acked;
            if acknowledged.is_some_and(|before| before != now) {
                progressed = Instant::now();
            }
            acknowledged = Some(now);
            if progressed.elapsed() >= self.timeout {
                return Err(LinkError::Stalled(self.timeout));
            }
        }
        Ok(())
    }

    fn check_deadline(&self) -> Result<(), LinkError> {
        if self.started.elapsed() >= self.time_max {
            return Err(LinkError::Overdue(self.time_max));
        }
        Ok(())
    }
}

/// Waits for a socket for at most one tick.
pub(super) fn is_ready(socket: &impl AsFd, readiness: PollFlags) -> io::Result<bool> {
    match poll(&mut [PollFd::new(socket.as_fd(), readiness)], TICK_MS) {
        Ok(count) => Ok(count > 0),
        Err(Errno::EINTR) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
