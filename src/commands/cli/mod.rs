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
use ringlog_launcher::cli::{format, man, ownership, process, start, terminal, time_options, tune};
