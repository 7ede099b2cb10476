//! Converts Avro data to JSON.

use anyhow::{Context, Result, ensure};
use apache_avro::schema::{InnerDecimalSchema, UuidSchema};
use apache_avro::{BigDecimal, Decimal, Schema, Uuid};

use super::schema::{AvroSchema, DECIMAL_SIZE_MAX};
use super::time;
use crate::decode::json::JsonWriter;
use crate::decode::wire::Input;

pub(in crate::decode) fn decode(schema: &AvroSchema, bytes: &[u8]) -> Result<String> {
    let mut reader = Reader {
        schema,
        input: Input(bytes),
        out: JsonWriter::default(),
        field: None,
    };
    if matches!(schema.root, Schema::Bytes) {
        // Confluent's serializers omit the length if the whole schema is `bytes`.
        reader.out.base64(bytes)?;
        return reader.out.finish();
    }
    match (reader.value(&schema.root), reader.field) {
        (Err(error), Some(field)) => return Err(error.context(format!("field {field}"))),
        (result, _) => result?,
    }
    reader.input.finish()?;
    reader.out.finish()
}

/// Every value writes text, so the writer's limits also bound the time and the recursion.
struct Reader<'a> {
    schema: &'a AvroSchema,
    input: Input<'a>,
    out: JsonWriter,
    /// The innermost field that is being read.
    field: Option<&'a str>,
}

impl<'a> Reader<'a> {
    fn value(&mut self, schema: &'a Schema) -> Result<()> {
        match schema {
            Schema::Ref { name } => self.value(self.schema.named(name)?),
            Schema::Union(union) => {
                let branch = self.choose(union.variants())?;
                self.value(branch)
            }
            Schema::Record(record) => {
                let outer = self.field;
                self.out.open("{")?;
                for field in &record.fields {
                    self.field = Some(&field.name);
                    self.out.key(&field.name)?;
                    self.value(&field.schema)?;
                }
                self.field = outer;
                self.out.close("}")
            }
            Schema::Array(array) => {
                self.out.open("[")?;
                self.blocks(&array.items, false)?;
                self.out.close("]")
            }
            Schema::Map(map) => {
                self.out.open("{")?;
                self.blocks(&map.types, true)?;
                self.out.close("}")
            }
            _ => self.scalar(schema),
        }
    }

    fn blocks(&mut self, items: &'a Schema, has_keys: bool) -> Result<()> {
        loop {
            let count = self.input.zigzag()?;
            if count == 0 {
                return Ok(());
            }
            if count < 0 {
                let _block_size = self.input.zigzag()?;
            }
            for _ in 0..count.unsigned_abs() {
                if has_keys {
                    self.out.key(string(&mut self.input)?)?;
                }
                self.value(items)?;
            }
        }
    }

    fn choose<T>(&mut self, choices: &'a [T]) -> Result<&'a T> {
        let index = self.input.zigzag()?;
        let chosen = usize::try_from(index).ok().and_then(|it| choices.get(it));
        chosen.with_context(|| format!("the union or enum has no index {index}"))
    }

    fn scalar(&mut self, schema: &'a Schema) -> Result<()> {
        let (input, out) = (&mut self.input, &mut self.out);
        match schema {
            Schema::Null => out.raw("null"),
            Schema::Boolean => {
                let [byte] = input.array()?;
                ensure!(byte <= 1, "a boolean is neither 0 nor 1");
                out.value(byte == 1)
            }
            Schema::Float => out.float(f32::from_le_bytes(input.array()?)),
            Schema::Double => out.float(f64::from_le_bytes(input.array()?)),
            Schema::Bytes => out.base64(bytes(input)?),
            Schema::Fixed(fixed) | Schema::Duration(fixed) => out.base64(input.take(fixed.size)?),
            Schema::String | Schema::Uuid(UuidSchema::String) => out.value(string(input)?),
            Schema::Uuid(UuidSchema::Bytes) => out.value(Uuid::from_slice(bytes(input)?)?),
            Schema::Uuid(UuidSchema::Fixed(_)) => out.value(Uuid::from_bytes(input.array()?)),
            Schema::Enum(it) => {
                let symbol = self.choose(&it.symbols)?;
                self.out.value(symbol)
            }
            Schema::Decimal(it) => {
                let unscaled = match &it.inner {
                    InnerDecimalSchema::Bytes => bytes(input)?,
                    InnerDecimalSchema::Fixed(fixed) => input.take(fixed.size)?,
                };
                out.raw(&decimal(unscaled, it.scale.try_into()?)?)
            }
            Schema::BigDecimal => {
                let mut inner = Input(bytes(input)?);
                out.raw(&decimal(bytes(&mut inner)?, inner.zigzag()?)?)
            }
            // Integers, and the logical types of time.
            _ => {
                let number = input.zigzag()?;
                match time::format(schema, number) {
                    Some(text) => out.value(text),
                    None => out.value(number),
                }
            }
        }
    }
}

fn bytes<'a>(input: &mut Input<'a>) -> Result<&'a [u8]> {
    let size = input.zigzag()?;
    input.take(size)
}

fn string<'a>(input: &mut Input<'a>) -> Result<&'a str> {
    let size = input.zigzag()?;
    input.text(size)
}

fn decimal(unscaled: &[u8], scale: i64) -> Result<String> {
    ensure!(
        unscaled.len().max(scale.unsigned_abs() as usize) <= DECIMAL_SIZE_MAX,
        "a decimal's size or scale exceeds {DECIMAL_SIZE_MAX}"
    );
    let number = BigDecimal::new(Decimal::new(unscaled)?.into(), scale);
    Ok(number.with_scale(scale.max(0)).to_plain_string())
}
