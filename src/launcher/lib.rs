//! The commands that run a broker, and what all programs' command lines share.
//!
//! This crate is internal. Programs use `ringlog` or `ringlog-client`, whose paths are stable.

use workspace_hack as _;

pub mod cli;
