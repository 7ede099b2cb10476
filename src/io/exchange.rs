//! One blocking request and response over TCP, for tools that run without a reactor.

#![allow(
    clippy::disallowed_methods,
    reason = "it runs outside the reactors and the simulator"
)]

use std::io::{Error, ErrorKind, Read, Result, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

/// Sends `request` and reads until the peer closes the connection. Fails if that takes longer
/// than `timeout`, or if the response exceeds `size_max` bytes. Never call it on a shard.
pub(crate) fn exchange(
    address: impl ToSocketAddrs,
    request: &[u8],
    size_max: usize,
    timeout: Duration,
) -> Result<Vec<u8>> {
    let deadline = Instant::now() + timeout;
    let timed_out = || Error::new(ErrorKind::TimedOut, format!("no response in {timeout:?}"));
    let time_left = || {
        let left = deadline.saturating_duration_since(Instant::now());
        (!left.is_zero()).then_some(left).ok_or_else(timed_out)
    };
    let mut connected = Err(Error::new(ErrorKind::NotFound, "the host has no address"));
    for address in address.to_socket_addrs()? {
        connected = TcpStream::connect_timeout(&address, time_left()?);
        if connected.is_ok() {
            break;
        }
    }
    let mut stream = connected?;
    stream.set_write_timeout(Some(time_left()?))?;
    stream.write_all(request)?;
    let (mut response, mut chunk) = (Vec::new(), vec![0; 64 << 10]);
    loop {
        stream.set_read_timeout(Some(time_left()?))?;
        match stream.read(&mut chunk) {
            Ok(0) => return Ok(response),
            Ok(size) if response.len() + size > size_max => {
                let text = format!("the response exceeds {size_max} bytes");
                return Err(Error::new(ErrorKind::InvalidData, text));
            }
            Ok(size) => response.extend_from_slice(&chunk[..size]),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(timed_out()),
            Err(error) => return Err(error),
        }
    }
}
