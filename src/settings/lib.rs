//! Configuration, TLS settings, SASL and ACLs.
//!
//! This crate is internal. Programs use `ringlog` or `ringlog-client`, whose paths are stable.

pub mod config;
pub mod security;
