//! The arguments of `ringlog tune link`, and what each of the two hosts does.

use std::io::Write;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{ArgGroup, Args};
use serde_json::json;

use super::connect::connect;
use super::handshake::Code;
use super::listen::Listener;
use super::options::{parse_address, parse_rate, seconds_within};
use super::report::Report;
use super::session::{self, SECONDS};
use super::settings::Settings;
use crate::terminal::escapes::escape_control;
use crate::terminal::log_output::LogOutput;
use crate::terminal::output::Output;
use crate::terminal::text::write_json;
use crate::tune::tree::Tree;

#[derive(Args, Clone, Debug)]
#[command(group = ArgGroup::new("role").required(true).args(["peer", "listen"]))]
pub(in crate::tune) struct LinkArgs {
    /// Measure the link to the host that runs `ringlog tune link --listen` on this address
    #[arg(value_name = "HOST:PORT", value_parser = parse_address, requires = "code")]
    peer: Option<String>,
    /// Wait on this address for the other host, serve one measurement and exit
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    listen: Option<String>,
    /// The code that both hosts must know. Without it, --listen prints a random one
    #[arg(long, env = "RINGLOG_LINK_CODE", hide_env_values = true, value_parser = Code::parse)]
    code: Option<Code>,
    /// How long to fill the link in each direction
    #[arg(
        long,
        value_name = "SECONDS",
        default_value = "10",
        conflicts_with = "listen"
    )]
    #[arg(value_parser = seconds_within(SECONDS))]
    seconds: Duration,
    /// Recommend buffers for this rate of one connection, such as 200MB/s or 10Gbit/s
    #[arg(long, value_parser = parse_rate, conflicts_with = "listen")]
    rate: Option<u64>,
    /// How long --listen waits for the other host
    #[arg(
        long,
        value_name = "SECONDS",
        default_value = "300",
        conflicts_with = "peer"
    )]
    #[arg(value_parser = seconds_within(0.1..=3600.0))]
    wait: Duration,
    /// Fail if the other host makes no progress for this long
    #[arg(long, value_name = "SECONDS", default_value = "10")]
    #[arg(value_parser = seconds_within(0.1..=120.0))]
    timeout: Duration,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub(in crate::tune) fn run(args: &LinkArgs) -> Result<()> {
    let settings = Settings::read(&Tree::of_this_host())?;
    match (&args.listen, &args.peer, &args.code) {
        (Some(address), _, _) => serve(args, address, &settings),
        (None, Some(peer), Some(code)) => measure(args, peer, code, settings),
        _ => unreachable!("clap requires --listen, or a peer and a code"),
    }
}

fn measure(args: &LinkArgs, peer: &str, code: &Code, settings: Settings) -> Result<()> {
    let mut channel = connect(peer, code, args.timeout)?;
    note(&format!(
        "Filling the link to {peer} for {} s in each direction.",
        args.seconds.as_secs_f64()
    ));
    let measurement = session::measure(&mut channel, args.seconds, settings)
        .with_context(|| format!("cannot measure the link to {peer}"))?;
    let report = Report::new(peer, measurement, args.rate);
    let mut out = Output::new();
    if args.json {
        write_json(&mut out, &json!(report))?;
    } else {
        report.write(&mut out)?;
    }
    Ok(out.flush()?)
}

fn serve(args: &LinkArgs, address: &str, settings: &Settings) -> Result<()> {
    let listener = Listener::bind(address, args.timeout)?;
    let code = args.code.clone().map_or_else(Code::generate, Ok)?;
    announce(args, &listener, &code)?;
    let (mut channel, peer) = listener.accept(&code, args.wait, args.timeout, note)?;
    note(&format!("Measuring the link to {peer}."));
    session::serve(&mut channel, settings)
        .with_context(|| format!("cannot measure the link to {peer}"))?;
    note("Done. The other host has the report.");
    Ok(())
}

/// Prints the address, and the code unless the operator has chosen it.
fn announce(args: &LinkArgs, listener: &Listener, code: &Code) -> Result<()> {
    let address = listener.address();
    let generated = args.code.is_none().then(|| code.text());
    let mut out = Output::new();
    if args.json {
        write_json(&mut out, &json!({ "address": address, "code": generated }))?;
        return Ok(out.flush()?);
    }
    let target = if address.ip().is_unspecified() {
        format!("HOST:{}", address.port())
    } else {
        address.to_string()
    };
    writeln!(
        out,
        "Listening on {address} for up to {} s. On the other host, run:\n  \
         ringlog tune link {target} --code {}",
        args.wait.as_secs_f64(),
        generated.unwrap_or("CODE")
    )?;
    Ok(out.flush()?)
}

fn note(line: &str) {
    let _ = LogOutput.write_all(format!("{}\n", escape_control(line)).as_bytes());
}
