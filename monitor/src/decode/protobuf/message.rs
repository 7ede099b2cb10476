//! Converts between Protobuf messages and JSON.
//!
//! The JSON differs from Protobuf's canonical form to suit filters and SQL: fields keep their names
//! and default values, 64-bit integers are numbers, maps are sorted, and an `Any` of an unknown
//! type is not an error.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail, ensure};
use prost_reflect::prost::Message;
use prost_reflect::prost_types::Any;
use prost_reflect::{
    DynamicMessage, Kind, MapKey, MessageDescriptor, ReflectMessage, SerializeOptions, Value,
};

use crate::decode::json::{JsonWriter, check_depth};
use crate::decode::wire::Input;

/// Bounds a `DynamicMessage`, which can be hundreds of times larger than its encoding.
const MEMORY_MAX: usize = 32 << 20;
const MEMORY_PER_MESSAGE: usize = 512;
const MEMORY_PER_VALUE: usize = size_of::<Value>();

pub(in crate::decode) fn decode(descriptor: &MessageDescriptor, bytes: &[u8]) -> Result<String> {
    let mut reader = Reader::default();
    let message = reader.parse(descriptor, bytes)?;
    reader.message(&message)?;
    reader.out.finish()
}

pub(in crate::decode) fn encode(descriptor: &MessageDescriptor, json: &str) -> Result<Vec<u8>> {
    let mut deserializer = serde_json::Deserializer::from_str(json);
    let message = DynamicMessage::deserialize(descriptor.clone(), &mut deserializer)?;
    deserializer.end()?;
    Ok(message.encode_to_vec())
}

#[derive(Default)]
struct Reader {
    out: JsonWriter,
    memory: usize,
}

impl Reader {
    fn parse(&mut self, descriptor: &MessageDescriptor, bytes: &[u8]) -> Result<DynamicMessage> {
        self.measure(Some(descriptor), &mut Input(bytes), 1)?;
        Ok(DynamicMessage::decode(descriptor.clone(), bytes)?)
    }

    /// Estimates the memory of a message or a group before it is allocated.
    fn measure(
        &mut self,
        descriptor: Option<&MessageDescriptor>,
        input: &mut Input<'_>,
        depth: usize,
    ) -> Result<()> {
        check_depth(depth)?;
        self.memory += MEMORY_PER_MESSAGE;
        while !input.0.is_empty() {
            let tag = input.varint()?;
            let number = (tag >> 3) as u32;
            let kind = descriptor.and_then(|it| match it.get_field(number) {
                Some(field) => Some(field.kind()),
                None => Some(it.get_extension(number)?.kind()),
            });
            match tag & 7 {
                0 => _ = input.varint()?,
                1 => _ = input.array::<8>()?,
                2 => {
                    let size = input.varint()?;
                    let bytes = input.take(size)?;
                    match kind {
                        Some(Kind::Message(it)) => {
                            self.measure(Some(&it), &mut Input(bytes), depth + 1)?;
                        }
                        None | Some(Kind::String | Kind::Bytes) => self.memory += bytes.len(),
                        Some(packed) => self.memory += count(&packed, bytes) * MEMORY_PER_VALUE,
                    }
                }
                3 => self.measure(kind.as_ref().and_then(Kind::as_message), input, depth + 1)?,
                4 => break,
                5 => _ = input.array::<4>()?,
                other => bail!("field {number} has the invalid wire type {other}"),
            }
            self.memory += MEMORY_PER_VALUE;
            ensure!(
                self.memory <= MEMORY_MAX,
                "the message needs more than 32 MiB of memory"
            );
        }
        Ok(())
    }

    fn message(&mut self, message: &DynamicMessage) -> Result<()> {
        let descriptor = message.descriptor();
        if descriptor.full_name() == "google.protobuf.Any" {
            return self.any(message);
        }
        if has_own_json(&descriptor) {
            let options = SerializeOptions::new().stringify_64_bit_integers(false);
            let value = message.serialize_with_options(serde_json::value::Serializer, &options)?;
            return self.out.value(value);
        }
        self.out.open("{")?;
        self.fields(message)?;
        self.out.close("}")
    }

