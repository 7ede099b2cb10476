//! The macros of `tracing`, with targets that do not depend on the crate.
//!
//! Operators name targets such as `ringlog::log::cleaner` in `RINGLOG_LOG` and in broker loggers,
//! so a target stays the same when its module moves.

#![forbid(unsafe_code)]

mod macros;
#[doc(hidden)]
pub mod target;

#[doc(hidden)]
pub use tracing;
