//! The subcommands, and how the process ends.

use std::io::{ErrorKind, IsTerminal};
use std::process::ExitCode;

use anyhow::Result;
use clap::{CommandFactory, Parser, Subcommand};
use tracing_subscriber::EnvFilter;

use super::cluster::{self, ClusterArgs};
use super::completions::{self, CompletionsArgs};
use super::config::{self, ConfigCommand};
use super::consume::{self, ConsumeArgs};
use super::format::{self, FormatArgs};
use super::group::{self, GroupArgs};
use super::log::{self, LogArgs};
use super::man::ManArgs;
use super::mirror::{self, MirrorArgs};
use super::monitor::{self, MonitorArgs};
use super::produce::{self, ProduceArgs};
use super::profile::{self, ProfileArgs};
use super::security::acl::{self, AclArgs};
use super::security::quota::{self, QuotaArgs};
use super::security::user::{self, UserArgs};
use super::sim::{self, SimArgs};
use super::start::{self, ConfigArgs};
use super::systemd::WithPriority;
use super::terminal::escapes::escape_control;
use super::terminal::log_output::LogOutput;
use super::terminal::signals::Stopped;
use super::top::{self, TopArgs};
use super::topic::{self, TopicArgs};
use super::transaction::{self, TransactionArgs};
use super::tune::{self, TuneArgs};

const STDERR: WithPriority<LogOutput> = WithPriority(|| LogOutput);

#[derive(Parser)]
#[command(name = "ringlog", version, about = "A Kafka-compatible event log")]
#[command(max_term_width = 100)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Format empty log directories for a single node or a cluster member
    Format(FormatArgs),
    /// Run the broker until SIGTERM or Ctrl-C
    Start(ConfigArgs),
    /// Run a local cluster, or inspect and change a running cluster
    Cluster(ClusterArgs),
    /// Create, list, describe, alter and delete topics
    Topic(TopicArgs),
    /// List, describe and delete consumer groups, and reset their offsets
    Group(GroupArgs),
    /// List, describe and abort transactions
    Transaction(TransactionArgs),
    /// Copy topics from Kafka or another Ringlog cluster with the same offsets, and switch over
    Mirror(MirrorArgs),
    /// Describe and alter topic and broker configurations
    Config(ConfigCommand),
    /// List, set and delete the SCRAM credentials of users
    User(UserArgs),
    /// List, add and delete ACLs
    Acl(AclArgs),
    /// List, set and delete client quotas
    Quota(QuotaArgs),
    /// Send records from standard input, one per line
    Produce(ProduceArgs),
    /// Consume records and print them to standard output
    Consume(ConsumeArgs),
    /// Run the web monitor
    Monitor(MonitorArgs),
    /// Explain the slowest requests of a broker or cluster, and draw a CPU flame graph
    Profile(ProfileArgs),
    /// Show the busiest cores, partitions and connections of a broker or cluster
    Top(TopArgs),
    /// Check and tune the host for the broker, and measure its disks
    Tune(TuneArgs),
    /// Inspect and verify Ringlog or Kafka log files on disk
    Log(LogArgs),
    /// Run the broker in a deterministic simulation with injected faults
    Sim(SimArgs),
    /// Print a shell completion script
    Completions(CompletionsArgs),
    /// Write the man pages to a directory
    Man(ManArgs),
}

impl Command {
    /// What is logged unless `RINGLOG_LOG` says otherwise.
    fn log_level(&self) -> &'static str {
        match self {
            Command::Format(_) | Command::Start(_) => "info",
            // The simulated brokers have every reason to complain.
            Command::Sim(_) => "off",
            _ => "warn",
        }
    }

    /// Returns whether an error can be a list with one item per line.
    fn has_multiline_errors(&self) -> bool {
        !matches!(
            self,
            Command::Topic(_)
                | Command::Group(_)
                | Command::Transaction(_)
                | Command::Mirror(_)
                | Command::Config(_)
                | Command::User(_)
                | Command::Acl(_)
                | Command::Quota(_)
                | Command::Top(_)
                | Command::Produce(_)
                | Command::Consume(_)
                | Command::Profile(_)
        )
    }
}

