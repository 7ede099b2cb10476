//! Turns Kafka's `ssl.*` settings into rustls configurations. `io` runs the sessions.
//!
//! # Non-obvious
//! - The format of a store is detected from its content. Kafka's default type is JKS, under which
//!   Java also reads PKCS#12, so the type in existing files is unreliable.
//! - Sessions are never resumed. Kafka connections are long-lived, and a resumed session would skip
//!   the check of a certificate that has since expired or lost its trust.
//! - The verifiers accept what Java accepts and webpki does not: a peer certificate that is itself
//!   in the trust store, a host name in the common name of a certificate without DNS names, and the
//!   certificates that `normalize` lists. The system's CAs get none of these exceptions.

mod chain;
mod client;
mod der;
pub mod errors;
mod fuzzing;
pub mod generate;
mod identity;
mod jks;
mod mapping;
mod normalize;
mod password;
mod pem;
mod pkcs12;
mod protocols;
mod rehearsal;
mod reload;
mod server;
mod sources;
mod store;
mod subject;
#[cfg(test)]
mod tests;
mod verify;

pub(crate) use client::trusted_certificates;
pub use client::{ClientTls, client_config};
pub(crate) use fuzzing::fuzz;
pub(crate) use rehearsal::{Explain, why_not_self_compatible};
pub use server::ServerTls;
