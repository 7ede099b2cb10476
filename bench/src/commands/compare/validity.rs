//! Whether a run was valid and long enough, and its broker warm enough, to be published.

use std::fs;
use std::time::Duration;

use serde_json::Value;

use super::process::total_cpu_time;
use crate::output::validity;

pub(super) const RUN_SECONDS_MIN: f64 = 3.0;
/// A timed run's last acknowledgement can arrive slightly before its end.
const TOLERANCE_SECONDS: f64 = 0.05;
/// A JVM counts as warm once its compiler threads use at most this share of its CPU time.
const COMPILER_PERCENT_MAX: f64 = 10.0;
/// The key of that share in a run's report.
pub(super) const COMPILER_PERCENT: &str = "jit_compiler_percent";
/// The key that is true in the report of a run that the figures leave out.
pub(super) const IS_EXCLUDED: &str = "is_excluded";

/// Returns the length of a run's shortest measured interval, if that is too short.
pub(super) fn short_seconds(report: &Value) -> Option<f64> {
    let elapsed = |part: &Value| part["rate"]["elapsed_s"].as_f64();
    // In a run with reads, the writes only provide the records.
    let reads = report.as_object()?.values().filter_map(elapsed);
    let single_records = report["latency_timelines"]["acknowledged"].as_array();
    let seconds = (reads.reduce(f64::min).or(elapsed(report)))
        .or_else(|| single_records?.last()?["t_s"].as_f64());
    seconds.filter(|seconds| *seconds < RUN_SECONDS_MIN - TOLERANCE_SECONDS)
}

pub(super) fn is_cold(report: &Value) -> bool {
    report[COMPILER_PERCENT].as_f64() > Some(COMPILER_PERCENT_MAX)
}

/// Judges the highest steal time of a run and of its reads.
pub(super) fn steal(report: &Value) -> Option<String> {
    let parts = report.as_object()?.values().chain([report]);
    let shares = parts.flat_map(|it| [&it["steal_percent"], &it["cpu"]["steal_percent"]]);
    validity::steal(shares.filter_map(Value::as_f64).reduce(f64::max)?)
}

/// Returns why a run is invalid. Such a run never counts.
pub(super) fn invalid_reasons(report: &Value) -> Vec<String> {
    let own = report["invalid"].as_array().into_iter().flatten();
    let mut reasons = Vec::from_iter(own.filter_map(Value::as_str).map(str::to_owned));
    reasons.extend(steal(report).filter(|it| !reasons.contains(it)));
    reasons
}

/// Returns why a run is short or cold. Such a run counts only without `--strict`.
pub(super) fn weaknesses(report: &Value) -> Vec<String> {
    let short = short_seconds(report).map(|_| format!("a run lasted under {RUN_SECONDS_MIN} s"));
    let percent = report[COMPILER_PERCENT]
        .as_f64()
        .filter(|_| is_cold(report));
    let cold = percent.map(|it| format!("the JIT compiler used {it:.0} % of the CPU time"));
    short.into_iter().chain(cold).collect()
}

/// Returns the reasons for which `--strict` repeats a round.
pub(super) fn flaws(report: &Value) -> Vec<String> {
    [invalid_reasons(report), weaknesses(report)].concat()
}

/// The start of an interval in which the work of a broker's JIT compiler is measured.
pub(super) struct CompilerMeter {
    process_ids: Vec<u32>,
    total: Option<Duration>,
    compiling: Option<Duration>,
}

impl CompilerMeter {
    pub(super) fn start(process_ids: Vec<u32>) -> CompilerMeter {
        CompilerMeter {
            total: total_cpu_time(&process_ids),
            compiling: compiler_time(&process_ids),
            process_ids,
        }
    }

    /// Returns the compiler's share of the CPU time, or `None` if the broker is no known JVM.
    pub(super) fn percent(&self) -> Option<f64> {
        let compiling = compiler_time(&self.process_ids)?.saturating_sub(self.compiling?);
        let total = total_cpu_time(&self.process_ids)?.saturating_sub(self.total?);
        Some(100.0 * compiling.div_duration_f64(total))
    }
}

/// Returns the CPU time of HotSpot's threads `C1 CompilerThread` and `C2 CompilerThread`.
fn compiler_time(process_ids: &[u32]) -> Option<Duration> {
    let time = |thread: fs::DirEntry| {
        let stat = fs::read_to_string(thread.path().join("stat")).ok()?;
        let (_, fields) = stat.split_once(" CompilerThre) ")?;
        // The user and the system time, in hundredths of a second.
        let ticks = fields.split(' ').skip(11).take(2);
        let ticks: u64 = ticks.flat_map(str::parse::<u64>).sum();
        Some(Duration::from_millis(10 * ticks))
    };
    let threads = (process_ids.iter()).flat_map(|id| fs::read_dir(format!("/proc/{id}/task")));
    let times = threads.flatten().flatten().filter_map(time);
    times.reduce(|sum, time| sum + time)
}
