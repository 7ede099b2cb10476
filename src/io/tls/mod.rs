//! TLS over the connections of either I/O backend.
//!
//! rustls's unbuffered API decrypts records in the buffer that the socket filled, so a socket read
//! can be large. An idle connection keeps no buffer.
//!
//! # Non-obvious
//! - The reader processes every complete record as soon as it arrives. The writer therefore never
//!   changes the received bytes, although rustls makes it pass them in.
//! - The end of the stream without `close_notify` is a normal end, as in Kafka. Frames carry their
//!   size, so truncation is detected above this layer.

mod handshake;
mod session;
#[cfg(test)]
mod tests;
mod transfer;

pub use errors::{Role as TlsRole, explain as explain_tls_error};
use ringlog_config::security::tls::errors;

pub(super) use handshake::Established;
pub(super) use transfer::{DetachedSession, TlsCloser, TlsReader, TlsWriter};
