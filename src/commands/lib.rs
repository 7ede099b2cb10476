//! The `ringlog` command line.
//!
//! This crate is internal. Programs use `ringlog` or `ringlog-client`, whose paths are stable.

pub mod cli;
