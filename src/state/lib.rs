//! State machines of partitions, coordinators and metadata.
//!
//! This crate is internal. Programs use `ringlog` or `ringlog-client`, whose paths are stable.

#![forbid(unsafe_code)]

pub mod coordinator;
pub mod fetch_session;
pub mod metadata;
pub mod partition;
pub mod purgatory;
pub mod share_partition;
