//! The formats of keys and values, as detected and as chosen by users.

use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default)]
pub(crate) enum Decoding {
    /// Text, or bytes of no known format.
    #[default]
    Plain,
    Decoded(Decoded),
    /// The reason, which can quote the record.
    Failed(String),
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Decoded {
    pub(crate) format: Format,
    pub(crate) schema_id: Option<i32>,
    /// JSON, except that a single string or UUID has no quotes.
    pub(crate) text: String,
    /// The full name of the Avro type or the Protobuf message.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub(crate) type_name: Option<String>,
    /// Why the data is only partly decoded. It can quote the record.
    #[serde(skip)]
    pub(crate) problem: Option<String>,
    /// Whether the writer's schema could be another one with the same ID.
    #[serde(skip)]
    pub(crate) is_ambiguous: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Format {
    Avro,
    Protobuf,
    JsonSchema,
    Int32,
    Int64,
    Uuid,
    ConsumerOffsets,
}

impl Format {
    pub(crate) fn label(self) -> &'static str {
        match self {
            Format::Avro => "Avro",
            Format::Protobuf => "Protobuf",
            Format::JsonSchema => "JSON Schema",
            Format::Int32 => "Int32",
            Format::Int64 => "Int64",
            Format::Uuid => "UUID",
            Format::ConsumerOffsets => "Kafka",
        }
    }
}

/// How to read a topic's keys or values. Its text is used in forms and in the database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) enum Choice {
    #[default]
    Auto,
    Raw,
    Registry,
    Int32,
    Int64,
    Uuid,
    /// The full name of a message type in the cluster's `protobuf_paths`.
    Protobuf(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct TopicFormat {
    pub(crate) key: Choice,
    pub(crate) value: Choice,
}

impl Choice {
    pub(super) const BUILT_IN: [Choice; 6] = [
        Choice::Auto,
        Choice::Raw,
        Choice::Registry,
        Choice::Int32,
        Choice::Int64,
        Choice::Uuid,
    ];
}

impl fmt::Display for Choice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Choice::Auto => "auto",
            Choice::Raw => "raw",
            Choice::Registry => "registry",
            Choice::Int32 => "int32",
            Choice::Int64 => "int64",
            Choice::Uuid => "uuid",
            Choice::Protobuf(name) => return write!(f, "protobuf:{name}"),
        })
    }
}

impl TryFrom<String> for Choice {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Choice, &'static str> {
        if let Some(name) = text.strip_prefix("protobuf:") {
            return Ok(Choice::Protobuf(name.to_owned()));
        }
        let found = Choice::BUILT_IN
            .into_iter()
            .find(|it| it.to_string() == text);
        found.ok_or("expected auto, raw, registry, int32, int64, uuid or protobuf:TYPE")
    }
}

impl From<Choice> for String {
    fn from(choice: Choice) -> String {
        choice.to_string()
    }
}
