//! The producer, consumers and admin client.
//!
//! This crate is internal. Programs use `ringlog` or `ringlog-client`, whose paths are stable.

pub mod client;

use ringlog_base::{assignor, batch, protocol, types};
use ringlog_runtime::io;
use ringlog_settings::{config, security};
