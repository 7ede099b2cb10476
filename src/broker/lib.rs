//! Shards, request handlers and request profiling.
//!
//! This crate is internal. Programs use `ringlog` or `ringlog-client`, whose paths are stable.

pub mod profile;
pub mod server;
pub mod shard;

use ringlog_base::{batch, metrics, protocol, types};
use ringlog_clients::client;
use ringlog_control::{controller, quorum};
use ringlog_machines::{coordinator, fetch_session, metadata, partition, share_partition};
use ringlog_runtime::{http, io};
use ringlog_settings::{config, security};
use ringlog_storage::{log, log_state, remote};
