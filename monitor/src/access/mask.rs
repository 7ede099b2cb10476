//! Replaces named fields in the JSON form of a record.
//!
//! It copies the text instead of building a tree, which keeps the order of keys, repeated keys
//! and the digits of large numbers. In doubt it hides more.

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::records::Payload;

/// Levels of objects, arrays and JSON within strings.
const DEPTH_MAX: usize = 64;
/// Names in the path of a field. A key with dots has several.
const PATH_LENGTH_MAX: usize = 256;

/// A field's name after those of some of its ancestors.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct FieldPath {
    /// As configured.
    pub(super) text: String,
    /// As [`segments`] returns them.
    names: Vec<String>,
}

impl TryFrom<String> for FieldPath {
    type Error = String;

    fn try_from(text: String) -> Result<FieldPath, String> {
        let names: Vec<String> = segments(text.strip_prefix("$.").unwrap_or(&text)).collect();
        if names.iter().any(String::is_empty) || text.contains(['*', '[', ',', '/', '|']) {
            return Err(format!(
                "field {text:?} must be one name, or a path such as card.number"
            ));
        }
        Ok(FieldPath { text, names })
    }
}

/// Splits a name at its dots, and makes `cardNumber`, `card_number` and `Card-Number` equal.
fn segments(name: &str) -> impl Iterator<Item = String> {
    // The name of a Protobuf extension is in brackets.
    let is_separator = |c: char| "_-[]".contains(c) || c.is_whitespace();
    (name.split('.')).map(move |it| it.replace(is_separator, "").to_lowercase())
}

/// What one user may not see of one topic.
#[derive(Clone, Debug, Default)]
pub(crate) struct Mask {
    pub(super) fields: Vec<FieldPath>,
    pub(super) hides_key: bool,
}

impl Mask {
    const MASKED: &str = "***";
    pub(super) const WITHHELD: &str = "(withheld: cannot be masked)";

    /// Returns what to show instead of a key. `text` is `None` for data that is not decoded.
    pub(crate) fn key(&self, text: Option<&str>) -> String {
        if self.hides_key {
            return Mask::MASKED.to_owned();
        }
        or_withheld(text.and_then(|it| self.text(it)))
    }

    /// Returns what to show instead of a value, or `None` if only keys are masked.
    pub(crate) fn value(&self, text: Option<&str>) -> Option<String> {
        let masked = || or_withheld(text.and_then(|it| self.document(it)));
        (!self.fields.is_empty()).then(masked)
    }

    pub(crate) fn apply_to_headers(&self, headers: &mut [(Vec<u8>, Option<Vec<u8>>)]) {
        for (name, value) in headers.iter_mut().filter(|_| !self.fields.is_empty()) {
            if self.hides_header(&String::from_utf8_lossy(name)) {
                *value = Some(Mask::MASKED.into());
            } else if let Some(bytes) = value {
                *bytes = or_withheld(Payload::text(bytes).and_then(|it| self.text(it))).into();
            }
        }
    }

    /// Returns whether a masked field has this lower-case name, below whichever ancestors.
    pub(crate) fn names(&self, name: &str) -> bool {
        (self.fields.iter()).any(|field| field.names.last().is_some_and(|it| it == name))
    }

    fn hides_header(&self, name: &str) -> bool {
        let path: Vec<String> = segments(name).take(PATH_LENGTH_MAX + 1).collect();
        path.len() > PATH_LENGTH_MAX || self.hides(&path)
    }

    /// Masks a JSON object, or an array of objects. Other text has no field names, so the result
    /// is `None`.
    pub(super) fn document(&self, text: &str) -> Option<String> {
        let has_names = text
            .trim_start_matches(['[', ' ', '\t', '\r', '\n'])
            .starts_with('{');
        has_names.then(|| self.json(text, &mut Vec::new(), 0))?
    }

    /// Masks a key or a header value, which may also be plain text.
    pub(super) fn text(&self, text: &str) -> Option<String> {
        if may_hold_object(text) {
            self.json(text, &mut Vec::new(), 0)
        } else {
            // A Protobuf message of strings can look like text that starts with a line break.
            (!text.starts_with(char::is_control)).then(|| text.to_owned())
        }
    }

    /// Other levels may lie between a field's names, such as the wrapper of an Avro union.
    fn hides(&self, path: &[String]) -> bool {
        self.fields.iter().any(|field| {
            let mut path = path.iter();
            field.names.iter().all(|name| path.any(|it| it == name))
        })
    }

    fn json(&self, text: &str, path: &mut Vec<String>, depth: usize) -> Option<String> {
        serde_json::from_str::<IgnoredAny>(text).ok()?;
        let mut copier = Copier {
            mask: self,
            rest: text,
            out: String::new(),
        };
        copier.value(path, depth)?;
        Some(copier.out)
    }
}

fn or_withheld(masked: Option<String>) -> String {
    masked.unwrap_or_else(|| Mask::WITHHELD.to_owned())
}

fn may_hold_object(text: &str) -> bool {
    text.split_once('{').is_some_and(|it| it.1.contains('"'))
}

/// Copies valid JSON without its white space.
struct Copier<'a> {
    mask: &'a Mask,
    rest: &'a str,
    out: String,
}

impl<'a> Copier<'a> {
    /// Copies `sign` if it comes next.
    fn sign(&mut self, sign: char) -> bool {
        self.rest = self.rest.trim_start();
        let rest = self.rest.strip_prefix(sign);
        self.out.extend(rest.map(|_| sign));
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Consumes one value, and returns it with its text.
    fn take<T: DeserializeOwned>(&mut self) -> Option<(T, &'a str)> {
        let mut values = serde_json::Deserializer::from_str(self.rest).into_iter::<T>();
        let value = values.next()?.ok()?;
        let (text, rest) = self.rest.split_at(values.byte_offset());
        self.rest = rest;
        Some((value, text.trim_start()))
    }

    fn value(&mut self, path: &mut Vec<String>, depth: usize) -> Option<()> {
        if depth > DEPTH_MAX {
            return None;
        }
        if self.sign('{') {
            while !self.sign('}') {
                self.sign(',');
                self.field(path, depth + 1)?;
            }
        } else if self.sign('[') {
            while !self.sign(']') {
                self.sign(',');
                self.value(path, depth + 1)?;
            }
        } else if self.rest.starts_with('"') {
            let (string, text) = self.take::<String>()?;
            if may_hold_object(&string) {
                let masked = self.mask.json(&string, path, depth + 1);
                let masked = or_withheld(masked);
                self.out += &serde_json::to_string(&masked).ok()?;
            } else {
                self.out += text;
            }
        } else {
            let (_, text) = self.take::<IgnoredAny>()?;
            self.out += text;
        }
        Some(())
    }

    fn field(&mut self, path: &mut Vec<String>, depth: usize) -> Option<()> {
        let ((name, text), length) = (self.take::<String>()?, path.len());
        self.out += text;
        self.sign(':');
        path.extend(segments(&name).take(PATH_LENGTH_MAX + 1));
        let result = if path.len() > PATH_LENGTH_MAX {
            None
        } else if self.mask.hides(path) {
            self.out.extend(["\"", Mask::MASKED, "\""]);
            self.take::<IgnoredAny>().map(drop)
        } else {
            self.value(path, depth)
        };
        path.truncate(length);
        result
    }
}
