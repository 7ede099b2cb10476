//! Converts binary keys and values to text, and JSON to binary for test records.
//!
//! Records and schemas are untrusted: each decoder limits its size and nesting, and a failure
//! affects only one key or value. Errors are shown to users and never matched.

mod avro;
mod cache;
mod codecs;
mod decimal;
mod format;
mod json;
mod offsets;
mod protobuf;
mod registry;
mod schema;
mod subject;
#[cfg(test)]
mod tests;
mod topic;
mod wire;

pub(crate) use codecs::{Codecs, Target};
pub(crate) use decimal::format as format_decimal;
pub(crate) use format::{Choice, Decoded, Decoding, Format, TopicFormat};
pub(crate) use registry::{Registry, RegistryError, Summary, Version};
pub(crate) use schema::{Reference, Schema, SchemaType};
pub(crate) use subject::{qualify_subject, subject_topic};
pub(crate) use topic::TopicDecoder;
