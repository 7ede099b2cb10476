//! The error of security settings and exchanges.

/// Names the setting or file, the cause and the remedy. It never contains a secret.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct SecurityError(String);

impl SecurityError {
    pub fn new(message: impl Into<String>) -> SecurityError {
        SecurityError(message.into())
    }
}
