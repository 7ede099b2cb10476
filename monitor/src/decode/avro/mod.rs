//! Avro's binary encoding, to and from plain JSON.
//!
//! The crate `apache-avro` rejects schemas that registries hold, and its `Value` loses the scale
//! of decimals and the order of maps.

mod read;
mod schema;
mod time;
mod write;

pub(super) use read::decode;
pub(super) use schema::AvroSchema;
pub(super) use write::encode;
