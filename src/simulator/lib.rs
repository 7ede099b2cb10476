//! Deterministic simulation of brokers and clients.
//!
//! This crate is internal. Programs use `ringlog` or `ringlog-client`, whose paths are stable.

pub mod sim;

use ringlog_base::{assignor, batch, protocol, types};
use ringlog_broker::{server, shard};
use ringlog_clients::client;
use ringlog_machines::metadata;
use ringlog_runtime::io;
use ringlog_settings::config;
use ringlog_storage::{inspect, log, log_state, remote};
