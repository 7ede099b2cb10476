//! Writes JSON in the order of a schema's fields, within limits of size and nesting.

use std::io::{self, Write};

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

#[derive(Default)]
pub(super) struct JsonWriter {
    bytes: Vec<u8>,
    depth: usize,
}

impl Write for JsonWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + bytes.len() > SIZE_MAX {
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
        self.value(name)?;
        self.bytes.push(b':');
        Ok(self)
    }

    pub(super) fn open(&mut self, bracket: &str) -> Result<()> {
        self.depth += 1;
        check_depth(self.depth)?;
        self.raw(bracket)
    }

    pub(super) fn close(&mut self, bracket: &str) -> Result<()> {
        self.depth -= 1;
        Ok(self.write_all(bracket.as_bytes())?)
    }

    pub(super) fn finish(self) -> Result<String> {
        debug_assert_eq!(self.depth, 0);
        Ok(String::from_utf8(self.bytes)?)
    }
}
