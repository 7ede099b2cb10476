//! Converts Protobuf messages to JSON.
//!
//! The JSON differs from Protobuf's canonical form to suit filters and SQL: fields keep their names
//! and default values, 64-bit integers and decimals are numbers, and maps are sorted. Malformed
//! data is reported to the writer, and only a limit is an error.

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};

use super::fields::{Encoded, Fields, Shape, last_bytes, last_number, read_value};
use super::relax::declared_name;
use super::special::{Special, content_type};
use crate::decode::decimal;
use crate::decode::json::{Json, JsonWriter, check_depth};
use crate::decode::wire::{Input, unzigzag};

/// These bound the time and the memory for one key or value.
const MESSAGES_MAX: usize = 100_000;
const FIELDS_MAX: usize = 1_000_000;
/// Bounds a [`Special::Text`], whose `DynamicMessage` is much larger than its encoding.
const TEXT_SIZE_MAX: usize = 64 << 10;

pub(in crate::decode) fn decode(
    message: &MessageDescriptor,
    bytes: &[u8],
    out: JsonWriter,
) -> Result<Json> {
    let mut reader = Reader {
        out,
        message_count: 0,
        field_count: 0,
        depth: 0,
    };
    reader.message(message, &[Encoded::Bytes(bytes)])?;
    match reader.out.into_json(Some(message.full_name()))? {
        Json {
            text,
            problem: Some(problem),
            ..
        } if text == "{}" => bail!(problem),
        json => Ok(json),
    }
}

struct Reader {
    out: JsonWriter,
    message_count: usize,
    field_count: usize,
    depth: usize,
}

