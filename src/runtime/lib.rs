//! Real and simulated I/O, and HTTP.
//!
//! This crate is internal. Programs use `ringlog` or `ringlog-client`, whose paths are stable.

pub mod http;
pub mod io;
