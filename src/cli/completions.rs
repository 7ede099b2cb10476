//! `ringlog completions`: generates shell completion scripts.

use std::io::Write;

use anyhow::Result;
use clap::{Args, Command, ValueEnum};
use clap_complete::{Shell, generate};
use ringlog_node_cli::terminal::output::Output;

#[derive(Args, Clone, Debug)]
pub(super) struct CompletionsArgs {
    /// Shell to generate the script for
    shell: KnownShell,
}

/// The shells that are documented and tried.
#[derive(ValueEnum, Clone, Copy, Debug)]
enum KnownShell {
    Bash,
    Zsh,
    Fish,
}

impl From<KnownShell> for Shell {
    fn from(shell: KnownShell) -> Shell {
        match shell {
            KnownShell::Bash => Shell::Bash,
            KnownShell::Zsh => Shell::Zsh,
            KnownShell::Fish => Shell::Fish,
        }
    }
}

/// Prints the script for a shell; `command` is the whole command line.
pub(super) fn run(args: &CompletionsArgs, mut command: Command) -> Result<()> {
    let name = command.get_name().to_owned();
    // Generate into memory, because the generator panics on a closed pipe.
    let mut script = Vec::new();
    generate(Shell::from(args.shell), &mut command, name, &mut script);
    let mut out = Output::new();
    out.write_all(&script)?;
    out.flush()?;
    Ok(())
}
