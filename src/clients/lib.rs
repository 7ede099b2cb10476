//! The producer, consumers and admin client.
//!
//! This crate is internal. Programs use `ringlog` or `ringlog-client`, whose paths are stable.

pub mod client;
