//! `bench`: loads a broker, ours in this process or any Kafka over TCP, and reports what it does
//! beside what the bare machine does in the same run.
//!
//! | file | what is in it |
//! |---|---|
//! | `options`, `quantity`, `input_file` | the command line, its numbers and the files it names |
//! | `workload` | OpenMessaging Benchmark workload files |
//! | `machine`, `sizing` | the cores, and the load that is derived from them |
//! | `produce`, `producer`, `load` | writing: the run, one producer, what they share |
//! | `client_threads`, `agents` | the clients of a load on this machine, and on several |
//! | `end_to_end`, `backlog` | the consumers of `e2e`, and their pause |
//! | `sweep` | the search for the highest rate under a latency bound |
//! | `transactions` | the commits of a transactional producer |
//! | `consume`, `checker`, `payload` | reading back, and checking every record |
//! | `payload_pool` | values from a file, or of a chosen compressibility |
//! | `group_consume`, `queue_consume` | reading in a consumer group, and in a share group |
//! | `fetch_paths` | which paths of the embedded broker served a read |
//! | `latency` | one record at a time |
//! | `groups` | offset commits, group memory, offset loading, compaction |
//! | `compare` | the same workloads on several brokers |
//! | `target`, `workspace`, `clients` | the broker, its directory, the client threads |
//! | `local_cluster` | the broker processes of `--brokers` |
//! | `appends`, `raw`, `disk_baselines` | the disk limit; other disk and network baselines |
//! | `host`, `disk_bytes`, `timeline` | CPU times, bytes written to the disk, rates over time |
//! | `latency_log`, `latencies` | histograms; their curves and the HdrHistogram log |
//! | `stages`, `profiler`, `explanation` | the broker's time, and what it says about p99.9 |
//! | `report`, `html` | the reports as text, JSON and HTML; the blocks of a page |
//! | `bottleneck`, `tuning` | the side that limits a run; the findings of `tune check` |
//! | `baseline` | the comparison with saved runs |
//! | `outputs`, `output_file`, `console` | where the reports go |

#![allow(
    clippy::disallowed_methods,
    reason = "a program of its own, outside the determinism fence"
)]

mod agents;
mod appends;
mod backlog;
mod baseline;
mod bottleneck;
mod checker;
mod client_threads;
mod clients;
mod compare;
mod console;
mod consume;
mod disk_baselines;
mod disk_bytes;
mod end_to_end;
mod explanation;
mod fetch_paths;
mod group_consume;
mod groups;
mod host;
mod html;
mod input_file;
mod interrupt;
mod latencies;
mod latency;
mod latency_log;
mod load;
mod local_cluster;
mod machine;
mod options;
mod output_file;
mod outputs;
mod payload;
mod payload_pool;
mod produce;
mod producer;
mod profiler;
mod progress;
mod quantity;
mod queue_consume;
mod raw;
mod report;
mod sizing;
mod stages;
mod sweep;
mod target;
mod timeline;
mod transactions;
mod tuning;
mod workload;
mod workspace;

use std::io::IsTerminal;
use std::process::ExitCode;

use ringlog::cli::{LocalCluster, escape_control, parse_arguments};

use baseline::Regression;
use options::{Cli, Command};

/// The allocator of the `ringlog` program, so that the embedded broker behaves like it.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    // `--brokers` runs this program as its brokers, so that `ringlog` need not be installed.
    if std::env::args_os().next() == Some(LocalCluster::PROGRAM_NAME.into()) {
        return ringlog::cli::main();
    }
    let filter = tracing_subscriber::EnvFilter::try_from_default_env()
        .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new("warn"));
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal())
        // A line that cannot be written is lost; the complaint about it would be a panic.
        .log_internal_errors(false)
        .init();
    let outcome = match parse_arguments::<Cli>().command {
        Command::Produce(args) => produce::run(&args.run, args.verify.into()),
        Command::E2e(args) => produce::run_end_to_end(*args),
        Command::Sweep(args) => sweep::run(&args),
        Command::Consume(args) => consume::run(&args),
        Command::Latency(args) => latency::run(&args),
        Command::Compare(args) => compare::run(&args),
        Command::Client(args) => compare::run_client(&args),
        Command::Groups(args) => groups::run(&args),
        Command::Agent(args) => agents::run(&args),
        Command::Man(args) => args.write_pages(<Cli as clap::CommandFactory>::command()),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            console::note(escape_control(&format!("bench: {error:#}")));
            if error.is::<Regression>() {
                return ExitCode::from(Regression::EXIT_STATUS);
            }
            ExitCode::FAILURE
        }
    }
}
