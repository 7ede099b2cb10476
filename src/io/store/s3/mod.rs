//! The `s3://` store. `rusty-s3` signs requests and parses listings, and `ureq` sends them.
//!
//! | File | Contents |
//! |---|---|
//! | `store` | The operations and their retries |
//! | `client` | The endpoint, TLS, the proxy and the connection pool |
//! | `environment` | Credentials and defaults from AWS's variables and shared files |
//! | `errors` | The kind, cause and remedy of each failure |
//!
//! # Non-obvious
//! - Requests are presigned, so a request's URL holds the key ID, the session token and a
//!   signature. Text from a server or from `ureq` reaches a message only through `errors::redact`.
//! - `ureq` writes whole URLs to the `log` crate at the trace level, and hides them at the others.
//!   The broker installs no logger for that crate; do not enable `tracing-log`.

mod client;
mod environment;
mod errors;
mod store;
#[cfg(test)]
mod tests;

pub(super) use environment::Environment;
pub(super) use store::{ATTEMPTS_MAX, S3Store};
