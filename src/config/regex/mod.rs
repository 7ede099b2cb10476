//! Regular expressions in the two syntaxes that Kafka reads: `java.util.regex` and RE2.
//!
//! `regex_lite` gives some of their constructs another meaning, so a pattern is rewritten into a
//! subset that is unambiguous. A construct without an equivalent is rejected by name.
//!
//! # Non-obvious
//! - Classes are computed here, and flags are applied here. `regex_lite` sees only literal ranges.
//! - `$` and `\Z` match only at the end. Java also matches them before a final line terminator,
//!   which makes no difference to whether a whole name matches.
//! - `(?i)` affects only ASCII letters, as in Java. RE2 applies it to all letters.
//! - `\b` counts only ASCII letters as word characters, as Java does since version 19.

mod class;
mod escape;
mod replacement;
mod set;
mod shape;
#[cfg(test)]
mod tests;
mod translate;

pub(crate) use replacement::{MissingGroup, Replacement};
pub use translate::{Dialect, Pattern, PatternError};
