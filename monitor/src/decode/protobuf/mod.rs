//! Protobuf messages, with types from a schema registry or from files.

mod compile;
mod indexes;
mod message;

pub(super) use compile::{compile, load};
pub(super) use indexes::{message_at, put_indexes, read_indexes};
pub(super) use message::{decode, encode};
