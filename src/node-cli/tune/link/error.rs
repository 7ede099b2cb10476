//! The ways in which a connection to the other host fails.

use std::io::{self, ErrorKind};
use std::time::Duration;

use thiserror::Error;

/// An `io::Error` must not reach `exit_code` bare, which takes a broken pipe for a success.
#[derive(Error, Debug)]
pub(super) enum LinkError {
    #[error("the other host closed the connection; see its output")]
    Closed,
    #[error(
        "the other host made no progress for {} s; check it and the link, or raise --timeout",
        .0.as_secs_f64()
    )]
    Stalled(Duration),
    #[error(
        "the other host did not finish within {} s; on a very slow link, raise --timeout on both \
         hosts",
        .0.as_secs_f64()
    )]
    Overdue(Duration),
    #[error("the other host does not speak this version of the protocol of `ringlog tune link`")]
    Protocol,
    #[error("the codes differ; pass the listener's code to --code")]
    WrongCode,
    #[error("{0}")]
    Io(io::Error),
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> LinkError {
        match error.kind() {
            ErrorKind::BrokenPipe | ErrorKind::ConnectionReset => LinkError::Closed,
            _ => LinkError::Io(error),
        }
    }
}
