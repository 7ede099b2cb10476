//! The `ringlog` subcommands that a program runs in copies of itself.

use std::process::ExitCode;

use clap::Parser;

use super::format::{self, FormatArgs};
use super::process::{exit_code, log_to_stderr, parse_arguments};
use super::start::{self, ConfigArgs};
use super::tune::{self, TuneArgs};

#[derive(Parser)]
#[command(name = "ringlog", version)]
enum Command {
    Format(FormatArgs),
    Start(ConfigArgs),
    Tune(TuneArgs),
}

/// Acts as `ringlog format`, `ringlog start` or `ringlog tune`.
pub fn node_main() -> ExitCode {
    let command = parse_arguments::<Command>();
    log_to_stderr(match command {
        Command::Format(_) | Command::Start(_) => "info",
        Command::Tune(_) => "warn",
    });
    let outcome = match command {
        Command::Format(args) => format::run(&args),
        Command::Start(args) => start::run(&args),
        Command::Tune(args) => tune::run(&args),
    };
    exit_code(outcome, true)
}
