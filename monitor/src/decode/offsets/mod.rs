//! The group coordinator's records in `__consumer_offsets`, as Kafka 4.4 defines them.

mod layouts;
mod read;

pub(super) use read::{TOPIC, decode_key, decode_value};
