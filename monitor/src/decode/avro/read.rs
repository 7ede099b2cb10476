//! Converts Avro data to JSON.

use anyhow::{Context, Result};
use uuid::Uuid;

use super::schema::{AvroSchema, Content, Record, Type};
use super::time;
use crate::decode::decimal;
use crate::decode::json::{Json, JsonWriter};
use crate::decode::wire::Input;

pub(in crate::decode) fn decode(
    schema: &AvroSchema,
    bytes: &[u8],
    out: JsonWriter,
) -> Result<Json> {
    let input = Input(bytes);
    let mut reader = Reader { schema, input, out };
    let root = match &schema.root {
        Type::Binary(None, content) => {
            // Confluent's serializers omit the length if the whole schema is `bytes`.
            reader.binary(*content, bytes)?;
            return reader.out.into_json(None);
        }
        Type::Union(branches) => reader.branch(branches)?,
        other => other,
    };
    if let Err(error) = reader.value(root) {
        reader.out.stop(error)?;
    } else if let Err(error) = reader.input.finish() {
        reader.out.report(error);
    }
    reader.out.into_json(match root {
        Type::Named(name) => Some(name),
        _ => None,
    })
}

/// Every value writes text, so the writer's limits also bound the time and the recursion.
struct Reader<'a> {
    schema: &'a AvroSchema,
    input: Input<'a>,
    out: JsonWriter,
}

impl<'a> Reader<'a> {
    /// Fails only at a limit, or if the position of the next value is unknown.
    fn value(&mut self, schema: &'a Type) -> Result<()> {
        let (input, out) = (&mut self.input, &mut self.out);
        match schema {
            Type::Null => out.raw("null"),
            Type::Boolean => match input.array()? {
                [byte @ (0 | 1)] => out.value(byte == 1),
                _ => out.invalid("a boolean is neither 0 nor 1"),
            },
            Type::Int | Type::Long => out.value(input.zigzag()?),
            Type::Float => out.float(f32::from_le_bytes(input.array()?)),
            Type::Double => out.float(f64::from_le_bytes(input.array()?)),
            Type::String | Type::UuidString => out.string(bytes(input)?),
            Type::Time(it) => {
                let number = input.zigzag()?;
                match time::format(*it, number) {
                    Some(text) => out.value(text),
                    None => out.value(number),
                }
            }
            Type::Binary(size, content) => {
                let bytes = match size {
                    Some(size) => input.take(*size)?,
                    None => bytes(input)?,
                };
                self.binary(*content, bytes)
            }
            Type::Enum(symbols) => {
                let index = input.zigzag()?;
                match symbols.get(index as usize) {
                    Some(symbol) => out.value(symbol),
                    None => out.invalid(format_args!("the enum has no index {index}")),
                }
            }
            Type::Array(items) => self.blocks(items, false),
            Type::Map(values) => self.blocks(values, true),
            Type::Union(branches) => {
                let branch = self.branch(branches)?;
                self.value(branch)
            }
            Type::Record(record) => self.record(record),
            Type::Named(name) => self.value(self.schema.named(name)?),
        }
    }

    fn record(&mut self, record: &'a Record) -> Result<()> {
        if record.is_decimal() && !self.out.keeps_decimal_fields {
            let mut input = Input(self.input.0);
            let scale = input.zigzag()?;
            if let Ok(number) = decimal::format(bytes(&mut input)?, scale) {
                self.input = input;
                return self.out.raw(&number);
            }
        }
        self.out.open("{")?;
        for field in &record.fields {
            self.out.key(&field.name)?;
            self.value(&field.schema)?;
        }
        self.out.close()
    }

    fn blocks(&mut self, items: &'a Type, has_keys: bool) -> Result<()> {
        self.out.open(if has_keys { "{" } else { "[" })?;
        loop {
            let count = self.input.zigzag()?;
            if count == 0 {
                return self.out.close();
            }
            if count < 0 {
                let _block_size = self.input.zigzag()?;
            }
            for _ in 0..count.unsigned_abs() {
                if has_keys {
                    let key = self.out.text(bytes(&mut self.input)?);
                    self.out.key(&key)?;
                }
                self.value(items)?;
            }
        }
    }

    fn branch(&mut self, branches: &'a [Type]) -> Result<&'a Type> {
        let index = self.input.zigzag()?;
        (branches.get(index as usize)).with_context(|| format!("the union has no index {index}"))
    }

    fn binary(&mut self, content: Content, bytes: &[u8]) -> Result<()> {
        let number = match (content, Uuid::from_slice(bytes)) {
            (Content::Uuid, Ok(uuid)) => return self.out.value(uuid),
            (Content::Uuid | Content::Opaque, _) => return self.out.base64(bytes),
            (Content::Decimal { scale, .. }, _) => decimal::format(bytes, scale),
            (Content::BigDecimal, _) => big_decimal(Input(bytes)),
        };
        match number {
            Ok(number) => self.out.raw(&number),
            Err(error) => self.out.invalid(error),
        }
    }
}

fn bytes<'a>(input: &mut Input<'a>) -> Result<&'a [u8]> {
    let size = input.zigzag()?;
    input.take(size)
}

fn big_decimal(mut input: Input<'_>) -> Result<String> {
    decimal::format(bytes(&mut input)?, input.zigzag()?)
}
