//! Deterministic simulation of brokers and clients.
//!
//! This crate is internal. Programs use `ringlog` or `ringlog-client`, whose paths are stable.

#![forbid(unsafe_code)]

pub mod sim;
