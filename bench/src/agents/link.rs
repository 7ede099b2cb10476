//! A connection between the driver and an agent, authenticated by a shared secret.
//!
//! Each side sends a greeting and a random nonce. Each direction's key is the HMAC of its role and
//! both nonces. A frame is its length and its contents, each followed by an HMAC that includes a
//! sequence number, so nothing can be forged, replayed or reordered. Nothing is encrypted.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use aws_lc_rs::hmac::{self, HMAC_SHA256, Key};
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::base::input_file;
use crate::records::payload_pool::POOL_SIZE_MAX;

/// A peer that is silent for this long is lost. It also bounds the whole handshake.
pub(super) const TIMEOUT: Duration = Duration::from_secs(15);
const DEFAULT_PORT: u16 = 9650;
/// Raise the number when a message changes.
const GREETING: &[u8; 16] = b"ringlog bench 1\n";
const NONCE_SIZE: usize = 32;
const TAG_SIZE: usize = 32;
const FRAME_SIZE_MAX: usize = POOL_SIZE_MAX;
const SECRET_SIZE_MIN: usize = 16;
const SECRET_FILE_SIZE_MAX: u64 = 4096;
const DRIVER: &[u8] = b"driver";
const AGENT: &[u8] = b"agent";

pub(super) struct Secret(Key);

impl Secret {
    pub(super) fn read(path: &Path) -> Result<Secret> {
        let text = input_file::read_text(path, SECRET_FILE_SIZE_MAX).context("--secret-file")?;
        let secret = input_file::without_bom(&text).trim();
        ensure!(
            secret.len() >= SECRET_SIZE_MIN && !secret.contains(char::is_control),
            "--secret-file {} must have one line of at least {SECRET_SIZE_MIN} bytes; create it \
             with `openssl rand -hex 32`",
            path.display()
        );
        Ok(Secret(Key::new(HMAC_SHA256, secret.as_bytes())))
    }
}

/// Appends the default port to an address without one.
pub(super) fn with_port(address: &str) -> String {
    if address.contains(':') && !address.ends_with(']') {
        return address.to_owned();
    }
    format!("{address}:{DEFAULT_PORT}")
}

struct Direction {
    key: Key,
    sequence: u64,
}

impl Direction {
    fn new(secret: &Secret, context: [&[u8]; 3]) -> Direction {
        let key = hmac::sign(&secret.0, &context.concat());
        Direction {
            key: Key::new(HMAC_SHA256, key.as_ref()),
            sequence: 0,
        }
    }

    fn numbered(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.sequence += 1;
        [&self.sequence.to_be_bytes(), bytes].concat()
    }

    /// Returns `bytes` followed by their tag.
    fn seal(&mut self, bytes: &[u8]) -> Vec<u8> {
        let numbered = self.numbered(bytes);
        [bytes, hmac::sign(&self.key, &numbered).as_ref()].concat()
    }

    /// Checks and removes the tag.
    fn open(&mut self, mut bytes: Vec<u8>) -> Result<Vec<u8>> {
        let tag = bytes.split_off(bytes.len() - TAG_SIZE);
        let numbered = self.numbered(&bytes);
        ensure!(
            hmac::verify(&self.key, &numbered, &tag).is_ok(),
            "a message has an invalid signature"
        );
        Ok(bytes)
    }
}

pub(super) struct Link {
    stream: TcpStream,
    outgoing: Direction,
    incoming: Direction,
}

impl Link {
    pub(super) fn to_agent(stream: TcpStream, secret: &Secret) -> Result<Link> {
        let deadline = Some(Instant::now() + TIMEOUT);
        let mut link = Link::greet(stream, secret, [DRIVER, AGENT], deadline)?;
        link.prove()?;
        link.check_proof(deadline)?;
        Ok(link)
    }

    /// The driver's proof comes first, so that a stranger gets nothing to guess the secret from.
    pub(super) fn to_driver(stream: TcpStream, secret: &Secret) -> Result<Link> {
        let deadline = Some(Instant::now() + TIMEOUT);
        let mut link = Link::greet(stream, secret, [AGENT, DRIVER], deadline)?;
        link.check_proof(deadline)?;
        link.prove()?;
        Ok(link)
    }

