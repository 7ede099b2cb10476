//! Regular expressions in requests.

use regex_lite::Regex;
use ringlog_settings::config::regex::{Dialect, Pattern, PatternError};

/// The bytes of a compiled regular expression.
const COMPILED_SIZE_MAX: usize = 64 << 10;

/// Compiles a regular expression in RE2's syntax that must match a whole name.
pub fn compile_pattern(regex: &str) -> Result<Regex, PatternError> {
    let pattern = Pattern::parse(regex, Dialect::Re2)?;
    pattern.with_compiled_size_max(COMPILED_SIZE_MAX).whole()
}