impl Reader {
    /// Merges the occurrences of a message.
    fn split<'a>(
        &mut self,
        message: &MessageDescriptor,
        values: &[Encoded<'a>],
    ) -> Result<Fields<'a>> {
        self.message_count += 1;
        ensure!(
            self.message_count <= MESSAGES_MAX,
            "the data has more than {MESSAGES_MAX} messages"
        );
        let mut fields = Fields::default();
        for value in values {
            let mut input = Input(last_bytes(&[*value]));
            while !input.0.is_empty() && !fields.is_incomplete {
                self.field_count += 1;
                ensure!(
                    self.field_count <= FIELDS_MAX,
                    "the data has more than {FIELDS_MAX} fields"
                );
                if let Err(error) = fields.read(message, &mut input) {
                    self.out.report(error);
                    fields.is_incomplete = true;
                }
            }
        }
        if let Some(number) = fields.mismatched.first() {
            let name = message.name();
            self.out
                .report(format_args!("field {number} of {name} has another type"));
        }
        Ok(fields)
    }

    fn message(&mut self, message: &MessageDescriptor, values: &[Encoded<'_>]) -> Result<()> {
        // Each level of a `Struct` is two messages.
        self.depth += 1;
        check_depth(self.depth / 2)?;
        let fields = self.split(message, values)?;
        if !(fields.is_exact() && self.special(message, &fields, values)?) {
            self.out.open("{")?;
            if Special::of(message) == Some(Special::Any) {
                self.any(message, &fields)?;
            } else {
                self.fields(message, &fields)?;
            }
            self.out.close()?;
        }
        self.depth -= 1;
        Ok(())
    }

    /// Writes a type's special form. Returns false if it has none, or the value does not fit it.
    fn special(
        &mut self,
        message: &MessageDescriptor,
        fields: &Fields<'_>,
        values: &[Encoded<'_>],
    ) -> Result<bool> {
        let field = |number| message.get_field(number);
        let written = match Special::of(message) {
            None | Some(Special::Any) => None,
            Some(Special::Text) => text(message, values).map(|it| self.out.value(it)),
            Some(Special::Wrapper) => field(1).map(|it| self.field(&(&it).into(), fields.get(1))),
            Some(Special::Value) => match fields.known.first_key_value() {
                None | Some((1, _)) => Some(self.out.raw("null")),
                Some((number, set)) => field(*number).map(|it| self.field(&(&it).into(), set)),
            },
            Some(Special::Decimal { .. }) if self.out.keeps_decimal_fields => None,
            Some(Special::Decimal { unscaled, scale }) => {
                let scale = last_number(fields.get(scale)) as i32;
                let number = decimal::format(last_bytes(fields.get(unscaled)), scale.into());
                number.ok().map(|it| self.out.raw(&it))
            }
        };
        Ok(written.transpose()?.is_some())
    }

    fn fields(&mut self, message: &MessageDescriptor, fields: &Fields<'_>) -> Result<()> {
        for field in message.fields() {
            let values = fields.get(field.number());
            // A default must not stand in for a value that could not be read.
            let is_unread = fields.is_incomplete || fields.mismatched.contains(&field.number());
            if !values.is_empty() || !(field.supports_presence() || is_unread) {
                self.out.key(declared_name(field.name()))?;
                self.field(&(&field).into(), values)?;
            }
        }
        for (number, values) in &fields.known {
            if let Some(extension) = message.get_extension(*number) {
                self.out.key(extension.json_name())?;
                self.field(&(&extension).into(), values)?;
            }
        }
        if !fields.unknown.is_empty() {
            self.out.key("@unknown_fields")?.value(&fields.unknown)?;
        }
        Ok(())
    }

    fn any(&mut self, any: &MessageDescriptor, fields: &Fields<'_>) -> Result<()> {
        let url = self.out.text(last_bytes(fields.get(1)));
        let bytes = last_bytes(fields.get(2));
        self.out.key("@type")?.value(&url)?;
        match content_type(any, &url) {
            // The bytes are omitted, because masking could not find the fields in them.
            None => self.out.key("@unknown_bytes")?.value(bytes.len()),
            Some(message) if Special::is_well_known(&message) => {
                self.out.key("value")?;
                self.message(&message, &[Encoded::Bytes(bytes)])
            }
            Some(message) => {
                let fields = self.split(&message, &[Encoded::Bytes(bytes)])?;
                self.fields(&message, &fields)
            }
        }
    }

    fn field(&mut self, shape: &Shape, values: &[Encoded<'_>]) -> Result<()> {
        match &shape.kind {
            Kind::Message(entry) if shape.is_map => self.map(entry, values),
            kind if shape.is_list => {
                self.out.open("[")?;
                for value in values {
                    match value {
                        Encoded::Bytes(bytes) if shape.is_packable() => {
                            self.packed(shape, bytes)?
                        }
                        _ => self.single(kind, &[*value])?,
                    }
                }
                self.out.close()
            }
            kind => self.single(kind, values),
        }
    }

    fn packed(&mut self, shape: &Shape, bytes: &[u8]) -> Result<()> {
        let mut input = Input(bytes);
        while !input.0.is_empty() {
            match read_value(&mut input, shape.wire_type(), 0) {
                Ok(value) => self.single(&shape.kind, &[value])?,
                Err(error) => return self.out.invalid(error),
            }
        }
        Ok(())
    }

    fn map(&mut self, entry: &MessageDescriptor, values: &[Encoded<'_>]) -> Result<()> {
        let (key_kind, mut sorted) = (entry.map_entry_key_field().kind(), BTreeMap::new());
        for value in values {
            let mut fields = self.split(entry, &[*value])?;
            if fields.is_incomplete || !fields.mismatched.is_empty() {
                continue;
            }
            let number = integer(&key_kind, last_number(fields.get(1)));
            let key = match key_kind {
                Kind::String => self.out.text(last_bytes(fields.get(1))).into_owned(),
                Kind::Bool => (number != 0).to_string(),
                _ => number.to_string(),
            };
            sorted.insert((number, key), fields.known.remove(&2).unwrap_or_default());
        }
        self.out.open("{")?;
        for ((_, key), values) in sorted {
            self.out.key(&key)?;
            self.single(&entry.map_entry_value_field().kind(), &values)?;
        }
        self.out.close()
    }

    /// Writes the default value if there are no `values`.
    fn single(&mut self, kind: &Kind, values: &[Encoded<'_>]) -> Result<()> {
        let number = last_number(values);
        match kind {
            Kind::Message(message) => self.message(message, values),
            Kind::String => self.out.string(last_bytes(values)),
            Kind::Bytes => self.out.base64(last_bytes(values)),
            Kind::Bool => self.out.value(number != 0),
            Kind::Float => self.out.float(f32::from_bits(number as u32)),
            Kind::Double => self.out.float(f64::from_bits(number)),
            Kind::Enum(it) => match it.get_value(number as i32) {
                Some(symbol) => self.out.value(declared_name(symbol.name())),
                None => self.out.value(number as i32),
            },
            _ => self.out.value(integer(kind, number)),
        }
    }
}

fn integer(kind: &Kind, number: u64) -> i128 {
    match kind {
        Kind::Bool => (number != 0).into(),
        Kind::Int32 | Kind::Sfixed32 => (number as i32).into(),
        Kind::Int64 | Kind::Sfixed64 => (number as i64).into(),
        Kind::Uint32 => (number as u32).into(),
        Kind::Sint32 => unzigzag((number as u32).into()).into(),
        Kind::Sint64 => unzigzag(number).into(),
        _ => number.into(),
    }
}

/// Returns `None` for a value without a canonical text, such as a timestamp after the year 9999.
fn text(message: &MessageDescriptor, values: &[Encoded<'_>]) -> Option<serde_json::Value> {
    let bytes: Vec<u8> = values.chunks(1).flat_map(last_bytes).copied().collect();
    if bytes.len() > TEXT_SIZE_MAX {
        return None;
    }
    serde_json::to_value(DynamicMessage::decode(message.clone(), &bytes[..]).ok()?).ok()
}
