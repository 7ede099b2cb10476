//! Tests TLS settings with a handshake in memory.

use rustls::pki_types::ServerName;
use rustls::{ClientConnection, Connection, Error, ServerConnection};

use super::client::ENDPOINT_IDENTIFICATION;
use super::protocols::rejected;
use super::{ClientTls, ServerTls};
use crate::SecurityProperties;
use crate::security::SecurityError;

/// Enough for a full handshake of TLS 1.2, or of TLS 1.3 with a second client hello.
const FLIGHTS_MAX: usize = 6;

/// Words the error of one side of a handshake. The texts are in `io`, which this layer cannot use.
pub(crate) type Explain = fn(error: &Error, is_server: bool) -> String;

/// Returns why two nodes with these settings could not connect. Host names are not verified.
pub(crate) fn why_not_self_compatible(
    properties: &SecurityProperties,
    explain: Explain,
) -> Result<Option<String>, SecurityError> {
    let mut properties = properties.clone();
    properties.replace(ENDPOINT_IDENTIFICATION, ENDPOINT_IDENTIFICATION, "");
    let (server, client) = (ServerTls::load(&properties)?, ClientTls::load(&properties)?);
    let host = ServerName::from(std::net::Ipv4Addr::LOCALHOST);
    let client = ClientConnection::new(client.config(), host).map_err(rejected)?;
    let server = ServerConnection::new(server.config()).map_err(rejected)?;
    let (mut from, mut to) = (Connection::from(client), Connection::from(server));
    for _ in 0..FLIGHTS_MAX {
        let mut bytes = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut bytes).map_err(rejected)?;
        }
        let mut rest = &bytes[..];
        while !rest.is_empty() && to.read_tls(&mut rest).map_err(rejected)? > 0 {
            if let Err(error) = to.process_new_packets() {
                return Ok(Some(explain(&error, matches!(to, Connection::Server(_)))));
            }
        }
        (from, to) = (to, from);
    }
    Ok(None)
}
