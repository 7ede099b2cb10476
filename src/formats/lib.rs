//! A log's state and file formats, without I/O. The state machines need nothing else of the log.
//!
//! This crate is internal. Programs use `ringlog` or `ringlog-client`, whose paths are stable.

#![forbid(unsafe_code)]

pub mod log_state;
