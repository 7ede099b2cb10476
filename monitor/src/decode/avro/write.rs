//! Converts JSON, as `read` writes it, to Avro data. It works on text to keep decimals exact.

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow, bail, ensure};
use apache_avro::schema::{
    DecimalSchema, InnerDecimalSchema, RecordField, RecordSchema, UuidSchema,
};
use apache_avro::{BigDecimal, Decimal, Schema, Uuid};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::schema::{AvroSchema, DECIMAL_SIZE_MAX, DEFAULT};
use super::time;
use crate::decode::json::check_depth;
use crate::decode::wire::put_zigzag;

/// Bounds the bytes of JSON examined, because nested unions can take exponential time.
const WORK_MAX: usize = 64 << 20;
const WORK_PER_VALUE: usize = 128;

type Object<'a> = BTreeMap<String, &'a RawValue>;

pub(in crate::decode) fn encode(schema: &AvroSchema, json: &str) -> Result<Vec<u8>> {
    if matches!(schema.root, Schema::Bytes) {
        return binary(json, false);
    }
    let mut writer = Writer {
        schema,
        out: Vec::new(),
        work: 0,
        is_default: false,
    };
    writer.value(
        &schema.root,
        serde_json::from_str::<&RawValue>(json)?.get(),
        0,
    )?;
    Ok(writer.out)
}

struct Writer<'a> {
    schema: &'a AvroSchema,
    out: Vec<u8>,
    work: usize,
    /// Whether the JSON is a field's default, in which each character stands for one byte.
    is_default: bool,
}

impl Writer<'_> {
    fn value(&mut self, schema: &Schema, json: &str, depth: usize) -> Result<()> {
        check_depth(depth)?;
        self.work += json.len() + WORK_PER_VALUE;
        ensure!(self.work <= WORK_MAX, "the value is too complex");
        match schema {
            Schema::Ref { name } => self.value(self.schema.named(name)?, json, depth)?,
            Schema::Union(union) => self.branch(union.variants(), json, depth)?,
            Schema::Record(record) => self.record(record, json, depth + 1)?,
            Schema::Array(array) => {
                let items: Vec<&RawValue> = parse(json, "an array")?;
                put_zigzag(&mut self.out, items.len() as i64);
                for item in &items {
                    self.value(&array.items, item.get(), depth + 1)?;
                }
                self.out.extend((!items.is_empty()).then_some(0));
            }
            Schema::Map(map) => {
                let entries: Object<'_> = parse(json, "an object")?;
                put_zigzag(&mut self.out, entries.len() as i64);
                for (key, item) in &entries {
                    put_bytes(&mut self.out, key.as_bytes());
                    self.value(&map.types, item.get(), depth + 1)?;
                }
                self.out.extend((!entries.is_empty()).then_some(0));
            }
            _ => scalar(&mut self.out, schema, json, self.is_default)?,
        }
        Ok(())
    }

    /// Writes the first branch of a union that accepts the value.
    fn branch(&mut self, branches: &[Schema], json: &str, depth: usize) -> Result<()> {
        let (start, mut cause) = (self.out.len(), None);
        for (index, branch) in (0..).zip(branches) {
            put_zigzag(&mut self.out, index);
            match self.value(branch, json, depth) {
                Ok(()) => return Ok(()),
                Err(_) if matches!(branch, Schema::Null) => {}
                Err(error) => cause = Some(error),
            }
            self.out.truncate(start);
        }
        Err(cause.unwrap_or_else(|| anyhow!("expected null")))
    }

    fn record(&mut self, record: &RecordSchema, json: &str, depth: usize) -> Result<()> {
        let mut given: Object<'_> = parse(json, "an object")?;
        for field in &record.fields {
            let written = match given.remove(&field.name) {
                Some(value) => self.value(&field.schema, value.get(), depth),
                None => self.omitted(field, depth),
            };
            written.with_context(|| format!("field {}", field.name))?;
        }
        match given.keys().next() {
            Some(name) => bail!("{} has no field {name}", record.name),
            None => Ok(()),
        }
    }

    fn omitted(&mut self, field: &RecordField, depth: usize) -> Result<()> {
        let default = field.custom_attributes.get(DEFAULT);
        let default = default.context("it is missing and has no default")?;
        let outer = std::mem::replace(&mut self.is_default, true);
        let written = self.value(&field.schema, &default.to_string(), depth);
        self.is_default = outer;
        written.context("its default is invalid")
    }
}

