//! The results of a step in a SASL exchange.

use aws_lc_rs::constant_time::verify_slices_are_equal;

use super::mechanism::Mechanism;
use crate::security::SecurityError;

/// The most characters of a peer's text that reach a log or an error.
const EXCERPT_LENGTH_MAX: usize = 200;
const MESSAGE_LENGTH_MAX: usize = 1000;

/// The broker's response to a message that it accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The exchange continues.
    Challenge(Vec<u8>),
    /// The client is authenticated.
    Done {
        response: Vec<u8>,
        /// The principal's name, without `User:`.
        user: String,
        /// When the credential expires, in milliseconds since the epoch.
        expires_at_ms: Option<i64>,
    },
}

/// A failed authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// Kafka's error message, for the client.
    pub message: String,
    /// The precise cause, for the broker's log only.
    pub reason: String,
    /// The user that the client claimed to be.
    pub user: Option<String>,
    /// The credentials may be valid. Clients do not retry after an error response, so the
    /// connection must close without one.
    pub is_broker_fault: bool,
}

impl Rejection {
    pub(super) fn new(message: impl Into<String>, reason: impl Into<String>) -> Rejection {
        Rejection {
            message: message.into(),
            reason: reason.into(),
            user: None,
            is_broker_fault: false,
        }
    }

    pub(super) fn broker_fault(reason: &str) -> Rejection {
        let reason = format!("the broker cannot verify the login: {reason}");
        Rejection {
            is_broker_fault: true,
            ..Rejection::new("", reason)
        }
    }

    /// Returns Kafka's general rejection, which does not reveal `reason`.
    pub(super) fn invalid_credentials(mechanism: Mechanism, reason: &str) -> Rejection {
        let message = format!(
            "Authentication failed during authentication due to invalid credentials with SASL \
             mechanism {}",
            mechanism.name()
        );
        Rejection::new(message, reason)
    }

    /// Rejects a request to act as another user.
    pub(super) fn other_authorization_id(user: &str) -> Rejection {
        let message = "Authentication failed: Client requested an authorization id that is \
                       different from username";
        Rejection::new(message, "the authorization ID differs from the user name").of(user)
    }

    pub(super) fn of(mut self, user: &str) -> Rejection {
        self.user = Some(excerpt(user));
        self
    }
}

/// The client could not obtain its credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct LoginError {
    pub(super) message: String,
    /// The identity provider or KDC was unavailable, as opposed to rejecting the request.
    pub is_retriable: bool,
}

impl LoginError {
    pub fn retriable(message: String) -> LoginError {
        LoginError {
            message,
            is_retriable: true,
        }
    }
}

impl From<LoginError> for SecurityError {
    fn from(error: LoginError) -> SecurityError {
        SecurityError::new(error.message)
    }
}

/// Shortens a peer's text and replaces its control characters, so that it is safe to log.
pub(super) fn excerpt(text: &str) -> String {
    shortened(text, EXCERPT_LENGTH_MAX)
}

/// As [`excerpt`], for a whole message that may contain a peer's text.
pub(super) fn printable(message: &str) -> String {
    shortened(message, MESSAGE_LENGTH_MAX)
}

fn shortened(text: &str, length_max: usize) -> String {
    let characters = text.chars().take(length_max);
    let printable = characters.map(|c| if c.is_control() { '\u{fffd}' } else { c });
    printable.collect()
}

/// Compares two secrets in a time that depends only on their lengths.
pub(super) fn secrets_match(left: &[u8], right: &[u8]) -> bool {
    verify_slices_are_equal(left, right).is_ok()
}