/// Runs the process. What fails is one sentence on stderr and exit code 1, or what a shell makes of
/// the signal that came too early.
pub fn main() -> ExitCode {
    let command = parse_arguments::<Arguments>().command;
    log_to_stderr(command.log_level());
    let has_multiline_errors = command.has_multiline_errors();
    match run(command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            let message = format!("{error:#}");
            let lines = message.split(|c| c == '\n' && has_multiline_errors);
            let message = lines.map(escape_control).collect::<Vec<_>>().join("\n");
            STDERR.error(&format!("ringlog: {message}"));
            let stopped = error.downcast_ref::<Stopped>();
            stopped.map_or(ExitCode::FAILURE, Stopped::exit_code)
        }
    }
}

/// Parses the process's arguments, or exits with clap's message. Control characters in the
/// arguments that the message quotes are escaped.
pub fn parse_arguments<P: Parser>() -> P {
    P::try_parse().unwrap_or_else(|error| {
        let escaped = std::env::args_os().map(|it| escape_control(&it.to_string_lossy()));
        // The escaped arguments are invalid in the same way, so clap builds the same message.
        let repeated = P::try_parse_from(escaped).err();
        let repeated = repeated.filter(|repeated| repeated.kind() == error.kind());
        repeated.unwrap_or(error).exit()
    })
}

fn run(command: Command) -> Result<()> {
    match command {
        Command::Format(args) => format::run(&args),
        Command::Start(args) => start::run(&args),
        Command::Cluster(args) => cluster::run(&args),
        Command::Topic(args) => topic::run(&args),
        Command::Group(args) => group::run(&args),
        Command::Transaction(args) => transaction::run(&args),
        Command::Mirror(args) => mirror::run(&args),
        Command::Config(args) => config::run(&args),
        Command::User(args) => user::run(&args),
        Command::Acl(args) => acl::run(&args),
        Command::Quota(args) => quota::run(&args),
        Command::Produce(args) => produce::run(&args),
        Command::Consume(args) => consume::run(&args),
        Command::Monitor(args) => monitor::run(&args),
        Command::Profile(args) => profile::run(&args),
        Command::Top(args) => top::run(&args),
        Command::Tune(args) => tune::run(&args),
        Command::Log(args) => log::run(&args),
        Command::Sim(args) => sim::run(&args),
        Command::Completions(args) => completions::run(&args, Arguments::command()),
        Command::Man(args) => args.write_pages(Arguments::command()),
    }
}

/// Whoever read our output has enough of it: not an error.
fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref::<std::io::Error>();
    error.is_some_and(|error| error.kind() == ErrorKind::BrokenPipe)
}

/// `RINGLOG_LOG` chooses what is logged (as `RUST_LOG` elsewhere).
fn log_to_stderr(default_level: &str) {
    let filter =
        EnvFilter::try_from_env("RINGLOG_LOG").unwrap_or_else(|_| EnvFilter::new(default_level));
    let initial = filter.to_string();
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(STDERR)
        // In a file they would stand between the names and the values that people look for.
        .with_ansi(std::io::stderr().is_terminal() && !wants_no_color())
        // A line that cannot be written, on a full disk say, is lost: to complain of it there
        // would be a panic.
        .log_internal_errors(false)
        .with_filter_reloading();
    let handle = subscriber.reload_handle();
    subscriber.init();
    STDERR.report_panics();
    crate::server::Loggers::install(initial, move |filter| {
        let reloaded = handle.reload(filter);
        reloaded.expect("the global subscriber is never dropped");
    });
}

/// <https://no-color.org>: set, and not empty.
fn wants_no_color() -> bool {
    std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn argument_definitions_are_consistent() {
        Arguments::command().debug_assert();
    }
}