fn scalar(out: &mut Vec<u8>, schema: &Schema, json: &str, is_default: bool) -> Result<()> {
    let string = || parse::<String>(json, "a string");
    let uuid = || parse::<Uuid>(json, "a UUID");
    match schema {
        Schema::Null => parse::<()>(json, "null")?,
        Schema::Boolean => out.push(parse::<bool>(json, "true or false")?.into()),
        Schema::Int => put_zigzag(out, parse::<i32>(json, "a 32-bit integer")?.into()),
        Schema::Long => put_zigzag(out, parse(json, "a 64-bit integer")?),
        Schema::Float => out.extend((float(json)? as f32).to_le_bytes()),
        Schema::Double => out.extend(float(json)?.to_le_bytes()),
        Schema::String => put_bytes(out, string()?.as_bytes()),
        Schema::Bytes => put_bytes(out, &binary(json, is_default)?),
        Schema::Fixed(fixed) | Schema::Duration(fixed) => {
            let bytes = binary(json, is_default)?;
            ensure!(bytes.len() == fixed.size, "expected {} bytes", fixed.size);
            out.extend(bytes);
        }
        Schema::Uuid(UuidSchema::String) => put_bytes(out, uuid()?.to_string().as_bytes()),
        Schema::Uuid(UuidSchema::Bytes) => put_bytes(out, uuid()?.as_bytes()),
        Schema::Uuid(UuidSchema::Fixed(_)) => out.extend(uuid()?.as_bytes()),
        Schema::Enum(it) => {
            let symbol = string()?;
            let index = it.symbols.iter().position(|it| *it == symbol);
            let index = index.with_context(|| format!("{} has no symbol {symbol}", it.name))?;
            put_zigzag(out, index as i64);
        }
        Schema::Decimal(it) if is_default => {
            let unscaled = Decimal::new(binary(json, true)?)?.into();
            put_decimal(out, it, &BigDecimal::new(unscaled, it.scale.try_into()?))?;
        }
        Schema::Decimal(it) => put_decimal(out, it, &decimal(json)?)?,
        Schema::BigDecimal => {
            let ((unscaled, scale), mut inner) =
                (decimal(json)?.into_bigint_and_exponent(), vec![]);
            put_bytes(&mut inner, &unscaled.to_signed_bytes_be());
            put_zigzag(&mut inner, scale);
            put_bytes(out, &inner);
        }
        // The logical types of time.
        _ => {
            let is_long = !matches!(schema, Schema::Date | Schema::TimeMillis);
            let number = (json.parse().ok()).or_else(|| time::parse(schema, &string().ok()?));
            let number = number.filter(|it| is_long || i32::try_from(*it).is_ok());
            put_zigzag(
                out,
                number.with_context(|| format!("expected a {schema} in ISO 8601"))?,
            );
        }
    }
    Ok(())
}

fn parse<'a, T: Deserialize<'a>>(json: &'a str, expected: &str) -> Result<T> {
    serde_json::from_str(json).map_err(|_| anyhow!("expected {expected}"))
}

fn float(json: &str) -> Result<f64> {
    let text = match json {
        "\"NaN\"" | "\"Infinity\"" | "\"-Infinity\"" => json.trim_matches('"'),
        _ => json,
    };
    text.parse().ok().context("expected a number")
}

fn binary(json: &str, is_default: bool) -> Result<Vec<u8>> {
    let text: String = parse(json, "a Base64 string")?;
    if is_default {
        return Ok(text.chars().map(u8::try_from).collect::<Result<_, _>>()?);
    }
    BASE64_STANDARD.decode(text).context("expected Base64")
}

fn decimal(json: &str) -> Result<BigDecimal> {
    ensure!(json.len() <= DECIMAL_SIZE_MAX, "the decimal is too long");
    let number: BigDecimal = json.parse().ok().context("expected a number")?;
    let scale = number.fractional_digit_count().unsigned_abs() as usize;
    ensure!(scale <= DECIMAL_SIZE_MAX, "the exponent is too large");
    Ok(number)
}

fn put_decimal(out: &mut Vec<u8>, schema: &DecimalSchema, number: &BigDecimal) -> Result<()> {
    let (precision, scale) = (schema.precision.get(), schema.scale);
    ensure!(scale <= DECIMAL_SIZE_MAX, "the scale is too large");
    let scaled = number.with_scale(scale as i64);
    ensure!(
        scaled == *number && scaled.digits() <= precision as u64,
        "expected at most {precision} digits, {scale} of them after the point"
    );
    let bytes = scaled.into_bigint_and_exponent().0.to_signed_bytes_be();
    match &schema.inner {
        InnerDecimalSchema::Bytes => put_bytes(out, &bytes),
        InnerDecimalSchema::Fixed(fixed) => {
            let fits = (bytes.len()..=DECIMAL_SIZE_MAX).contains(&fixed.size);
            ensure!(fits, "cannot write the decimal in {} bytes", fixed.size);
            let sign = if bytes.first() >= Some(&0x80) {
                0xff
            } else {
                0
            };
            out.resize(out.len() + fixed.size - bytes.len(), sign);
            out.extend(bytes);
        }
    }
    Ok(())
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_zigzag(out, bytes.len() as i64);
    out.extend_from_slice(bytes);
}
