//! The `s3://` store. `rusty-s3` signs requests and parses listings, and `ureq` sends them.
//!
//! | File | Contents |
//! |---|---|
//! | `store` | The operations and their retries |
//! | `attempt` | One HTTP request of an operation |
//! | `client` | The endpoint, TLS, the proxy and the connection pool |
//! | `socket` | TCP connections whose writes follow the transfer |
//! | `environment` | Credentials and defaults from AWS's variables and shared files |
//! | `roles` | Temporary credentials from web identity, container and instance roles |
//! | `renewal` | When temporary credentials are requested again |
//! | `errors` | The kind, cause and remedy of each failure |
//!
//! # Non-obvious
//! - Requests are presigned, so a request's URL holds the key ID, the session token and a
//!   signature. Text from a server or from `ureq` reaches a message only through `errors::redact`.
//! - `ureq` writes whole URLs to the `log` crate at the trace level, and hides them at the others.
//!   The broker installs no logger for that crate; do not enable `tracing-log`.

mod attempt;
mod client;
mod environment;
mod errors;
mod renewal;
mod roles;
mod socket;
mod store;
#[cfg(test)]
mod tests;

pub(super) use environment::Environment;
pub(super) use store::{ATTEMPTS_MAX, S3Store};
