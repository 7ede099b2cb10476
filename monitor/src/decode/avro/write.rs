//! Converts JSON, as `read` writes it, to Avro data. It works on text to keep decimals exact.

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow, bail, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde_json::value::RawValue;
use uuid::Uuid;

use super::schema::{AvroSchema, Content, Field, Record, Type};
use super::time;
use crate::decode::decimal;
use crate::decode::json::check_depth;
use crate::decode::wire::put_zigzag;

/// Bounds the bytes of JSON examined, because nested unions can take exponential time.
const WORK_MAX: usize = 64 << 20;
const WORK_PER_VALUE: usize = 128;

type Object<'a> = BTreeMap<String, &'a RawValue>;

pub(in crate::decode) fn encode(schema: &AvroSchema, json: &str) -> Result<Vec<u8>> {
    if let Type::Binary(None, content) = schema.root {
        return binary(None, content, json.trim());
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
    fn value(&mut self, schema: &Type, json: &str, depth: usize) -> Result<()> {
        check_depth(depth)?;
        self.work += json.len() + WORK_PER_VALUE;
        ensure!(self.work <= WORK_MAX, "the value is too complex");
        match schema {
            Type::Named(name) => self.value(self.schema.named(name)?, json, depth)?,
            Type::Union(branches) => self.branch(branches, json, depth)?,
            Type::Record(record) if record.is_decimal() && !json.starts_with('{') => {
                let (unscaled, scale) = decimal::split(&decimal::parse(json)?);
                put_zigzag(&mut self.out, scale);
                put_bytes(&mut self.out, &unscaled);
            }
            Type::Record(record) => self.record(record, json, depth + 1)?,
            Type::Array(inner) => {
                let items: Vec<&RawValue> = parse(json, "an array")?;
                put_zigzag(&mut self.out, items.len() as i64);
                for item in &items {
                    self.value(inner, item.get(), depth + 1)?;
                }
                self.out.extend((!items.is_empty()).then_some(0));
            }
            Type::Map(inner) => {
                let entries: Object<'_> = parse(json, "an object")?;
                put_zigzag(&mut self.out, entries.len() as i64);
                for (key, item) in &entries {
                    put_bytes(&mut self.out, key.as_bytes());
                    self.value(inner, item.get(), depth + 1)?;
                }
                self.out.extend((!entries.is_empty()).then_some(0));
            }
            _ => scalar(&mut self.out, schema, json, self.is_default)?,
        }
        Ok(())
    }

    /// Writes the first branch of a union that accepts the value.
    fn branch(&mut self, branches: &[Type], json: &str, depth: usize) -> Result<()> {
        let (start, mut cause) = (self.out.len(), None);
        for (index, branch) in (0..).zip(branches) {
            put_zigzag(&mut self.out, index);
            match self.value(branch, json, depth) {
                Ok(()) => return Ok(()),
                Err(_) if matches!(branch, Type::Null) => {}
                Err(error) => cause = Some(error),
            }
            self.out.truncate(start);
        }
        Err(cause.unwrap_or_else(|| anyhow!("expected null")))
    }

    fn record(&mut self, record: &Record, json: &str, depth: usize) -> Result<()> {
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

    fn omitted(&mut self, field: &Field, depth: usize) -> Result<()> {
        let default = field.default.as_ref();
        let default = default.context("it is missing and has no default")?;
        let outer = std::mem::replace(&mut self.is_default, true);
        let written = self.value(&field.schema, &default.to_string(), depth);
        self.is_default = outer;
        written.context("its default is invalid")
    }
}

fn scalar(out: &mut Vec<u8>, schema: &Type, json: &str, is_default: bool) -> Result<()> {
    let string = || parse::<String>(json, "a string");
    match schema {
        Type::Null => parse::<()>(json, "null")?,
        Type::Boolean => out.push(parse::<bool>(json, "true or false")?.into()),
        Type::Int => put_zigzag(out, parse::<i32>(json, "a 32-bit integer")?.into()),
        Type::Long => put_zigzag(out, parse(json, "a 64-bit integer")?),
        Type::Float => out.extend((float(json)? as f32).to_le_bytes()),
        Type::Double => out.extend(float(json)?.to_le_bytes()),
        Type::String => put_bytes(out, string()?.as_bytes()),
        Type::UuidString if is_default => put_bytes(out, string()?.as_bytes()),
        Type::UuidString => put_bytes(out, parse::<Uuid>(json, "a UUID")?.to_string().as_bytes()),
        Type::Binary(size, content) => {
            let bytes = if is_default {
                string()?
                    .chars()
                    .map(u8::try_from)
                    .collect::<Result<_, _>>()?
            } else {
                binary(*size, *content, json)?
            };
            match size {
                Some(size) => ensure!(bytes.len() == *size, "expected {size} bytes"),
                None => put_zigzag(out, bytes.len() as i64),
            }
            out.extend(bytes);
        }
        Type::Enum(symbols) => {
            let symbol = string()?;
            let index = symbols.iter().position(|it| *it == symbol);
            let index = index.with_context(|| format!("the enum has no symbol {symbol}"))?;
            put_zigzag(out, index as i64);
        }
        Type::Time(unit) => {
            let number = (json.parse().ok()).or_else(|| time::parse(*unit, &string().ok()?));
            let number = number.filter(|it| unit.is_long || i32::try_from(*it).is_ok());
            put_zigzag(
                out,
                number.context("expected a date or a time in ISO 8601")?,
            );
        }
        Type::Array(_) | Type::Map(_) | Type::Union(_) | Type::Record(_) | Type::Named(_) => {
            unreachable!("the type is not a scalar")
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

fn binary(size: Option<usize>, content: Content, json: &str) -> Result<Vec<u8>> {
    Ok(match content {
        Content::Opaque => {
            let text: String = parse(json, "a Base64 string")?;
            BASE64_STANDARD.decode(text).context("expected Base64")?
        }
        Content::Uuid => parse::<Uuid>(json, "a UUID")?.into_bytes().into(),
        Content::BigDecimal => {
            let ((unscaled, scale), mut out) = (decimal::split(&decimal::parse(json)?), vec![]);
            put_bytes(&mut out, &unscaled);
            put_zigzag(&mut out, scale);
            out
        }
        Content::Decimal { precision, scale } => {
            let (number, size) = (decimal::parse(json)?, size.unwrap_or(0));
            let largest = size.max(scale.unsigned_abs() as usize);
            ensure!(
                largest <= decimal::SIZE_MAX,
                "the size or scale is too large"
            );
            let scaled = number.with_scale(scale);
            ensure!(
                scaled == number && scaled.digits() <= precision,
                "expected at most {precision} digits, {scale} of them after the point"
            );
            let bytes = decimal::split(&scaled).0;
            let sign = if bytes[0] >= 0x80 { 0xff } else { 0 };
            [vec![sign; size.saturating_sub(bytes.len())], bytes].concat()
        }
    })
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_zigzag(out, bytes.len() as i64);
    out.extend_from_slice(bytes);
}
