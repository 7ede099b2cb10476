//! Resolves an address, and connects to the listener.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};

use super::channel::Channel;
use super::error::LinkError;
use super::handshake::{self, Code};

const REMEDY: &str = "run `ringlog tune link --listen` on that host, and name its address";

/// Returns a channel to a listener that knows the code. Resolving, connecting and the handshake
/// take at most `timeout` each.
pub(super) fn connect(peer: &str, code: &Code, timeout: Duration) -> Result<Channel> {
    let address = resolve(peer, timeout)?;
    let stream = TcpStream::connect_timeout(&address, timeout).map_err(|error| {
        let remedy = match error.kind() {
            ErrorKind::ConnectionRefused => REMEDY,
            _ => "check the address, and that firewalls allow the port",
        };
        anyhow!("cannot connect to {peer}: {error}; {remedy}")
    })?;
    let mut channel = Channel::new(stream, timeout)?;
    let symptom = match handshake::call(&mut channel, code) {
        Ok(()) => return Ok(channel),
        Err(LinkError::Closed) => "closed the connection, as a Kafka broker's port does".to_owned(),
        Err(LinkError::Protocol) => "responded in another protocol".to_owned(),
        Err(LinkError::Stalled(time) | LinkError::Overdue(time)) => {
            format!("did not respond within {} s", time.as_secs_f64())
        }
        Err(error) => bail!("cannot measure the link to {peer}: {error}"),
    };
    bail!("{peer} {symptom}; {REMEDY}")
}

/// Resolves `HOST:PORT`, and prefers IPv4 as the broker's listeners do.
pub(super) fn resolve(address: &str, timeout: Duration) -> Result<SocketAddr> {
    // The resolver cannot be interrupted. After a timeout, its thread ends with the process.
    let (sender, receiver) = mpsc::sync_channel(1);
    let name = address.to_owned();
    thread::Builder::new().spawn(move || sender.send(name.to_socket_addrs()))?;
    let cause = match receiver.recv_timeout(timeout) {
        Ok(Ok(addresses)) => match addresses.min_by_key(SocketAddr::is_ipv6) {
            Some(resolved) => return Ok(resolved),
            None => "it has no IP address".to_owned(),
        },
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response within {} s", timeout.as_secs_f64()),
    };
    bail!("cannot resolve {address}: {cause}; check the name, or use an IP address")
}
