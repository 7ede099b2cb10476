//! The `ringlog` command line.
//!
//! This crate is internal. Programs use `ringlog` or `ringlog-client`, whose paths are stable.

pub mod cli;

use ringlog_base::{batch, metrics, protocol, types};
use ringlog_broker::{profile, shard};
use ringlog_clients::client;
use ringlog_control::{controller, quorum};
use ringlog_machines::metadata;
use ringlog_runtime::{http, io};
use ringlog_settings::{config, security};
use ringlog_simulator::sim;
use ringlog_storage::{inspect, log, log_state, remote};
