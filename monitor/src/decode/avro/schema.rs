//! Parses an Avro schema with its references, as leniently as registries do.

use anyhow::{Context, Result};
use apache_avro::schema::{Name, Names};
use apache_avro::validator::{self, SchemaNameValidator, SchemaNamespaceValidator};
use apache_avro::{AvroResult, Schema};
use serde_json::{Value, json};

/// The attribute that holds a field's default. Registries accept defaults of the wrong type, which
/// do not affect reading, but the parser would reject them.
pub(super) const DEFAULT: &str = "ringlog.default";

/// Bounds the bytes and the scale of a decimal, because converting one takes quadratic time.
pub(super) const DECIMAL_SIZE_MAX: usize = 1000;

pub(in crate::decode) struct AvroSchema {
    pub(super) root: Schema,
    names: Names,
}

/// Accepts names such as `my-team.Order`, as Java's Avro did for a long time.
struct AnyName;

impl SchemaNameValidator for AnyName {
    fn validate(&self, name: &str) -> AvroResult<usize> {
        Ok(name.rfind('.').map_or(0, |dot| dot + 1))
    }
}

impl SchemaNamespaceValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl AvroSchema {
    /// Each text can use the types of those before it. The last one is the root.
    pub(in crate::decode) fn parse<'a>(texts: impl Iterator<Item = &'a str>) -> Result<AvroSchema> {
        // These fail only if they have been called before.
        _ = validator::set_schema_name_validator(Box::new(AnyName));
        _ = validator::set_schema_namespace_validator(Box::new(AnyName));
        let mut fields = Vec::new();
        for (index, text) in texts.enumerate() {
            let mut schema: Value = serde_json::from_str(text)?;
            rename_defaults(&mut schema);
            fields.push(json!({ "name": format!("f{index}"), "type": schema }));
        }
        // Unlike `Schema::parse_list`, one record fixes the order and allows unnamed schemas.
        let all = json!({ "type": "record", "name": "_references", "fields": fields });
        let Schema::Record(mut all) = Schema::parse_str(&all.to_string())? else {
            unreachable!("the type is record");
        };
        let mut names = Names::new();
        for field in &all.fields {
            collect_names(&field.schema, &mut names);
        }
        let root = all.fields.pop().context("there is no schema")?.schema;
        Ok(AvroSchema { root, names })
    }

    /// Never returns a `Schema::Ref`.
    pub(super) fn named(&self, name: &Name) -> Result<&Schema> {
        let found = self.names.get(name);
        found.with_context(|| format!("type {name} is not defined"))
    }
}

fn rename_defaults(schema: &mut Value) {
    match schema {
        Value::Array(items) => items.iter_mut().for_each(rename_defaults),
        Value::Object(object) => {
            let default = object.remove("default");
            object.values_mut().for_each(rename_defaults);
            object.extend(default.map(|value| (DEFAULT.to_owned(), value)));
        }
        _ => {}
    }
}

fn collect_names(schema: &Schema, names: &mut Names) {
    match schema {
        Schema::Ref { .. } => return,
        Schema::Array(array) => collect_names(&array.items, names),
        Schema::Map(map) => collect_names(&map.types, names),
        Schema::Union(union) => (union.variants().iter()).for_each(|it| collect_names(it, names)),
        Schema::Record(record) => {
            (record.fields.iter()).for_each(|it| collect_names(&it.schema, names));
        }
        _ => {}
    }
    names.extend(schema.name().map(|name| (name.clone(), schema.clone())));
}
