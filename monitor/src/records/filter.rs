//! Selects records by their text.

use regex_lite::{Regex, RegexBuilder};
use ringlog::batch::Record;
use serde::{Deserialize, Serialize};

const PATTERN_SIZE_MAX: usize = 1000;

/// Bounds the compiled form of a regular expression, and with it the time per byte searched.
const COMPILED_SIZE_MAX: usize = 32 << 10;

/// The part of a record that a filter searches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Field {
    #[default]
    All,
    Key,
    Value,
    Headers,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    pattern: Pattern,
    field: Field,
}

#[derive(Clone, Debug, Default)]
enum Pattern {
    #[default]
    Everything,
    Lowercase(String),
    Regex(Regex),
}

impl Filter {
    /// `/text/` is a regular expression. Anything else is a substring in any case.
    pub(crate) fn new(text: &str, field: Field) -> Result<Filter, String> {
        if text.len() > PATTERN_SIZE_MAX {
            return Err(format!(
                "the filter is longer than {PATTERN_SIZE_MAX} bytes"
            ));
        }
        let pattern = match text.strip_prefix('/').and_then(|it| it.strip_suffix('/')) {
            Some(regex) => {
                let built = RegexBuilder::new(regex)
                    .size_limit(COMPILED_SIZE_MAX)
                    .build();
                Pattern::Regex(built.map_err(|error| error.to_string())?)
            }
            None if text.is_empty() => Pattern::Everything,
            None => Pattern::Lowercase(text.to_lowercase()),
        };
        Ok(Filter { pattern, field })
    }

    pub(super) fn matches(&self, record: &Record<'_>) -> bool {
        if matches!(self.pattern, Pattern::Everything) {
            return true;
        }
        let searches = |field| self.field == Field::All || self.field == field;
        let mut headers = record.headers;
        (searches(Field::Key) && self.is_in(record.key))
            || (searches(Field::Value) && self.is_in(record.value))
            || (searches(Field::Headers)
                && headers.any(|it| self.is_in(Some(it.key)) || self.is_in(it.value)))
    }

    fn is_in(&self, bytes: Option<&[u8]>) -> bool {
        bytes
            .map(String::from_utf8_lossy)
            .is_some_and(|text| match &self.pattern {
                Pattern::Everything => true,
                Pattern::Lowercase(wanted) => text.to_lowercase().contains(wanted),
                Pattern::Regex(regex) => regex.is_match(&text),
            })
    }
}