    fn fields(&mut self, message: &DynamicMessage) -> Result<()> {
        for field in message.descriptor().fields() {
            if !field.supports_presence() || message.has_field(&field) {
                self.out.key(field.name())?;
                self.value(&message.get_field(&field), &field.kind())?;
            }
        }
        for (extension, value) in message.extensions() {
            self.out.key(extension.json_name())?;
            self.value(value, &extension.kind())?;
        }
        let unknown: BTreeSet<u32> = message.unknown_fields().map(|it| it.number()).collect();
        if !unknown.is_empty() {
            self.out.key("@unknown_fields")?.value(unknown)?;
        }
        Ok(())
    }

    fn any(&mut self, message: &DynamicMessage) -> Result<()> {
        let any: Any = message.transcode_to()?;
        let name = any.type_url.rsplit('/').next().unwrap_or_default();
        self.out.open("{")?;
        self.out.key("@type")?.value(&any.type_url)?;
        match message.descriptor().parent_pool().get_message_by_name(name) {
            // The bytes are omitted, because masking could not find the fields in them.
            None => self.out.key("@unknown_bytes")?.value(any.value.len())?,
            Some(descriptor) => {
                let inner = self.parse(&descriptor, &any.value)?;
                if has_own_json(&descriptor) {
                    self.out.key("value")?;
                    self.message(&inner)?;
                } else {
                    self.fields(&inner)?;
                }
            }
        }
        self.out.close("}")
    }

    fn value(&mut self, value: &Value, kind: &Kind) -> Result<()> {
        match value {
            Value::Bool(it) => self.out.value(it),
            Value::I32(it) => self.out.value(it),
            Value::I64(it) => self.out.value(it),
            Value::U32(it) => self.out.value(it),
            Value::U64(it) => self.out.value(it),
            Value::F32(it) => self.out.float(*it),
            Value::F64(it) => self.out.float(*it),
            Value::String(it) => self.out.value(it),
            Value::Bytes(it) => self.out.base64(it),
            Value::EnumNumber(number) => {
                match kind.as_enum().and_then(|it| it.get_value(*number)) {
                    Some(symbol) => self.out.value(symbol.name()),
                    None => self.out.value(number),
                }
            }
            Value::Message(it) => self.message(it),
            Value::List(items) => {
                self.out.open("[")?;
                items.iter().try_for_each(|it| self.value(it, kind))?;
                self.out.close("]")
            }
            Value::Map(entries) => {
                let inner = kind
                    .as_message()
                    .map(|it| it.map_entry_value_field().kind());
                self.out.open("{")?;
                for (key, value) in BTreeMap::from_iter(entries) {
                    self.out.key(&key_text(key))?;
                    self.value(value, inner.as_ref().unwrap_or(kind))?;
                }
                self.out.close("}")
            }
        }
    }
}

/// Counts the values of a packed field.
fn count(kind: &Kind, bytes: &[u8]) -> usize {
    match kind {
        Kind::Double | Kind::Fixed64 | Kind::Sfixed64 => bytes.len() / 8,
        Kind::Float | Kind::Fixed32 | Kind::Sfixed32 => bytes.len() / 4,
        _ => bytes.iter().filter(|byte| **byte < 0x80).count(),
    }
}

/// Returns whether a type is one of the well-known types with a special form in JSON.
fn has_own_json(descriptor: &MessageDescriptor) -> bool {
    const NAMES: [&str; 16] = [
        "Any",
        "Timestamp",
        "Duration",
        "FieldMask",
        "Struct",
        "Value",
        "ListValue",
        "BoolValue",
        "BytesValue",
        "StringValue",
        "FloatValue",
        "DoubleValue",
        "Int32Value",
        "Int64Value",
        "UInt32Value",
        "UInt64Value",
    ];
    let name = descriptor.full_name().strip_prefix("google.protobuf.");
    name.is_some_and(|name| NAMES.contains(&name))
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(it) => it.to_string(),
        MapKey::I32(it) => it.to_string(),
        MapKey::I64(it) => it.to_string(),
        MapKey::U32(it) => it.to_string(),
        MapKey::U64(it) => it.to_string(),
        MapKey::String(it) => it.clone(),
    }
}
