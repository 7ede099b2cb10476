//! The arguments of `ringlog tune`, and its `check` command.

use std::io::Write;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;
use serde_json::json;

use super::finding::{Finding, Status, write_report};
use super::host::Host;
use super::io::{self, IoArgs};
use super::link::{self, LinkArgs};
use super::tree::Tree;
use super::{apply, checks, undo};
use crate::start::ConfigArgs;
use crate::terminal::output::Output;
use crate::terminal::prompt::ask_to_proceed;
use crate::terminal::signals::FirstSignal;
use crate::terminal::text::write_json;

#[derive(Args, Clone, Debug)]
pub struct TuneArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Clone, Debug)]
enum Action {
    /// Compare the host's settings with the recommended ones, without changing anything
    Check(CheckArgs),
    /// Change the kernel settings that `check` reports as fixable, until the next reboot
    Apply(ApplyArgs),
    /// Restore the kernel settings that `apply` changed
    Undo(UndoArgs),
    /// Measure the disk of each log directory, and derive the broker's I/O budgets
    Io(IoArgs),
    /// Measure the network link to another host, and recommend TCP settings
    Link(LinkArgs),
}

#[derive(ValueEnum, Serialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
pub(super) enum Profile {
    /// Favour bytes per second
    Throughput,
    /// Favour short response times, at the cost of power and some throughput
    Latency,
}

#[derive(Args, Clone, Debug)]
struct RootArgs {
    /// Use the sys, proc and var directories under DIR instead of this host's
    #[arg(long, value_name = "DIR", default_value = "/")]
    root: PathBuf,
}

#[derive(Args, Clone, Debug)]
struct HostArgs {
    #[command(flatten)]
    sources: ConfigArgs,
    /// What to tune for
    #[arg(long, value_enum, default_value_t = Profile::Throughput)]
    profile: Profile,
    #[command(flatten)]
    tree: RootArgs,
}

#[derive(Args, Clone, Debug)]
struct CheckArgs {
    #[command(flatten)]
    host: HostArgs,
    /// Check the resource limits of this process instead of the current shell's
    #[arg(long, value_name = "PID")]
    pid: Option<u32>,
    /// Also print the settings that are in order or do not apply
    #[arg(long)]
    details: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    /// Exit with status 1 if any finding is fixable or manual
    #[arg(long)]
    strict: bool,
}

#[derive(Args, Clone, Debug)]
struct ApplyArgs {
    #[command(flatten)]
    host: HostArgs,
    #[command(flatten)]
    consent: ConsentArgs,
}

#[derive(Args, Clone, Debug)]
struct UndoArgs {
    #[command(flatten)]
    tree: RootArgs,
    #[command(flatten)]
    consent: ConsentArgs,
}

#[derive(Args, Clone, Debug)]
pub(super) struct ConsentArgs {
    /// Carry out the plan without asking
    #[arg(short, long)]
    yes: bool,
    /// Only print the plan
    #[arg(long, conflicts_with = "yes")]
    pub(super) dry_run: bool,
}

impl ConsentArgs {
    /// Returns false for a dry run, and an error if the user declines.
    pub(super) fn proceed(&self) -> Result<bool> {
        if !self.dry_run && !self.yes {
            ask_to_proceed(&FirstSignal::default())?;
        }
        Ok(!self.dry_run)
    }
}

impl HostArgs {
    fn findings(&self, tree: &Tree, pid: Option<u32>) -> Result<Vec<Finding>> {
        let config = self.sources.load()?;
        let host = Host::discover(tree, &config, self.profile)?;
        Ok(checks::all(&host, pid))
    }
}

pub fn run(args: &TuneArgs) -> Result<()> {
    match &args.action {
        Action::Check(args) => check(args),
        Action::Apply(args) => {
            let tree = Tree::open(&args.host.tree.root)?;
            apply::run(&tree, &args.host.findings(&tree, None)?, &args.consent)
        }
        Action::Undo(args) => undo::run(&Tree::open(&args.tree.root)?, &args.consent),
        Action::Io(args) => io::run(args),
        Action::Link(args) => link::run(args),
    }
}

fn check(args: &CheckArgs) -> Result<()> {
    let tree = Tree::open(&args.host.tree.root)?;
    let findings = args.host.findings(&tree, args.pid)?;
    let mut out = Output::new();
    if args.json {
        let report = json!({ "profile": args.host.profile, "findings": findings });
        write_json(&mut out, &report)?;
    } else {
        write_report(&mut out, &findings, args.details)?;
    }
    out.flush()?;
    let differs = |it: &&Finding| matches!(it.status, Status::Fixable | Status::Manual);
    let count = findings.iter().filter(differs).count();
    ensure!(
        !args.strict || count == 0,
        "the host differs from the recommendation in {count} of {} findings",
        findings.len()
    );
    Ok(())
}
