//! The producer, consumers and admin client.
//!
//! This crate is internal. Programs use `ringlog` or `ringlog-client`, whose paths are stable.

#![forbid(unsafe_code)]

pub mod client;
