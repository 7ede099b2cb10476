//! Regular expressions in requests.

use regex_lite::Regex;
use ringlog_config::regex::{Dialect, Pattern, PatternError};

/// The bytes of a compiled regular expression. Any list of names that fits a request fits this.
const COMPILED_SIZE_MAX: usize = 2 << 20;

/// The most steps to match one name. A list of names takes one for each of its characters.
const STEP_COUNT_MAX: u64 = 2_000_000;

/// The steps of a pattern in the syntax of release 0.2.0 are unknown, so its size bounds them.
const UNTRANSLATED_SIZE_MAX: usize = 64 << 10;

/// The steps are those of the longest name, so many of them make one unit of a coordinator's work.
const STEPS_PER_WORK: u64 = 64;
pub(super) const MATCH_WORK_MIN: usize = 16;

/// A regular expression that matches whole names in a bounded time.
pub struct NamePattern {
    regex: Regex,
    match_work: usize,
}

impl NamePattern {
    /// Compiles a regular expression in RE2's syntax.
    pub fn compile(regex: &str) -> Result<NamePattern, PatternError> {
        let pattern = Pattern::parse(regex, Dialect::Re2)?.without_captures();
        let (size_max, step_count) = match pattern.step_count() {
            Some(count @ ..=STEP_COUNT_MAX) => (COMPILED_SIZE_MAX, count),
            Some(_) => {
                return Err(PatternError::Invalid(
                    "matching it could take too long; use fewer repetitions such as `.*`, or \
                     list fewer names after one",
                ));
            }
            None => (UNTRANSLATED_SIZE_MAX, 0),
        };
        Ok(NamePattern {
            regex: pattern.with_compiled_size_max(size_max).whole()?,
            match_work: MATCH_WORK_MIN.max((step_count / STEPS_PER_WORK) as usize),
        })
    }

    pub fn is_match(&self, name: &str) -> bool {
        self.regex.is_match(name)
    }

    /// Returns the work of matching one name, in the units of
    /// [`WORK_PER_SLICE`](super::WORK_PER_SLICE).
    pub fn match_work(&self) -> usize {
        self.match_work
    }
}
