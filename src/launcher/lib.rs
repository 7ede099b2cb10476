//! The commands that run a broker, and what all programs' command lines share.
//!
//! This crate is internal. Programs use `ringlog` or `ringlog-client`, whose paths are stable.

pub mod cli;

use ringlog_base::{protocol, types};
use ringlog_broker::{profile, server, shard};
use ringlog_clients::client;
use ringlog_control::controller;
use ringlog_machines::metadata;
use ringlog_runtime::io;
use ringlog_settings::{config, security};
use ringlog_storage::log_state;
