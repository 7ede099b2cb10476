//! Waits for the one peer that knows the code.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};
use nix::poll::PollFlags;

use super::channel::{Channel, is_ready};
use super::connect::resolve;
use super::error::LinkError;
use super::handshake::{self, Code};

/// Bounds the guesses of the code, and the lines that other programs' connections cause.
const REJECTED_COUNT_MAX: usize = 20;

pub(super) struct Listener {
    socket: TcpListener,
    address: SocketAddr,
}

impl Listener {
    pub(super) fn bind(address: &str, timeout: Duration) -> Result<Listener> {
        let socket = TcpListener::bind(resolve(address, timeout)?).map_err(|error| {
            let explanation = match error.kind() {
                ErrorKind::AddrInUse => "the port is in use; choose a free one".to_owned(),
                ErrorKind::PermissionDenied => format!("{error}; use a port above 1023"),
                _ => format!("{error}; use an address of this host"),
            };
            anyhow!("cannot listen on {address}: {explanation}")
        })?;
        socket.set_nonblocking(true)?;
        let address = socket.local_addr()?;
        Ok(Listener { socket, address })
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the first connection whose peer knows the code, and closes the port. Passes a line
    /// about every other connection to `note`. Takes at most `wait` and one handshake.
    pub(super) fn accept(
        self,
        code: &Code,
        wait: Duration,
        timeout: Duration,
        note: impl Fn(&str),
    ) -> Result<(Channel, SocketAddr)> {
        let started = Instant::now();
        let mut rejected_count = 0;
        while started.elapsed() < wait {
            let (stream, peer) = match self.socket.accept() {
                Ok(accepted) => accepted,
                Err(error) if is_transient(error.kind()) => {
                    is_ready(&self.socket, PollFlags::POLLIN)?;
                    continue;
                }
                Err(error) => bail!("cannot accept a connection on {}: {error}", self.address),
            };
            let mut channel = Channel::new(stream, timeout)?;
            // A silent connection must leave time for a caller that waits after it.
            channel.extend(timeout / 2);
            match handshake::respond(&mut channel, code) {
                Ok(()) => return Ok((channel, peer)),
                Err(error) => note(&format!("Rejected {peer}: {}.", rejection(&error))),
            }
            rejected_count += 1;
            ensure!(
                rejected_count < REJECTED_COUNT_MAX,
                "stopped listening on {} after {REJECTED_COUNT_MAX} rejected connections; check \
                 the code, or choose a port that no other program connects to",
                self.address
            );
        }
        bail!(
            "no host with the code connected to {} within {} s; check that firewalls allow the \
             port, or raise --wait",
            self.address,
            wait.as_secs_f64()
        )
    }
}

fn is_transient(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::WouldBlock | ErrorKind::ConnectionAborted)
}

fn rejection(error: &LinkError) -> String {
    match error {
        LinkError::WrongCode => "wrong code".to_owned(),
        LinkError::Protocol => "it speaks another protocol".to_owned(),
        LinkError::Closed => "it closed the connection".to_owned(),
        LinkError::Stalled(time) | LinkError::Overdue(time) => {
            format!("no code within {} s", time.as_secs_f64())
        }
        LinkError::Io(error) => error.to_string(),
    }
}
