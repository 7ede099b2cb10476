//! The `ringlog` command line: one file a subcommand.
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

mod acl;
mod client_properties;
mod cluster;
mod command;
mod completions;
mod config;
mod consume;
mod delete_records;
mod describe_producers;
#[doc(hidden)]
pub mod disk_probe;
mod escapes;
mod format;
#[doc(hidden)]
pub mod fuzzing;
mod group;
mod log;
mod log_output;
mod man;
mod monitor;
mod nodes;
mod output;
mod password;
mod produce;
mod profile;
mod prompt;
mod quota;
mod record_format;
mod session;
mod signals;
mod sim;
mod start;
mod start_directories;
mod start_security;
mod text;
mod time_options;
mod top;
mod topic;
mod topic_offsets;
mod topic_restore;
mod topic_sizes;
mod topic_suggestion;
mod topic_text;
mod transaction;
mod tune;
mod user;

pub use command::main;

// Shared with `bench`, so that both programs treat their arguments alike. Not a stable API.
#[doc(hidden)]
pub use {
    client_properties::{PropertyArgs, PropertyOption},
    cluster::{LocalCluster, LocalOptions},
    command::parse_arguments,
    escapes::escape_control,
    man::ManArgs,
    profile::{draw_flame_graph, prepare_sampling, wait_for_stacks},
    time_options::{convert_durations, parse_milliseconds, parse_seconds},
};
