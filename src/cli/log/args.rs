//! The options of `ringlog log`.

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, Subcommand};

use super::{accept_loss, dump, verify};

#[derive(Args, Clone, Debug)]
pub(crate) struct LogArgs {
    #[command(subcommand)]
    command: LogCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum LogCommand {
    /// Print the contents of segments, indexes, snapshots and checkpoints
    Dump(DumpArgs),
    /// Check a stopped broker's log directories or partitions without modifying them
    Verify(VerifyArgs),
    /// Let a stopped broker's partitions open without their lost journal or directory
    AcceptLoss(AcceptLossArgs),
}

#[derive(Args, Clone, Debug)]
pub(super) struct AcceptLossArgs {
    /// Log directories or partition directories
    #[arg(required = true, value_name = "DIR")]
    pub(super) directories: Vec<PathBuf>,
}

#[derive(Args, Clone, Debug)]
pub(super) struct DumpArgs {
    /// Files, partition directories or log directories
    #[arg(required = true, value_name = "FILE_OR_DIR")]
    pub(super) paths: Vec<PathBuf>,
    /// Also print the records of each batch
    #[arg(long)]
    pub(super) records: bool,
    /// Maximum number of bytes to read from each segment
    #[arg(long, value_name = "BYTES", default_value_t = u64::MAX, hide_default_value = true)]
    pub(super) max_bytes: u64,
    /// Print one JSON object per line
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Args, Clone, Debug)]
pub(super) struct VerifyArgs {
    /// Log directories or partition directories
    #[arg(required = true, value_name = "DIR")]
    pub(super) directories: Vec<PathBuf>,
    /// Also decompress and read every record
    #[arg(long)]
    pub(super) deep: bool,
    /// Print one JSON object per line
    #[arg(long)]
    pub(super) json: bool,
}

/// Runs one of them; verification that finds a problem is an error.
pub(crate) fn run(args: &LogArgs) -> Result<()> {
    match &args.command {
        LogCommand::Dump(args) => dump::run(args),
        LogCommand::Verify(args) => verify::run(args),
        LogCommand::AcceptLoss(args) => accept_loss::run(args),
    }
}
