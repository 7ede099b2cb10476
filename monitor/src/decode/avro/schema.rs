//! Parses an Avro schema with its references, as leniently as a registry does.
//!
//! A registry reads stored schemas with Java's parser, without validating names or defaults. An
//! invalid logical type stands for its underlying type.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use anyhow::{Context, Result, bail, ensure};
use regex_lite::Regex;
use serde_json::Value;

use super::time::TimeType;
use crate::decode::decimal;

/// Bounds a full name, because each type copies the namespace that it inherits.
const NAME_SIZE_MAX: usize = 1000;

pub(in crate::decode) struct AvroSchema {
    pub(super) root: Type,
    /// `None` for a type that is used, but not defined yet.
    names: BTreeMap<Arc<str>, Option<Type>>,
}

#[derive(PartialEq)]
pub(super) enum Type {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    String,
    UuidString,
    Time(TimeType),
    /// `fixed` if it has a size, otherwise `bytes`.
    Binary(Option<usize>, Content),
    Enum(Vec<String>),
    Array(Box<Type>),
    Map(Box<Type>),
    Union(Vec<Type>),
    Record(Record),
    /// The full name of a record, an enum or a `fixed`.
    Named(Arc<str>),
}

/// The logical type of `bytes` or `fixed`.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Content {
    Opaque,
    Uuid,
    Decimal { precision: u64, scale: i64 },
    BigDecimal,
}

#[derive(PartialEq)]
pub(super) struct Record {
    pub(super) name: Arc<str>,
    pub(super) fields: Vec<Field>,
}

#[derive(PartialEq)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) schema: Type,
    pub(super) default: Option<Value>,
}

impl Record {
    /// Recognizes Debezium's type for a NUMERIC column without a fixed scale.
    pub(super) fn is_decimal(&self) -> bool {
        let fields = self.fields.iter().map(|it| (it.name.as_str(), &it.schema));
        &*self.name == "io.debezium.data.VariableScaleDecimal"
            && fields.eq([("scale", &Type::Int), ("value", &Type::BYTES)])
    }
}

impl Type {
    pub(super) const BYTES: Type = Type::Binary(None, Content::Opaque);
}

