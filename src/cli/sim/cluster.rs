//! `ringlog sim --cluster`, `--mirror` and `--operator`: the simulations whose steps are faults.

use std::io::Write;

use anyhow::{Context, Result, bail};
use ringlog_node_cli::terminal::output::Output;
use ringlog_simulator::{
    ClusterOptions, ClusterOutcome, OperatorOptions, Tally, run_cluster_seed, run_mirror_seed,
    run_operator_seed,
};

use super::{SimArgs, print_error};

/// Runs the seeds until one fails.
pub(super) fn run(args: &SimArgs) -> Result<()> {
    let mut tally = Tally::default();
    let mut last = None;
    for seed in args.selected_seeds()? {
        let mut options = ClusterOptions::new(seed);
        options.steps = args.steps.unwrap_or(options.steps);
        options.has_transactions = args.transactions;
        options.has_balancer = args.balance;
        options.keep_trace = args.trace.is_some();
        let command = if !args.cluster {
            let mode = if args.mirror { "mirror" } else { "operator" };
            format!(
                "ringlog sim --{mode} --seed {seed} --steps {}",
                options.steps
            )
        } else {
            options.command()
        };
        let on_panic = command.clone();
        std::panic::set_hook(Box::new(move |panic| {
            print_error(panic);
            report_failure(seed, &on_panic, "a broker assertion failed");
            std::process::exit(1);
        }));
        let outcome = if args.operator {
            run_operator_seed(&OperatorOptions {
                seed,
                steps: options.steps,
                keep_trace: options.keep_trace,
                broken: None,
            })
        } else if args.mirror {
            run_mirror_seed(&options)
        } else {
            run_cluster_seed(&options)
        };
        tally.merge(&outcome.tally);
        if let (Some(path), Some(trace)) = (&args.trace, &outcome.trace) {
            std::fs::write(path, trace)
                .with_context(|| format!("cannot write the trace to {}", path.display()))?;
        }
        if let Some(violation) = &outcome.violation {
            // The failure matters more than a closed standard output.
            let _ = print(&tally, args, &outcome);
            report_failure(seed, &command, violation);
            bail!("seed {seed} failed");
        }
        last = Some(outcome);
    }
    Ok(last.map_or(Ok(()), |outcome| print(&tally, args, &outcome))?)
}

fn report_failure(seed: u64, command: &str, violation: &str) {
    print_error(format!("ringlog: seed {seed}: {violation}"));
    print_error(format!(
        "ringlog: to reproduce with the nodes' log, run: RINGLOG_LOG=debug {command}"
    ));
}

fn print(tally: &Tally, args: &SimArgs, last: &ClusterOutcome) -> std::io::Result<()> {
    let mut output = Output::new();
    write!(output, "{tally}")?;
    if args.seeds == 1 {
        writeln!(
            output,
            "seed {}: {:.1} s of simulated time, {} simulator steps",
            args.seed,
            last.simulated_nanos as f64 / 1e9,
            last.simulator_steps
        )?;
        writeln!(output, "trace hash {:016x}", last.trace_hash)?;
    }
    output.flush()
}
