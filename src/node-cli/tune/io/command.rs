//! The arguments and the output of `ringlog tune io`.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use ringlog_broker::server::CpuLayout;
use ringlog_config::{BrokerConfig, Source};
use ringlog_io::{self as io, ReactorOptions, StopSignal};
use serde_json::json;
use signal_hook::consts::{SIGINT, SIGTERM, SIGXFSZ};

use super::budgets::{self, Budget};
use super::config_file::{BEGIN, ConfigFile, END, MEASURED};
use super::measure::{Limits, Measurement, SIZE_MIN, measure_all};
use crate::start::ConfigArgs;
use crate::terminal::escapes::escape_control;
use crate::terminal::log_output::LogOutput;
use crate::terminal::output::Output;
use crate::terminal::signals::FirstSignal;
use crate::terminal::text::write_json;
use crate::time_options::parse_seconds;
use crate::tune::command::Profile;

const SECONDS: std::ops::RangeInclusive<f64> = 0.1..=3600.0;
const FAREWELL: &str = "ringlog: exiting immediately after a second signal\n";

#[derive(Args, Clone, Debug)]
pub(in crate::tune) struct IoArgs {
    #[command(flatten)]
    sources: ConfigArgs,
    /// What to derive the budgets for
    #[arg(long, value_enum, default_value_t = Profile::Throughput)]
    profile: Profile,
    /// Longest time to measure each log directory
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = parse_seconds)]
    seconds: f64,
    /// Most space to use in each log directory, and at most a quarter of its free space
    #[arg(long, value_name = "MIB", default_value_t = 3072)]
    #[arg(value_parser = clap::value_parser!(u64).range((SIZE_MIN >> 20)..=(1 << 30)))]
    max_mib: u64,
    /// Store the budgets in the --config file, replacing those of an earlier run
    #[arg(long, requires = "config")]
    write: bool,
    /// Print one JSON object instead of properties
    #[arg(long)]
    json: bool,
}

pub(in crate::tune) fn run(args: &IoArgs) -> Result<()> {
    let (min, max) = SECONDS.into_inner();
    ensure!(
        SECONDS.contains(&args.seconds),
        "--seconds must be between {min} and {max}"
    );
    let config = args.sources.load()?;
    let layout = CpuLayout::within_limits(&config);
    let shard_count = layout.map_err(|message| anyhow!(message))?.shard_count;
    let file = args.sources.file().filter(|_| args.write);
    let file = file.map(ConfigFile::read).transpose()?;
    let measurements = measure(args, &config)?;
    let budgets = budgets::derive(&measurements, args.profile, shard_count as u64);
    let mut out = Output::new();
    // The results are printed even if the file cannot be updated.
    let written = file.map(|file| store(args, &file, &measurements, &budgets));
    let printed = if args.json {
        let report = json!({
            "profile": args.profile,
            "shards": shard_count,
            "measurements": measurements,
            "budgets": budgets,
        });
        write_json(&mut out, &report)
    } else {
        writeln!(out, "{}", block(&measurements, &budgets).join("\n"))
    };
    let printed = printed.and_then(|()| out.flush());
    match written.transpose()? {
        Some(notes) => notes.iter().for_each(|line| note(line)),
        None => note("Add --write to store the budgets in the --config file."),
    }
    Ok(printed?)
}

fn note(line: &str) {
    let _ = LogOutput.write_all(format!("{}\n", escape_control(line)).as_bytes());
}

fn measure(args: &IoArgs, config: &BrokerConfig) -> Result<Vec<Measurement>> {
    let stop = StopSignal::new();
    let signal = FirstSignal::register(&[SIGINT, SIGTERM], &stop, FAREWELL)?;
    // With a handler, exceeding `ulimit -f` fails the write instead of ending the process.
    signal_hook::flag::register(SIGXFSZ, Arc::default())?;
    io::preflight_client()?;
    let driver = io::DriverOptions::of_tool(config.io_driver());
    let limits = Limits {
        duration: Duration::from_secs_f64(args.seconds),
        size_max: args.max_mib << 20,
    };
    note(&format!(
        "Measuring each log directory for up to {} s, with up to {} MiB.",
        args.seconds, args.max_mib
    ));
    let options = ReactorOptions {
        name: "measure".to_owned(),
        spin_before_park: Duration::ZERO,
        ..ReactorOptions::default()
    };
    let log_dirs = config.log_dirs.clone();
    let shards = io::start_with_driver(options, driver, move |reactor| {
        let (log_dirs, stop) = (log_dirs.clone(), stop.clone());
        async move { measure_all(&reactor, &log_dirs, limits, &stop).await }
    })?;
    let measured = shards.join().pop();
    if let Some(stopped) = signal.stopped("nothing was changed".to_owned()) {
        return Err(stopped.into());
    }
    measured.context("the measuring thread returned no result")??
}

/// Writes the budgets that the operator has not set, and returns the lines that report it.
fn store(
    args: &IoArgs,
    file: &ConfigFile,
    measurements: &[Measurement],
    budgets: &[Budget],
) -> Result<Vec<String>> {
    let (name, text) = file.rest()?;
    let explicit = args.sources.load_with(Some((name.clone(), text)))?.settings;
    let (stored, kept): (Vec<Budget>, Vec<Budget>) = budgets.iter().cloned().partition(|budget| {
        (explicit.get(budget.key)).is_some_and(|setting| setting.source == Source::Default)
    });
    file.write(&block(measurements, &stored))?;
    let kept = kept.iter().map(|it| it.key);
    let kept =
        kept.map(|key| format!("Kept your own setting of {key}; remove it to use the budget."));
    let done = format!("Updated {name}. The broker reads the budgets at its next start.");
    Ok(kept.chain([done]).collect())
}

/// Returns the lines of a properties file.
fn block(measurements: &[Measurement], budgets: &[Budget]) -> Vec<String> {
    let comments = measurements.iter().map(|it| {
        escape_control(&format!(
            "{MEASURED}{}: durable writes {} MB/s, reads {} MB/s, commit {} us ({} MiB written)",
            it.measured_in.display(),
            it.write_bytes_per_second / 1_000_000,
            it.read_bytes_per_second / 1_000_000,
            it.commit_us,
            it.written_bytes >> 20,
        ))
    });
    let settings = budgets.iter().map(|it| format!("{}={}", it.key, it.value));
    let lines = [BEGIN.to_owned()].into_iter().chain(comments);
    lines.chain(settings).chain([END.to_owned()]).collect()
}
