//! `ringlog sim` for runs of hours: the same code and the same traces, with an allocator that only
//! suits a simulation. `tests/long/tune` builds it; decision 22 says why.

#![allow(clippy::disallowed_macros, reason = "an allocator is given no handle")]

mod free_lists;

use std::io::Write;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: free_lists::FreeLists = free_lists::FreeLists;

fn main() -> ExitCode {
    // The tuned build has no atomic instructions, and every other command has threads.
    let command = std::env::args_os().nth(1);
    if command.is_none_or(|command| command != "sim") {
        let advice = b"this program only plays seeds: player sim --seed N\n";
        // Where nobody reads it the exit code is all that can be said.
        let _ = std::io::stderr().write_all(advice);
        return ExitCode::from(2);
    }
    ringlog::cli::main()
}
