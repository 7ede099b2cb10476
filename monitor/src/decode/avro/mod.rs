//! Avro's binary encoding, to and from plain JSON.
//!
//! `apache-avro` parses the schemas. Its `Value` loses the scale of decimals and the order of maps,
//! so data is converted directly.

mod read;
mod schema;
mod time;
mod write;

pub(super) use read::decode;
pub(super) use schema::AvroSchema;
pub(super) use write::encode;
