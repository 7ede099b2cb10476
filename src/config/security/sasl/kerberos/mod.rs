//! SASL GSSAPI (RFC 4752) with the system's MIT Kerberos library, which is loaded on first use.
//!
//! As in Kafka, no security layer is negotiated, and a session does not end with its ticket.
//!
//! **Invariant:** no call to the library runs on a shard. Values that own its objects can be
//! dropped anywhere, because the next call releases the objects.
//!
//! # Non-obvious
//! - Only [`Login::fetch_ticket`] contacts the KDC. An acceptor needs nothing but its keytab.
//! - Each exchange reads the keytab again, so a rotated one needs no reload.
//! - Given a principal, the library tries only the key with the ticket's version number. Java tries
//!   all, so an acceptor passes no principal, and a keytab in memory with only its own keys.

mod acceptor;
mod configuration;
mod error;
mod gss;
mod initiator;
mod keytab;
mod krb5;
mod library;
mod login;
mod options;
mod replays;
mod retries;
mod rules;
#[cfg(test)]
mod tests;

pub(super) use acceptor::{Accepting, Acceptor};
pub use configuration::export_krb5_config;
pub(super) use initiator::Initiating;
pub(super) use login::Login;
pub use login::RenewalClaim;
pub(super) use replays::authenticator_of;
pub(super) use rules::Rules;
