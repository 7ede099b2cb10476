//! Regular expressions in requests.

use regex_lite::{Regex, RegexBuilder};

/// The bytes of a compiled regular expression.
const COMPILED_SIZE_MAX: usize = 64 << 10;

/// Compiles a regular expression that must match a whole name.
pub(crate) fn compile_pattern(regex: &str) -> Result<Regex, regex_lite::Error> {
    let build = |text: &str| {
        RegexBuilder::new(text)
            .size_limit(COMPILED_SIZE_MAX)
            .build()
    };
    // Unbalanced parentheses could be valid inside the anchors.
    build(regex)?;
    build(&format!("^(?:{regex})$"))
}
