//! The `ringlog` command line: one module for each subcommand, except that `security` has three.
//! `client` and `terminal` have what they share.
//!
//! An error is one sentence on standard error and exit code 1; a misused option is clap's, exit
//! code 2; `produce` that a signal stops before the end of its input, and `consume` before the end
//! that was asked for, have 128 and the signal's number, as shells say it. Standard output carries
//! nothing but what was asked for, so that it can be piped; when its reader goes away the program
//! ends without a word. Logs go to standard error.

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
#[doc(hidden)]
pub mod disk_probe;
mod format;
#[doc(hidden)]
pub mod fuzzing;
mod group;
mod log;
mod man;
mod mirror;
mod monitor;
mod ownership;
mod produce;
mod profile;
mod security;
mod sim;
mod start;
#[doc(hidden)]
pub mod systemd;
mod terminal;
mod time_options;
mod top;
mod topic;
mod transaction;
mod tune;

pub use command::main;

// Shared with `bench`, so that both programs treat their arguments alike. Not a stable API.
#[doc(hidden)]
pub use {
    client::properties::{PropertyArgs, PropertyOption},
    cluster::{LocalCluster, LocalOptions},
    command::parse_arguments,
    man::ManArgs,
    profile::{draw_flame_graph, prepare_sampling, wait_for_stacks},
    terminal::escapes::escape_control,
    time_options::{convert_durations, parse_milliseconds, parse_seconds},
};