    fn greet(
        mut stream: TcpStream,
        secret: &Secret,
        [own_role, peer_role]: [&[u8]; 2],
        deadline: Option<Instant>,
    ) -> Result<Link> {
        stream.set_nodelay(true)?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        let mut own = [0; NONCE_SIZE];
        ensure!(
            SystemRandom::new().fill(&mut own).is_ok(),
            "cannot get random bytes"
        );
        stream.write_all(&[&GREETING[..], &own].concat())?;
        let greeting = read(&mut stream, GREETING.len(), deadline).context("no greeting")?;
        ensure!(
            greeting == GREETING,
            "the peer is not this version of `bench`"
        );
        let peer = read(&mut stream, NONCE_SIZE, deadline)?;
        Ok(Link {
            stream,
            outgoing: Direction::new(secret, [own_role, &own, &peer]),
            incoming: Direction::new(secret, [peer_role, &peer, &own]),
        })
    }

    fn prove(&mut self) -> Result<()> {
        self.stream
            .write_all(&self.outgoing.seal(&[]))
            .map_err(explain)
    }

    fn check_proof(&mut self, deadline: Option<Instant>) -> Result<()> {
        let proof = self.read_sealed(0, deadline).map(drop);
        proof.context("authentication failed; use the same --secret-file on all machines")
    }

    fn read_sealed(&mut self, size: usize, deadline: Option<Instant>) -> Result<Vec<u8>> {
        self.incoming
            .open(read(&mut self.stream, size + TAG_SIZE, deadline)?)
    }

    pub(super) fn send_bytes(&mut self, bytes: &[u8]) -> Result<()> {
        check_size(bytes.len())?;
        let mut frame = self.outgoing.seal(&(bytes.len() as u32).to_be_bytes());
        frame.extend(self.outgoing.seal(bytes));
        self.stream.write_all(&frame).map_err(explain)
    }

    pub(super) fn receive_bytes(&mut self) -> Result<Vec<u8>> {
        let size = u32::from_be_bytes(self.read_sealed(4, None)?[..].try_into()?) as usize;
        check_size(size)?;
        self.read_sealed(size, None)
    }

    pub(super) fn send(&mut self, message: &impl Serialize) -> Result<()> {
        self.send_bytes(&serde_json::to_vec(message)?)
    }

    pub(super) fn receive<T: DeserializeOwned>(&mut self) -> Result<T> {
        let message = serde_json::from_slice(&self.receive_bytes()?);
        message.context("unexpected message; use the same version of `bench` on all machines")
    }
}

fn check_size(size: usize) -> Result<()> {
    ensure!(
        size <= FRAME_SIZE_MAX,
        "a message of {size} bytes exceeds {FRAME_SIZE_MAX}"
    );
    Ok(())
}

fn read(stream: &mut TcpStream, size: usize, deadline: Option<Instant>) -> Result<Vec<u8>> {
    let (mut bytes, mut position) = (vec![0; size], 0);
    while position < size {
        let left = deadline.map_or(TIMEOUT, |it| it.saturating_duration_since(Instant::now()));
        stream.set_read_timeout(Some(left.max(Duration::from_millis(1))))?;
        match stream.read(&mut bytes[position..]) {
            Ok(0) => return Err(anyhow!("the connection was closed")),
            Ok(count) => position += count,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(explain(error)),
        }
    }
    Ok(bytes)
}

fn explain(error: io::Error) -> anyhow::Error {
    match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => anyhow!("no response for {TIMEOUT:?}"),
        _ => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_replayed_or_reflected_message_is_rejected() {
        let secret = Secret(Key::new(HMAC_SHA256, b"secret"));
        let direction = |role, nonce| Direction::new(&secret, [role, b"a", nonce]);
        let sealed = direction(DRIVER, b"b").seal(b"start");
        let mut receiver = direction(DRIVER, b"b");
        assert_eq!(receiver.open(sealed.clone()).unwrap(), b"start");
        for mut other in [receiver, direction(AGENT, b"b"), direction(DRIVER, b"c")] {
            assert!(other.open(sealed.clone()).is_err());
        }
        for position in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[position] ^= 1;
            assert!(direction(DRIVER, b"b").open(changed).is_err());
        }
    }
}
