//! TLS settings, SASL mechanisms and the ACL authorizer, for brokers and clients.
//!
//! Nothing here touches a connection: `io` runs TLS sessions, and `server`, `quorum` and `client`
//! carry SASL messages. Functions that read files or call an identity provider block, so they run
//! at startup or beside the reactor.

pub(crate) mod acl;
mod error;
pub(crate) mod files;
#[doc(hidden)]
pub mod fuzzing;
pub(crate) mod listener;
pub(crate) mod machine;
pub(crate) mod sasl;
pub(crate) mod scram;
pub(crate) mod stores;
pub mod tls;

pub use error::SecurityError;
