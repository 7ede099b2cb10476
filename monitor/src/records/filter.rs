//! Selects records by their text.

use std::ops::Range;

use regex_lite::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};

use super::render::{Part, Rendered};

const PATTERN_SIZE_MAX: usize = 1000;

/// Bounds the compiled form of a regular expression, and with it the time per byte searched.
const COMPILED_SIZE_MAX: usize = 32 << 10;

const PUNCTUATION: [char; 6] = ['{', '}', '[', ']', ':', ','];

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
    Substring(Substring),
    Regex(Regex),
}

impl Filter {
    /// `/text/` is a regular expression. Anything else is a substring in any case, which also
    /// matches JSON that is formatted differently.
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
            None => Pattern::Substring(Substring::new(text)),
        };
        Ok(Filter { pattern, field })
    }

    pub(super) fn matches(&self, record: &Rendered) -> bool {
        if matches!(self.pattern, Pattern::Everything) {
            return true;
        }
        let searches = |field| self.searches(field);
        let mut headers = record.headers.iter();
        (searches(Field::Key) && self.is_in(record.key.as_ref().map(Part::content)))
            || (searches(Field::Value) && self.is_in(record.value.as_ref().map(Part::content)))
            || (searches(Field::Headers)
                && headers.any(|it| self.is_in(Some(&it.0)) || self.is_in(it.1.as_deref())))
    }

    /// Returns the bytes of the first match in the text of a field.
    pub(crate) fn find(&self, field: Field, text: &str) -> Option<Range<usize>> {
        match &self.pattern {
            _ if !self.searches(field) => None,
            Pattern::Everything => None,
            Pattern::Regex(regex) => regex.find(text).map(|found| found.range()),
            Pattern::Substring(wanted) => {
                let found = wanted.find(&text.to_lowercase())?;
                Some(original_position(text, found.start)..original_position(text, found.end))
            }
        }
    }

    fn searches(&self, field: Field) -> bool {
        self.field == Field::All || self.field == field
    }

    fn is_in(&self, bytes: Option<&[u8]>) -> bool {
        bytes
            .map(String::from_utf8_lossy)
            .is_some_and(|text| match &self.pattern {
                Pattern::Everything => true,
                Pattern::Substring(wanted) => wanted.find(&text.to_lowercase()).is_some(),
                Pattern::Regex(regex) => regex.is_match(&text),
            })
    }
}

#[derive(Clone, Debug)]
struct Substring {
    lowercase: String,
    /// Without the white space that formatting adds to JSON. `None` if it is not like JSON.
    compact: Option<String>,
}

impl Substring {
    fn new(text: &str) -> Substring {
        let lowercase = text.to_lowercase();
        let is_like_json = lowercase.contains(PUNCTUATION) || lowercase.contains('"');
        let compact = is_like_json.then(|| tokens(&lowercase).collect());
        Substring { lowercase, compact }
    }

    /// `text` must be in lower case.
    fn find(&self, text: &str) -> Option<Range<usize>> {
        if let Some(start) = text.find(&self.lowercase) {
            return Some(start..start + self.lowercase.len());
        }
        let is_json = text.trim_start().starts_with(['{', '[']);
        let wanted = self.compact.as_ref().filter(|_| is_json)?;
        let start = tokens(text).collect::<String>().find(wanted)?;
        let mut positions = tokens(text).flat_map(|token| {
            let position = token.as_ptr().addr() - text.as_ptr().addr();
            position..position + token.len()
        });
        let first = positions.nth(start)?;
        let last = positions.take(wanted.len() - 1).last();
        Some(first..last.unwrap_or(first) + 1)
    }
}

/// Splits text at JSON's punctuation, and drops the white space around it. It also does so within
/// strings, because a fragment does not show where they begin.
fn tokens(text: &str) -> impl Iterator<Item = &str> {
    text.split_inclusive(PUNCTUATION).flat_map(|part| {
        let body = part.strip_suffix(PUNCTUATION).unwrap_or(part);
        [body.trim(), &part[body.len()..]]
    })
}

/// Converts a position in the lower-case form of `text`, where some letters have another size.
fn original_position(text: &str, position: usize) -> usize {
    let mut passed = 0;
    for (index, c) in text.char_indices() {
        if passed >= position {
            return index;
        }
        passed += c.to_lowercase().map(char::len_utf8).sum::<usize>();
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_substring_ignores_case_and_the_formatting_of_json() {
        let json = r#"{"İİ":1,"country":"DE", "items" : [{"sku":7}]}"#;
        for (filter, text, expected) in [
            (r#""country": "DE""#, json, Some(r#""country":"DE""#)),
            (
                r#"  "de",   "items": [  {"#,
                json,
                Some(r#""DE", "items" : [{"#),
            ),
            (" , ", json, Some(",")),
            (r#""country": "D E""#, json, None),
            ("/sku.:\\d/", json, Some(r#"sku":7"#)),
            ("a: b", "a:b", None),
            ("", json, None),
        ] {
            let filter = Filter::new(filter, Field::Value).unwrap();
            assert_eq!(
                filter.find(Field::Value, text).map(|it| &text[it]),
                expected
            );
            assert_eq!(filter.find(Field::Key, text), None);
        }
    }
}
