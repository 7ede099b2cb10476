//! `ringlog monitor`: runs the `ringlog-monitor` program, which is a separate binary so that the
//! broker does not link its dependencies.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};
use clap::Args;

const PROGRAM: &str = "ringlog-monitor";

#[derive(Args, Clone, Debug)]
#[command(disable_help_flag = true)]
pub(super) struct MonitorArgs {
    /// Arguments for ringlog-monitor; `ringlog monitor --help` lists them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// Replaces this process with the monitor in the same directory, or else with the one on `PATH`.
pub(super) fn run(args: &MonitorArgs) -> Result<()> {
    let sibling = std::env::current_exe().map(|path| path.with_file_name(PROGRAM));
    let sibling = sibling.ok().filter(|path| path.is_file());
    let program = sibling.unwrap_or_else(|| PathBuf::from(PROGRAM));
    let error = Command::new(&program).args(&args.arguments).exec();
    if error.kind() == ErrorKind::NotFound {
        bail!(
            "{PROGRAM} is neither beside this program nor on PATH; install it from a clone with \
             `cargo install --locked --path monitor`"
        );
    }
    Err(error).with_context(|| format!("cannot run {}", program.display()))
}
