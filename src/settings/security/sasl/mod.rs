//! The broker and client sides of SASL PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and OAUTHBEARER.
//!
//! An exchange turns one message into the next and never blocks; the caller carries the messages
//! in SaslAuthenticate requests and supplies the time. Only [`SaslServer::load`],
//! [`SaslServer::maintain`], [`SaslClient::load`] and [`SaslClient::start`] read files or call the
//! identity provider.

mod client;
mod endpoint;
mod fuzzing;
mod jaas;
mod jwks;
mod jwt;
mod mechanism;
mod oauth;
mod outcome;
mod plain;
mod scram_exchange;
mod scram_messages;
mod server;
#[cfg(test)]
mod tests;
mod token_source;

pub use client::{ClientExchange, SaslClient};
pub(crate) use fuzzing::fuzz;
pub use outcome::{Rejection, Step};
pub use server::{SaslServer, ServerExchange};
