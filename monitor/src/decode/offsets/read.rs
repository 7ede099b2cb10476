//! Converts a coordinator record to JSON by its layout.

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;

use super::layouts::{self, Field, Layout, Type};
use crate::decode::json::JsonWriter;
use crate::decode::wire::Input;

pub(in crate::decode) const TOPIC: &str = "__consumer_offsets";

pub(in crate::decode) fn decode_key(key: &[u8]) -> Result<String> {
    let (layout, mut reader) = (layout(key)?, Reader::new(key)?);
    reader.out.key("type")?.value(layout.name)?;
    reader.finish(layout.key)
}

pub(in crate::decode) fn decode_value(key: &[u8], value: &[u8]) -> Result<String> {
    let (layout, mut reader) = (layout(key)?, Reader::new(value)?);
    let (name, version) = (layout.name, reader.version);
    ensure!(
        (0..=layout.version_max).contains(&version),
        "version {version} of {name} is unknown"
    );
    // Each type has one flexible version, and has gained only tagged fields since then.
    reader.is_flexible = version == layout.version_max;
    reader.finish(layout.value)
}

fn layout(key: &[u8]) -> Result<Layout> {
    let number = i16::from_be_bytes(Input(key).array()?);
    layouts::find(number).with_context(|| format!("record type {number} is unknown"))
}

struct Reader<'a> {
    input: Input<'a>,
    out: JsonWriter,
    version: i16,
    is_flexible: bool,
    is_consumer_protocol: bool,
}

impl<'a> Reader<'a> {
    fn new(bytes: &'a [u8]) -> Result<Reader<'a>> {
        let (mut input, mut out) = (Input(bytes), JsonWriter::default());
        let version = i16::from_be_bytes(input.array()?);
        out.open("{")?;
        Ok(Reader {
            input,
            out,
            version,
            is_flexible: false,
            is_consumer_protocol: false,
        })
    }

    /// Like Kafka, it ignores bytes after the known fields.
    fn finish(mut self, fields: &[Field]) -> Result<String> {
        self.fields(fields)?;
        self.out.close()?;
        self.out.finish()
    }

    fn fields(&mut self, fields: &[Field]) -> Result<()> {
        for (name, kind) in fields {
            match kind {
                Type::Tagged(..) => {}
                Type::Since(version, _) if self.version < *version => {}
                Type::Only(version, _) if self.version != *version => {}
                _ => self.field(name, kind)?,
            }
        }
        let tag_count = if self.is_flexible {
            self.input.varint()?
        } else {
            0
        };
        for _ in 0..tag_count {
            let (tag, size) = (self.input.varint()?, self.input.varint()?);
            let tagged = Input(self.input.take(size)?);
            let has_tag = |it: &&Field| matches!(it.1, Type::Tagged(known, _) if known == tag);
            if let Some((name, kind)) = fields.iter().find(has_tag) {
                let rest = std::mem::replace(&mut self.input, tagged);
                self.field(name, kind)?;
                self.input = rest;
            }
        }
        Ok(())
    }

    fn field(&mut self, name: &str, kind: &Type) -> Result<()> {
        self.out.key(name)?;
        self.value(kind).with_context(|| format!("field {name}"))
    }

    fn value(&mut self, kind: &Type) -> Result<()> {
        let (input, out) = (&mut self.input, &mut self.out);
        match kind {
            Type::I8 => out.value(i8::from_be_bytes(input.array()?)),
            Type::I16 => out.value(i16::from_be_bytes(input.array()?)),
            Type::U16 => out.value(u16::from_be_bytes(input.array()?)),
            Type::I32 => out.value(i32::from_be_bytes(input.array()?)),
            Type::I64 => out.value(i64::from_be_bytes(input.array()?)),
            Type::Uuid => out.value(BASE64_URL_SAFE_NO_PAD.encode(input.array::<16>()?)),
            Type::Since(_, inner) | Type::Only(_, inner) | Type::Tagged(_, inner) => {
                self.value(inner)
            }
            Type::Nullable(inner) => match input.array()? {
                [1] => self.value(inner),
                _ => out.raw("null"),
            },
            Type::Struct(fields) => {
                out.open("{")?;
                self.fields(fields)?;
                self.out.close()
            }
            _ => self.sized(kind),
        }
    }

    /// Reads a value that starts with its length.
    fn sized(&mut self, kind: &Type) -> Result<()> {
        let length = match kind {
            _ if self.is_flexible => (self.input.varint()? as i64).wrapping_sub(1),
            Type::Text | Type::Protocol => i16::from_be_bytes(self.input.array()?).into(),
            _ => i32::from_be_bytes(self.input.array()?).into(),
        };
        match kind {
            _ if length < 0 => self.out.raw("null"),
            Type::Text => self.out.value(self.input.text(length)?),
            Type::Protocol => {
                let name = self.input.text(length)?;
                self.is_consumer_protocol = name == "consumer";
                self.out.value(name)
            }
            Type::Array(item) => {
                self.out.open("[")?;
                (0..length).try_for_each(|_| self.value(item))?;
                self.out.close()
            }
            Type::Consumer(fields) if self.is_consumer_protocol => {
                let bytes = self.input.take(length)?;
                match Reader::new(bytes).and_then(|it| it.finish(fields)) {
                    Ok(json) => self.out.raw(&json),
                    // The coordinator stores whatever a client sends.
                    Err(_) => self.out.base64(bytes),
                }
            }
            _ => self.out.base64(self.input.take(length)?),
        }
    }
}
