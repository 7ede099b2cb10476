//! Database URLs, in the spellings of sqlx, libpq and the JDBC drivers.
//!
//! sqlx ignores the parameters that it does not know, so it gets a URL that is rebuilt from known
//! ones. **Invariant:** no message quotes a value, or text that can be part of a password.

mod parameters;
#[cfg(test)]
mod tests;
mod tls;
mod url;

pub(super) use self::tls::explain_tls_failure;
pub(crate) use self::url::Location;
