//! Writes JSON in the order of a schema's fields, within limits of size and nesting.

use std::borrow::Cow;
use std::fmt::Display;
use std::io::{self, Write};
use std::ops::Range;

use anyhow::{Result, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Serialize;

/// Bounds a key or a value, both stored and decoded.
pub(super) const SIZE_MAX: usize = 4 << 20;
pub(super) const DEPTH_MAX: usize = 64;

pub(super) fn check_depth(depth: usize) -> Result<()> {
    ensure!(depth <= DEPTH_MAX, "the nesting exceeds {DEPTH_MAX} levels");
    Ok(())
}

/// A decoded key or value.
#[derive(Debug, Default)]
pub(super) struct Json {
    pub(super) text: String,
    /// The full name of the Avro type or the Protobuf message.
    pub(super) type_name: Option<String>,
    /// The first place where the data does not fit its schema.
    pub(super) problem: Option<String>,
}

#[derive(Default)]
pub(super) struct JsonWriter {
    bytes: Vec<u8>,
    /// For each open bracket, its counterpart and the `key` outside it.
    open: Vec<(u8, Range<usize>)>,
    /// The position of the innermost key.
    key: Range<usize>,
    problem: Option<String>,
    is_full: bool,
    /// Whether a decimal that the schema declares as a record or a message stays an object.
    pub(super) keeps_decimal_fields: bool,
}

impl Write for JsonWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + bytes.len() > SIZE_MAX {
            self.is_full = true;
            return Err(io::Error::other("the decoded text exceeds 4 MiB"));
        }
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl JsonWriter {
    /// Starts a value with `text`, after a comma if one is needed.
    pub(super) fn raw(&mut self, text: &str) -> Result<()> {
        if !matches!(self.bytes.last(), None | Some(b'{' | b'[' | b':')) {
            self.bytes.push(b',');
        }
        Ok(self.write_all(text.as_bytes())?)
    }

    pub(super) fn value(&mut self, value: impl Serialize) -> Result<()> {
        self.raw("")?;
        Ok(serde_json::to_writer(self, &value)?)
    }

    /// Writes the values that JSON lacks as strings.
    pub(super) fn float(&mut self, number: impl Into<f64> + Serialize + Copy) -> Result<()> {
        match number.into() {
            f64::INFINITY => self.value("Infinity"),
            f64::NEG_INFINITY => self.value("-Infinity"),
            other if other.is_nan() => self.value("NaN"),
            _ => self.value(number),
        }
    }

    pub(super) fn base64(&mut self, bytes: &[u8]) -> Result<()> {
        self.value(BASE64_STANDARD.encode(bytes))
    }

    pub(super) fn key(&mut self, name: &str) -> Result<&mut JsonWriter> {
        self.raw("")?;
        let start = self.bytes.len();
        serde_json::to_writer(&mut *self, name)?;
        self.key = start + 1..self.bytes.len() - 1;
        self.bytes.push(b':');
        Ok(self)
    }

    pub(super) fn open(&mut self, bracket: &str) -> Result<()> {
        let closer = if bracket == "{" { b'}' } else { b']' };
        self.open.push((closer, self.key.clone()));
        check_depth(self.open.len())?;
        self.raw(bracket)
    }

    pub(super) fn close(&mut self) -> Result<()> {
        let (closer, key) = self.open.pop().expect("a bracket is open");
        self.key = key;
        Ok(self.write_all(&[closer])?)
    }

    fn locate(&self, reason: impl Display) -> String {
        match &self.bytes[self.key.clone()] {
            [] => reason.to_string(),
            key => format!("field {}: {reason}", String::from_utf8_lossy(key)),
        }
    }

    /// Records that the current field does not fit the schema.
    pub(super) fn report(&mut self, reason: impl Display) {
        if self.problem.is_none() {
            self.problem = Some(self.locate(reason));
        }
    }

    /// Writes `null` in place of a value that cannot be read.
    pub(super) fn invalid(&mut self, reason: impl Display) -> Result<()> {
        self.report(reason);
        self.raw("null")
    }

    /// Replaces invalid UTF-8 as Java does, and reports it.
    pub(super) fn text<'a>(&mut self, bytes: &'a [u8]) -> Cow<'a, str> {
        let text = String::from_utf8_lossy(bytes);
        if matches!(text, Cow::Owned(_)) {
            self.report("a string is not UTF-8");
        }
        text
    }

    pub(super) fn string(&mut self, bytes: &[u8]) -> Result<()> {
        let text = self.text(bytes);
        self.value(text)
    }

    /// Completes the JSON after an error that makes the rest of the data unreadable. Fails if the
    /// error is a limit, or occurred in the first value.
    pub(super) fn stop(&mut self, reason: impl Display) -> Result<()> {
        let is_within_limits = !self.is_full && self.open.len() <= DEPTH_MAX;
        ensure!(
            is_within_limits && self.bytes.contains(&b','),
            self.locate(reason)
        );
        self.report(reason);
        if self.bytes.last() == Some(&b':') {
            self.raw("null")?;
        }
        (0..self.open.len()).try_for_each(|_| self.close())
    }

    pub(super) fn finish(self) -> Result<String> {
        debug_assert!(self.open.is_empty() && self.problem.is_none());
        Ok(String::from_utf8(self.bytes)?)
    }

    pub(super) fn into_json(mut self, type_name: Option<&str>) -> Result<Json> {
        Ok(Json {
            type_name: type_name.map(str::to_owned),
            problem: self.problem.take(),
            text: self.finish()?,
        })
    }
}

impl From<String> for Json {
    fn from(text: String) -> Json {
        Json {
            text,
            ..Json::default()
        }
    }
}
