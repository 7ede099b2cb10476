//! Kafka's record formats for `__consumer_offsets`.
//!
//! A key starts with its 16-bit record type and a value with its 16-bit version. Keys are never
//! flexible. Ringlog reads every version that Kafka 4.1 reads, and writes those that it writes.

pub(super) mod classic;
pub(super) mod consumer;
mod key;
pub(super) mod offset;
pub(super) mod share;
pub(super) mod streams;

pub(super) use key::{Key, Subject};

#[cfg(test)]
mod tests;
