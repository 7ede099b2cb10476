//! Proves that both hosts know the code, without sending it.
//!
//! | From | Bytes |
//! |---|---|
//! | Caller | The greeting and a nonce |
//! | Listener | The greeting and a nonce |
//! | Caller | HMAC-SHA-256 of its role and both nonces, with the code as the key |
//! | Listener | Its own such proof, or zeros if the caller's was wrong |
//!
//! The rest of the connection is neither encrypted nor authenticated.

use std::fmt::{self, Debug, Formatter};
use std::io;
use std::ops::RangeInclusive;

use aws_lc_rs::hmac;
use aws_lc_rs::rand::{SecureRandom, SystemRandom};

use super::channel::Channel;
use super::error::LinkError;

/// Ends with the protocol's version. A Kafka broker reads the first four bytes as the size of an
/// oversized request, and closes the connection at once.
const GREETING: [u8; 16] = *b"ringlog link 1\r\n";

const NONCE_SIZE: usize = 16;
const PROOF_SIZE: usize = 32;
const CALLER: &[u8] = b"caller";
const LISTENER: &[u8] = b"listener";

/// In bytes.
const CODE_SIZES: RangeInclusive<usize> = 8..=256;

/// The secret that the two hosts share.
#[derive(Clone)]
pub(super) struct Code(String);

impl Code {
    pub(super) fn parse(text: &str) -> Result<Code, String> {
        if !CODE_SIZES.contains(&text.len()) {
            let (min, max) = CODE_SIZES.into_inner();
            return Err(format!("expected {min} to {max} bytes"));
        }
        Ok(Code(text.to_owned()))
    }

    pub(super) fn generate() -> io::Result<Code> {
        Ok(Code(format!("{:016x}", u64::from_be_bytes(random()?))))
    }

    pub(super) fn text(&self) -> &str {
        &self.0
    }

    fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, self.0.as_bytes())
    }
}

impl Debug for Code {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        formatter.write_str("Code(hidden)")
    }
}

/// The nonces of one connection.
struct Nonces {
    caller: [u8; NONCE_SIZE],
    listener: [u8; NONCE_SIZE],
}

impl Nonces {
    fn signed_by(&self, role: &[u8]) -> Vec<u8> {
        [role, &self.caller, &self.listener].concat()
    }

    fn prove(&self, channel: &mut Channel, code: &Code, role: &[u8]) -> Result<(), LinkError> {
        channel.write(hmac::sign(&code.key(), &self.signed_by(role)).as_ref())
    }

    fn verify(&self, channel: &mut Channel, code: &Code, role: &[u8]) -> Result<bool, LinkError> {
        let proof: [u8; PROOF_SIZE] = channel.read_array()?;
        Ok(hmac::verify(&code.key(), &self.signed_by(role), &proof).is_ok())
    }
}

pub(super) fn call(channel: &mut Channel, code: &Code) -> Result<(), LinkError> {
    let nonces = Nonces {
        caller: write_greeting(channel)?,
        listener: read_greeting(channel)?,
    };
    nonces.prove(channel, code, CALLER)?;
    if !nonces.verify(channel, code, LISTENER)? {
        return Err(LinkError::WrongCode);
    }
    Ok(())
}

pub(super) fn respond(channel: &mut Channel, code: &Code) -> Result<(), LinkError> {
    let nonces = Nonces {
        caller: read_greeting(channel)?,
        listener: write_greeting(channel)?,
    };
    if !nonces.verify(channel, code, CALLER)? {
        // A real proof would let the caller try codes offline.
        channel.write(&[0; PROOF_SIZE])?;
        return Err(LinkError::WrongCode);
    }
    nonces.prove(channel, code, LISTENER)
}

fn write_greeting(channel: &mut Channel) -> Result<[u8; NONCE_SIZE], LinkError> {
    let nonce = random()?;
    channel.write(&[GREETING, nonce].concat())?;
    Ok(nonce)
}

fn read_greeting(channel: &mut Channel) -> Result<[u8; NONCE_SIZE], LinkError> {
    // Another protocol's message may be shorter than the greeting, so compare each byte.
    for expected in GREETING {
        if channel.read_array()? != [expected] {
            return Err(LinkError::Protocol);
        }
    }
    channel.read_array()
}

fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| io::Error::other("cannot get random bytes from the kernel"))?;
    Ok(bytes)
}
