//! The controller and its Raft quorum.
//!
//! This crate is internal. Programs use `ringlog` or `ringlog-client`, whose paths are stable.

pub mod controller;
pub mod quorum;

use ringlog_base::{protocol, types};
use ringlog_machines::metadata;
use ringlog_runtime::io;
use ringlog_settings::{config, security};
use ringlog_storage::log_state;
