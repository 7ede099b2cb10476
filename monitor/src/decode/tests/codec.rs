//! Decodes and encodes data without a schema ID.

use anyhow::Result;

use crate::decode::json::{Json, JsonWriter};
use crate::decode::schema::{Frame, Schema, SchemaType};

const PREFIX: &[u8] = &[0, 0, 0, 0, 1];

pub(super) fn compile(kind: SchemaType, text: &str) -> Schema {
    Schema::compile(kind, text, &[]).unwrap_or_else(|error| panic!("{text}: {error:#}"))
}

pub(super) fn decode(schema: &Schema, data: &[u8]) -> Result<Json> {
    let bytes = [PREFIX, data].concat();
    schema.decode(&Frame::find(&bytes, None).unwrap(), JsonWriter::default())
}

pub(super) fn encode(schema: &Schema, json: &str) -> Vec<u8> {
    let encoded = schema.encode(1, None, json);
    encoded.unwrap_or_else(|error| panic!("{json}: {error:#}"))[PREFIX.len()..].to_vec()
}
