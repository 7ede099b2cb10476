//! Partition logs on disks and in object stores.
//!
//! This crate is internal. Programs use `ringlog` or `ringlog-client`, whose paths are stable.

#![forbid(unsafe_code)]

pub mod inspect;
pub mod log;
pub mod remote;
