//! Base types, record batches, metrics and the Kafka protocol.
//!
//! This crate is internal. Programs use `ringlog` or `ringlog-client`, whose paths are stable.

pub mod assignor;
pub mod batch;
pub mod metrics;
pub mod protocol;
pub mod types;
