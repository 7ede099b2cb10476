//! The options that add a measurement or a comparison to a run.

use std::path::PathBuf;

use clap::Args;

use super::seconds;

pub(crate) const DRAIN_SECONDS: f64 = 2.0;

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct DiskArgs {
    /// Report the bytes written to the block device that holds DIR, per byte of values
    #[arg(long, value_name = "DIR")]
    pub(crate) disk_bytes: Option<PathBuf>,
    /// How long --disk-bytes keeps counting after the load, to include deferred writes
    #[arg(long, value_name = "TIME", default_value_t = DRAIN_SECONDS, value_parser = seconds)]
    #[arg(requires = "disk_bytes")]
    pub(crate) drain_seconds: f64,
}

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct BaselineArgs {
    /// Compare with the --json report of an earlier run, and exit with status 3 if this run is
    /// worse by more than the noise. Repeat it to measure the noise between runs
    #[arg(long, value_name = "FILE")]
    pub(crate) baseline: Vec<PathBuf>,
    /// The least noise to assume with --baseline
    #[arg(long, value_name = "PERCENT", default_value_t = 10.0, value_parser = percent)]
    #[arg(requires = "baseline")]
    pub(crate) tolerance: f64,
}

fn percent(text: &str) -> Result<f64, String> {
    let percent = text.trim_end_matches('%').parse().ok();
    let percent = percent.filter(|it: &f64| it.is_finite() && *it >= 0.0);
    percent.ok_or_else(|| "expected a percentage such as 5".to_owned())
}
