//! A registry's schema in compiled form, and Confluent's framing of the data that uses it.

use std::fmt;

use anyhow::{Context, Result};
use prost_reflect::FileDescriptor;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::avro::{self, AvroSchema};
use super::format::Format;
use super::json::{Json, JsonWriter};
use super::protobuf;
use super::wire::Input;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum SchemaType {
    #[default]
    Avro,
    Protobuf,
    Json,
}

impl SchemaType {
    pub(crate) fn format(self) -> Format {
        match self {
            SchemaType::Avro => Format::Avro,
            SchemaType::Protobuf => Format::Protobuf,
            SchemaType::Json => Format::JsonSchema,
        }
    }
}

/// A schema as the registry returns it.
#[derive(Deserialize, Serialize)]
pub(crate) struct Definition {
    #[serde(default, alias = "schemaType")]
    pub(crate) schema_type: SchemaType,
    pub(crate) schema: String,
    pub(crate) references: Option<Vec<Reference>>,
}

#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct Reference {
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) version: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SchemaId {
    Number(i32),
    Guid(Uuid),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaId::Number(id) => write!(f, "schema {id}"),
            SchemaId::Guid(guid) => write!(f, "schema {guid}"),
        }
    }
}

/// Data with the ID of its schema, which is in a prefix or in a record header.
pub(super) struct Frame<'a> {
    pub(super) id: SchemaId,
    /// What follows the ID in the header.
    header: Option<&'a [u8]>,
    data: &'a [u8],
}

impl<'a> Frame<'a> {
    pub(super) fn find(bytes: &'a [u8], header: Option<&'a [u8]>) -> Option<Frame<'a>> {
        let mut input = Input(header.unwrap_or(bytes));
        let id = match input.array().ok()? {
            [0] => match i32::from_be_bytes(input.array().ok()?) {
                id @ 1.. => SchemaId::Number(id),
                _ => return None,
            },
            [1] if header.is_some() => SchemaId::Guid(Uuid::from_bytes(input.array().ok()?)),
            _ => return None,
        };
        let data = if header.is_some() { bytes } else { input.0 };
        let header = header.map(|_| input.0);
        Some(Frame { id, header, data })
    }

    /// Returns the message indexes and the message.
    pub(super) fn split_protobuf(&self) -> Result<(Vec<i64>, &'a [u8])> {
        let mut input = Input(self.header.unwrap_or(self.data));
        let indexes = protobuf::read_indexes(&mut input)?;
        Ok((indexes, self.header.map_or(input.0, |_| self.data)))
    }
}

pub(crate) struct Schema {
    compiled: Compiled,
    pub(super) format: Format,
    /// Of its text, including references.
    pub(super) size: usize,
    /// Whether its ID could stand for another schema, in another context of the registry.
    pub(super) is_ambiguous: bool,
}

enum Compiled {
    Avro(Box<AvroSchema>),
    Protobuf(FileDescriptor),
    Json,
}

impl Schema {
    /// `imports` has the name and the text of each reference, after those that it uses itself.
    pub(crate) fn compile(
        schema_type: SchemaType,
        text: &str,
        imports: &[(String, String)],
    ) -> Result<Schema> {
        let texts = imports.iter().map(|it| it.1.as_str()).chain([text]);
        Ok(Schema {
            size: texts.clone().map(str::len).sum(),
            format: schema_type.format(),
            is_ambiguous: false,
            compiled: match schema_type {
                SchemaType::Avro => Compiled::Avro(Box::new(AvroSchema::parse(texts)?)),
                SchemaType::Protobuf => Compiled::Protobuf(protobuf::compile(text, imports)?),
                SchemaType::Json => Compiled::Json,
            },
        })
    }

    pub(super) fn decode(&self, frame: &Frame<'_>, out: JsonWriter) -> Result<Json> {
        match &self.compiled {
            Compiled::Avro(schema) => avro::decode(schema, frame.data, out),
            Compiled::Protobuf(file) => {
                let (indexes, data) = frame.split_protobuf()?;
                protobuf::decode(&protobuf::message_at(file, &indexes)?, data, out)
            }
            Compiled::Json => {
                let text = str::from_utf8(frame.data)?;
                serde_json::from_str::<IgnoredAny>(text)?;
                Ok(text.to_owned().into())
            }
        }
    }

    /// Returns the data with its prefix. Protobuf's `message_type` is the first one by default.
    pub(crate) fn encode(
        &self,
        id: i32,
        message_type: Option<&str>,
        json: &str,
    ) -> Result<Vec<u8>> {
        let mut out = vec![0];
        out.extend(id.to_be_bytes());
        match &self.compiled {
            Compiled::Avro(schema) => out.extend(avro::encode(schema, json)?),
            Compiled::Protobuf(file) => {
                let message = match message_type {
                    None => protobuf::message_at(file, &[0])?,
                    Some(name) => (file.parent_pool().get_message_by_name(name))
                        .filter(|it| it.parent_file() == *file && !it.is_map_entry())
                        .with_context(|| format!("no message type has the full name {name}"))?,
                };
                protobuf::put_indexes(&mut out, &message);
                out.extend(protobuf::encode(&message, json)?);
            }
            Compiled::Json => {
                serde_json::from_str::<IgnoredAny>(json)?;
                out.extend(json.as_bytes());
            }
        }
        Ok(out)
    }
}
