//! Protobuf messages, with types from a schema registry or from files.

mod compile;
mod fields;
mod indexes;
mod options;
mod read;
mod relax;
mod special;
mod write;

pub(super) use compile::{compile, load};
pub(super) use indexes::{message_at, put_indexes, read_indexes};
pub(super) use read::decode;
pub(super) use write::encode;
