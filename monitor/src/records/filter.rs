//! Selects records by their text.

use std::ops::Range;

use regex_lite::{Regex, RegexBuilder};
use ringlog_node_cli::names::is_blank;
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
    /// matches JSON that is formatted differently. Both ignore the white space around them, and
    /// also match the characters that JSON's escapes stand for.
    pub(crate) fn new(text: &str, field: Field) -> Result<Filter, String> {
        let trimmed = text.trim_matches(is_blank);
        let text = if trimmed.is_empty() { text } else { trimmed };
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
        if !self.searches(field) {
            return None;
        }
        self.pattern.find(text).or_else(|| {
            let found = self.pattern.find(&unescape(text)?)?;
            let sizes = unescaped_chars(text).map(|(c, size)| (c.len_utf8(), size));
            Some(original_range(found, sizes))
        })
    }

    fn searches(&self, field: Field) -> bool {
        self.field == Field::All || self.field == field
    }

    fn is_in(&self, bytes: Option<&[u8]>) -> bool {
        bytes.map(String::from_utf8_lossy).is_some_and(|text| {
            self.pattern.is_in(&text) || unescape(&text).is_some_and(|it| self.pattern.is_in(&it))
        })
    }
}

impl Pattern {
    fn is_in(&self, text: &str) -> bool {
        match self {
            Pattern::Everything => true,
            Pattern::Substring(wanted) => wanted.find(&text.to_lowercase()).is_some(),
            Pattern::Regex(regex) => regex.is_match(text),
        }
    }

    fn find(&self, text: &str) -> Option<Range<usize>> {
        match self {
            Pattern::Everything => None,
            Pattern::Regex(regex) => regex.find(text).map(|found| found.range()),
            Pattern::Substring(wanted) => {
                let found = wanted.find(&text.to_lowercase())?;
                let lowercase_size = |c: char| c.to_lowercase().map(char::len_utf8).sum();
                let sizes = text.chars().map(|c| (lowercase_size(c), c.len_utf8()));
                Some(original_range(found, sizes))
            }
        }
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

/// Converts a range in converted text. `sizes` has each character's converted and original size.
fn original_range(
    range: Range<usize>,
    sizes: impl Iterator<Item = (usize, usize)>,
) -> Range<usize> {
    let mut passed = 0;
    let mut original = 0..0;
    for (size, original_size) in sizes {
        if passed >= range.end {
            break;
        }
        if passed < range.start {
            original.start += original_size;
        }
        original.end += original_size;
        passed += size;
    }
    original
}

/// Replaces JSON's escapes. Returns `None` if the text has none.
fn unescape(text: &str) -> Option<String> {
    let characters = unescaped_chars(text).map(|(c, _)| c);
    text.contains('\\').then(|| characters.collect())
}

/// Returns each character, with the size of its escape or its own.
fn unescaped_chars(mut text: &str) -> impl Iterator<Item = (char, usize)> {
    std::iter::from_fn(move || {
        let first = text.chars().next()?;
        let (c, size) = escape(text).unwrap_or((first, first.len_utf8()));
        text = &text[size..];
        Some((c, size))
    })
}

/// Reads the escape at the start of `text`.
fn escape(text: &str) -> Option<(char, usize)> {
    const UNIT_SIZE: usize = r"\u0000".len();
    let c = match text.strip_prefix('\\')?.chars().next()? {
        c @ ('"' | '\\' | '/') => c,
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        _ => {
            let units = [0, UNIT_SIZE].into_iter().map_while(|start| {
                let digits = text.get(start..start + UNIT_SIZE)?.strip_prefix(r"\u")?;
                u16::from_str_radix(digits, 16).ok()
            });
            let c = char::decode_utf16(units).next()?.ok()?;
            return Some((c, c.len_utf16() * UNIT_SIZE));
        }
    };
    Some((c, 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_ignores_case_and_the_formatting_and_escapes_of_json() {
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
            (" sku\u{a0}", json, Some("sku")),
            (" ", "a b", Some(" ")),
            (
                "MÜLLER",
                r#"{"\u0130":"M\u00fcller"}"#,
                Some(r"M\u00fcller"),
            ),
            (
                "/ü.😀/",
                r#""\\u00fc \u00FC\/\ud83d\ude00""#,
                Some(r"\u00FC\/\ud83d\ude00"),
            ),
            (r#""a": "é""#, r#"{"a":"\u00e9"}"#, Some(r#""a":"\u00e9""#)),
            (r"c:\new", r"C:\new \ud83d \u+1 \", Some(r"C:\new")),
            ("ü", r"\\u00fc \ud83d \uéé \", None),
        ] {
            let filter = Filter::new(filter, Field::Value).unwrap();
            assert_eq!(
                filter.find(Field::Value, text).map(|it| &text[it]),
                expected
            );
            assert_eq!(filter.find(Field::Key, text), None);
            let is_everything = matches!(filter.pattern, Pattern::Everything);
            let is_match = filter.is_in(Some(text.as_bytes()));
            assert_eq!(is_match, expected.is_some() || is_everything, "{text}");
        }
    }
}
