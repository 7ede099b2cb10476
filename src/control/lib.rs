//! The controller and its Raft quorum.
//!
//! This crate is internal. Programs use `ringlog` or `ringlog-client`, whose paths are stable.

#![forbid(unsafe_code)]

pub mod controller;
pub mod quorum;
