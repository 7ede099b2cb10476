//! TLS settings, SASL mechanisms and the ACL authorizer, for brokers and clients.
//!
//! Nothing here touches a connection: `io` runs TLS sessions, and `server`, `quorum` and `client`
//! carry SASL messages. Functions that read files or call an identity provider block, so they run
//! at startup or beside the reactor.

pub mod acl;
pub mod delegation;
mod error;
pub mod files;
pub mod fuzzing;
pub mod listener;
pub mod machine;
pub mod sasl;
pub mod scram;
pub mod stores;
pub mod tls;

pub use error::SecurityError;
