//! `ringlog sim`: the whole broker in a simulated world, one seed or many.

mod cluster;
mod shrink;

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use clap::Args;
use ringlog_node_cli::terminal::output::Output;
use ringlog_simulator::{
    Fault, Outcome, SeedOptions, Tally, faults_of, is_tiered_seed, run_seed, run_transaction_seed,
};

use self::shrink::{Attempt, shrink};

#[derive(Args, Clone, Debug)]
pub(super) struct SimArgs {
    /// Seed to run, or the first seed with --seeds
    #[arg(long, value_name = "N")]
    seed: u64,
    /// Number of consecutive seeds to run
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    seeds: u64,
    /// Simulate a cluster of three or five nodes instead of a single broker
    #[arg(long, conflicts_with = "without")]
    cluster: bool,
    /// Let the controller move partitions by itself, and drain brokers
    #[arg(long, requires = "cluster")]
    balance: bool,
    /// Simulate an operator who moves, omits, restores and clones a broker's files
    #[arg(long, conflicts_with_all = ["without", "cluster", "transactions", "tiered"])]
    operator: bool,
    /// Simulate two clusters and a mirror between them
    #[arg(long, conflicts_with_all = ["without", "cluster", "transactions", "operator"])]
    mirror: bool,
    /// Run transactional clients and check the guarantees of transactions
    #[arg(long)]
    transactions: bool,
    /// Skip the seeds without tiered topics
    #[arg(long)]
    tiered: bool,
    /// Client operations or transactions per seed (default: 600), or faults per seed with
    /// --cluster, --mirror or --operator (default: 20)
    #[arg(long, value_name = "M")]
    steps: Option<u64>,
    /// Fault classes to disable, separated by commas
    #[arg(long, value_name = "FAULT", value_delimiter = ',')]
    without: Vec<Fault>,
    /// Write an event trace to a file, one event per line (single seed only)
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Do not search for a shorter run that reproduces a failure
    #[arg(long)]
    no_shrink: bool,
}

impl SimArgs {
    /// The seeds to run. There is at least one.
    fn selected_seeds(&self) -> Result<impl Iterator<Item = u64> + Clone> {
        let range = self.seed..self.seed.saturating_add(self.seeds);
        if range.is_empty() {
            bail!("--seeds must be at least 1");
        }
        let seeds = range.filter(|seed| !self.tiered || is_tiered_seed(*seed));
        if seeds.clone().next().is_none() {
            bail!(
                "none of these seeds has tiered topics; use --seeds 7 or more, or remove --tiered"
            );
        }
        Ok(seeds)
    }

    fn options(&self, seed: u64) -> SeedOptions {
        SeedOptions {
            steps: self.steps.unwrap_or(SeedOptions::STEPS_DEFAULT),
            keep_trace: self.trace.is_some(),
            without: self.without.iter().copied().collect(),
            ..SeedOptions::new(seed)
        }
    }

    /// The command that replays a seed of the single broker.
    fn command(&self, options: &SeedOptions) -> String {
        if self.transactions {
            options.command() + " --transactions"
        } else {
            options.command()
        }
    }
}

/// Runs the seeds until the first violation.
pub(super) fn run(args: &SimArgs) -> Result<()> {
    if args.trace.is_some() && args.seeds != 1 {
        bail!("--trace requires a single seed; remove --seeds");
    }
    if args.cluster || args.mirror || args.operator {
        return cluster::run(args);
    }
    let mut tally = Tally::default();
    let mut last = None;
    for seed in args.selected_seeds()? {
        let options = args.options(seed);
        exit_on_panic(args, options);
        let outcome = if args.transactions {
            run_transaction_seed(&options)
        } else {
            run_seed(&options)
        };
        tally.merge(&outcome.tally);
        if let (Some(path), Some(trace)) = (&args.trace, &outcome.trace) {
            std::fs::write(path, trace)
                .with_context(|| format!("cannot write the trace to {}", path.display()))?;
        }
        if let Some(violation) = &outcome.violation {
            // The run has failed even if the statistics cannot be printed.
            let _ = print(&tally, args, &outcome);
            print_error(format!("ringlog: seed {seed}: {violation}"));
            print_how_to_replay(args, options);
            bail!("seed {seed} failed");
        }
        last = Some(outcome);
    }
    Ok(last.map_or(Ok(()), |outcome| print(&tally, args, &outcome))?)
}

/// Avoids `println!`, which panics on a closed pipe. A panic here would be reported as a failed
/// broker assertion.
fn print(tally: &Tally, args: &SimArgs, last: &Outcome) -> std::io::Result<()> {
    let mut output = Output::new();
    write!(output, "{tally}")?;
    if args.seeds == 1 {
        writeln!(
            output,
            "seed {}: {} client operations, {} broker starts, {:.1} s of simulated time, {} \
             simulator steps",
            args.seed,
            last.steps,
            last.lives,
            last.virtual_nanos as f64 / 1e9,
            last.world_steps
        )?;
        let faults: Vec<&str> = last.faults.iter().map(Fault::name).collect();
        writeln!(output, "enabled faults: {}", faults.join(", "))?;
        writeln!(output, "trace hash {:016x}", last.trace_hash)?;
    }
    output.flush()
}

/// Writes a line to standard error. Unlike `eprintln!`, it does not panic if that is closed.
fn print_error(line: impl std::fmt::Display) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Prints the command that reproduces a failing seed, and the shortest one found.
fn print_how_to_replay(args: &SimArgs, options: SeedOptions) {
    print_error(format!(
        "ringlog: to reproduce, run: {}",
        args.command(&options)
    ));
    if args.no_shrink {
        return;
    }
    let failing = Attempt {
        steps: options.steps,
        without: options.without,
    };
    let with = |attempt: &Attempt| SeedOptions {
        steps: attempt.steps,
        without: attempt.without,
        ..options
    };
    let faults = faults_of(&options);
    let shortest = shrink(failing, faults.iter(), |attempt| {
        fails(&args.command(&with(attempt)))
    });
    let shortest = with(&shortest);
    print_error(format!(
        "ringlog: shortest failing run: {}",
        args.command(&shortest)
    ));
}

/// Runs a seed in a separate process, because a failed assertion ends it.
fn fails(command_line: &str) -> bool {
    let Ok(program) = std::env::current_exe() else {
        return false;
    };
    let mut command = Command::new(program);
    command.args(command_line.split_whitespace().skip(1));
    command.arg("--no-shrink");
    command.stdin(Stdio::null());
    command.stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| !status.success())
}

/// Makes a failed assertion end the process like a violation, printing only its message and then
/// the seed.
fn exit_on_panic(args: &SimArgs, options: SeedOptions) {
    let args = args.clone();
    std::panic::set_hook(Box::new(move |panic| {
        print_error(panic);
        print_error(format!(
            "ringlog: seed {}: a broker assertion failed",
            options.seed
        ));
        print_how_to_replay(&args, options);
        std::process::exit(1);
    }));
}
