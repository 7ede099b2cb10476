//! The options of `ringlog profile`, and its calls to the broker.

use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::Args;
use signal_hook::consts::{SIGINT, SIGTERM};

use super::flame_graph::FlameGraphFile;
use super::text;
use crate::cli::output::Output;
use crate::cli::signals::FirstSignal;
use crate::cli::text::write_json;
use crate::cli::time_options::parse_seconds;
use crate::http::{DEFAULT_URL, Url};
use crate::io::StopSignal;
use crate::profile::{ProfileClient, WINDOW_TIME_MAX, WindowId};

/// The length of the window if only `--flame` is given.
const FLAME_TIME_DEFAULT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long the broker may take to resolve the symbols.
const STACKS_TIME_MAX: Duration = Duration::from_secs(120);

#[derive(Args)]
pub(in crate::cli) struct ProfileArgs {
    /// The broker's metrics listener
    #[arg(long, default_value = DEFAULT_URL)]
    url: Url,
    /// Watch for this long, instead of showing the last 15 minutes; Ctrl-C ends it early
    #[arg(long, value_name = "N", value_parser = parse_window)]
    seconds: Option<Duration>,
    /// Also sample the CPU and write a flame graph; watches for 10 seconds by default
    #[arg(long, value_name = "FILE.svg")]
    flame: Option<PathBuf>,
    /// Stack samples per second of a shard's CPU time, at most 1000
    #[arg(long, value_name = "HZ", default_value_t = 199, requires = "flame")]
    frequency: u64,
    /// How many of the slowest requests to print
    #[arg(long, value_name = "N", default_value_t = 5, conflicts_with = "json")]
    limit: usize,
    /// Print the broker's complete report as one JSON object
    #[arg(long)]
    json: bool,
}

fn parse_window(text: &str) -> Result<Duration, String> {
    let time = Duration::try_from_secs_f64(parse_seconds(text)?).ok();
    let time = time.filter(|it| !it.is_zero() && *it <= WINDOW_TIME_MAX);
    let seconds_max = WINDOW_TIME_MAX.as_secs();
    time.ok_or_else(|| format!("expected more than 0 and at most {seconds_max} seconds"))
}

pub(in crate::cli) fn run(args: &ProfileArgs) -> Result<()> {
    let client = ProfileClient::at(args.url.clone());
    let flame_time = args.flame.as_ref().map(|_| FLAME_TIME_DEFAULT);
    if let Some(time) = args.seconds.or(flame_time) {
        return watch(args, &client, time);
    }
    let (recent, mut out) = (client.slow_requests()?, Output::new());
    match args.json {
        true => write_json(&mut out, &serde_json::to_value(&recent)?)?,
        false => text::write_recent(&mut out, &recent, args.limit)?,
    }
    Ok(out.flush()?)
}

fn watch(args: &ProfileArgs, client: &ProfileClient, time: Duration) -> Result<()> {
    let file = args.flame.as_deref().map(FlameGraphFile::open);
    let file = file.transpose()?;
    let stop = StopSignal::new();
    FirstSignal::register(&[SIGINT, SIGTERM], &stop, "ringlog: interrupted\n")?;
    let window = client.begin_sampling(time, file.as_ref().map(|_| args.frequency))?;
    if std::io::stderr().is_terminal() {
        eprintln!("Profiling {} for {time:?}; Ctrl-C ends it early.", args.url);
    }
    let began = Instant::now();
    while !stop.is_set() && began.elapsed() < time {
        sleep(POLL_INTERVAL.min(time.saturating_sub(began.elapsed())));
    }
    let (profile, mut out) = (client.end(window)?, Output::new());
    let printed = match args.json {
        true => write_json(&mut out, &serde_json::to_value(&profile)?),
        false => text::write_window(&mut out, &profile, args.limit),
    };
    // The flame graph is written even if the reader of the output has gone.
    let printed = printed.and_then(|()| out.flush());
    if let Some(file) = file {
        let path = file.write(&profile, &wait_for_stacks(client, window)?)?;
        if !args.json {
            writeln!(out, "\nWrote the flame graph to {path}.")?;
        }
    }
    Ok(printed.and_then(|()| out.flush())?)
}

/// Returns the folded stacks of a closed window, once the broker has resolved their symbols.
pub fn wait_for_stacks(client: &ProfileClient, window: WindowId) -> Result<String> {
    let began = Instant::now();
    while began.elapsed() < STACKS_TIME_MAX {
        match client.stacks(window)? {
            Some(stacks) => return Ok(stacks),
            None => sleep(POLL_INTERVAL),
        }
    }
    bail!("the broker did not resolve the stacks in {STACKS_TIME_MAX:?}; try a shorter profile")
}