impl AvroSchema {
    /// The last text is the root, and the others define types for it.
    pub(in crate::decode) fn parse<'a>(texts: impl Iterator<Item = &'a str>) -> Result<AvroSchema> {
        let mut schema = AvroSchema {
            root: Type::Null,
            names: BTreeMap::new(),
        };
        for text in texts {
            let json = serde_json::from_str(text);
            let json = json.or_else(|_| serde_json::from_str(&without_comments(text)))?;
            schema.root = schema.parse_type(&json, "")?;
        }
        for name in schema.names.keys() {
            schema.named(name)?;
        }
        Ok(schema)
    }

    /// Never returns a `Type::Named` or a `Type::Union`.
    pub(super) fn named(&self, name: &str) -> Result<&Type> {
        let found = self.names.get(name).and_then(Option::as_ref);
        found.with_context(|| format!("type {name} is not defined"))
    }

    fn parse_type(&mut self, json: &Value, namespace: &str) -> Result<Type> {
        let name = match json.get("type").unwrap_or(json) {
            Value::String(name) => name.as_str(),
            Value::Array(branches) => return self.union(branches, namespace),
            inner if inner.get("type").is_some() => return self.parse_type(inner, namespace),
            _ => bail!("a type is missing"),
        };
        let logical = json["logicalType"].as_str().unwrap_or_default();
        Ok(match name {
            "null" => Type::Null,
            "boolean" => Type::Boolean,
            "int" => TimeType::find(name, logical).map_or(Type::Int, Type::Time),
            "long" => TimeType::find(name, logical).map_or(Type::Long, Type::Time),
            "float" => Type::Float,
            "double" => Type::Double,
            "string" if logical == "uuid" => Type::UuidString,
            "string" => Type::String,
            "bytes" => binary(json, None),
            _ if json.is_string() => self.reference(name, namespace)?,
            "array" => Type::Array(self.parse_type(&json["items"], namespace)?.into()),
            "map" => Type::Map(self.parse_type(&json["values"], namespace)?.into()),
            "record" | "error" | "enum" | "fixed" => self.define(name, json, namespace)?,
            _ => self.reference(name, namespace)?,
        })
    }

    fn union(&mut self, branches: &[Value], namespace: &str) -> Result<Type> {
        let branches = branches.iter().map(|it| self.parse_type(it, namespace));
        let branches: Vec<Type> = branches.collect::<Result<_>>()?;
        let is_nested = branches.iter().any(|it| matches!(it, Type::Union(_)));
        ensure!(!is_nested, "a union contains a union");
        Ok(Type::Union(branches))
    }

    /// Looks in the enclosing namespace, then among types without one. The definition may follow.
    fn reference(&mut self, name: &str, namespace: &str) -> Result<Type> {
        let full = full_name(name, namespace)?;
        let known = (self.names.get_key_value(&full)).or(self.names.get_key_value(name));
        let full = known.map_or(full, |it| Arc::clone(it.0));
        self.names.entry(Arc::clone(&full)).or_default();
        Ok(Type::Named(full))
    }

    fn define(&mut self, kind: &str, json: &Value, namespace: &str) -> Result<Type> {
        let name = json["name"].as_str().context("a type has no name")?;
        let name = full_name(name, json["namespace"].as_str().unwrap_or(namespace))?;
        let namespace = name.rsplit_once('.').map_or("", |it| it.0);
        self.names.entry(Arc::clone(&name)).or_default();
        let lacks = |key| format!("{kind} {name} has no {key}");
        let defined = match kind {
            "fixed" => {
                let size = json["size"].as_u64().with_context(|| lacks("size"))?;
                binary(json, Some(size.try_into()?))
            }
            "enum" => {
                let symbols = serde_json::from_value(json["symbols"].clone());
                Type::Enum(symbols.with_context(|| lacks("symbols"))?)
            }
            _ => {
                let fields = json["fields"].as_array().with_context(|| lacks("fields"))?;
                let fields = fields.iter().map(|it| self.field(it, namespace));
                Type::Record(Record {
                    name: Arc::clone(&name),
                    fields: fields.collect::<Result<_>>()?,
                })
            }
        };
        // Two references can each have a copy of a type.
        match self.names.entry(Arc::clone(&name)).or_default() {
            Some(first) => ensure!(*first == defined, "type {name} has two definitions"),
            slot => *slot = Some(defined),
        }
        Ok(Type::Named(name))
    }

    fn field(&mut self, json: &Value, namespace: &str) -> Result<Field> {
        let name = json["name"].as_str().context("a field has no name")?;
        let schema = self.parse_type(&json["type"], namespace);
        Ok(Field {
            name: name.to_owned(),
            schema: schema.with_context(|| format!("field {name}"))?,
            default: json.get("default").cloned(),
        })
    }
}

fn full_name(name: &str, namespace: &str) -> Result<Arc<str>> {
    let full = match name.rsplit_once('.').unwrap_or((namespace, name)) {
        ("", name) => name.to_owned(),
        (namespace, name) => format!("{namespace}.{name}"),
    };
    ensure!(
        full.len() <= NAME_SIZE_MAX,
        "a type's name exceeds {NAME_SIZE_MAX} bytes"
    );
    Ok(full.into())
}

fn binary(json: &Value, size: Option<usize>) -> Type {
    let content = match (json["logicalType"].as_str(), size) {
        (Some("uuid"), None | Some(16)) => Some(Content::Uuid),
        (Some("big-decimal"), None) => Some(Content::BigDecimal),
        (Some("decimal"), _) => logical_decimal(json),
        _ => None,
    };
    let content = content.or_else(|| connect_decimal(json));
    Type::Binary(size, content.unwrap_or(Content::Opaque))
}

fn logical_decimal(json: &Value) -> Option<Content> {
    let precision = json["precision"].as_u64()?;
    let scale = json.get("scale").map_or(Some(0), Value::as_i64)?;
    let is_valid = precision > 0 && u64::try_from(scale).ok()? <= precision;
    is_valid.then_some(Content::Decimal { precision, scale })
}

/// Reads Kafka Connect's own attributes, which also allow scales that Avro does not.
fn connect_decimal(json: &Value) -> Option<Content> {
    let scale = json["connect.parameters"]["scale"].as_str()?.parse().ok()?;
    let precision = decimal::SIZE_MAX as u64;
    (json["connect.name"] == "org.apache.kafka.connect.data.Decimal")
        .then_some(Content::Decimal { precision, scale })
}

fn without_comments(text: &str) -> String {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        let pattern = r#"("(?:[^"\\]|\\.)*"?)|//.*|/\*(?s:.*?)(?:\*/|$)"#;
        Regex::new(pattern).expect("the pattern is valid")
    });
    PATTERN.replace_all(text, "$1 ").into_owned()
}
