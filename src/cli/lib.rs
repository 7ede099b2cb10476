//! The `ringlog` command line: one module for each subcommand, except that `security` has three.
//! `client` and `ringlog-node-cli` have what they share.
//!
//! An error prints one sentence on standard error and exits with code 1. Clap reports usage errors
//! with code 2. If a signal stops `produce` before the end of its input, or `consume` before the
//! requested end, the code is 128 plus the signal's number, as in shells. Standard output carries
//! only the requested data, so that it can be piped, and the program exits silently when that pipe
//! closes. Logs go to standard error.

#![allow(
    clippy::disallowed_methods,
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the command line talks to the terminal and reads files"
)]

mod client;
mod cluster;
mod command;
mod completions;
mod config;
mod consume;
pub mod fuzzing;
mod group;
mod image;
mod log;
mod mirror;
mod monitor;
mod produce;
mod profile;
mod security;
mod sim;
mod top;
mod topic;
mod transaction;

pub use command::main;
