//! Shards, request handlers and request profiling.
//!
//! This crate is internal. Programs use `ringlog` or `ringlog-client`, whose paths are stable.

#![forbid(unsafe_code)]

pub mod profile;
pub mod server;
pub mod shard;
