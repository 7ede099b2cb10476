use std::time::Duration;

use super::java::{self, Summary};
use super::meter::{self, Percentiles};

const WARM_UP: &str = "300 records sent, 900.5 records/sec (0.88 MB/sec), 80.0 ms avg latency, \
    99.0 ms max latency.\nIn steady state.\n";
const PROGRESS: &str =
    "50 records sent, 980.4 records/sec (0.96 MB/sec), 6.1 ms avg latency, 12.0 ms max latency.\n";
const SUMMARIES: &str = "1300 records sent, 950.000000 records/sec (0.93 MB/sec), 20.00 ms avg \
    latency, 99.00 ms max latency, 9 ms 50th, 80 ms 95th, 95 ms 99th, 99 ms 99.9th.\n\
    1000 steady state records sent, 998.500000 records/sec (0.98 MB/sec), 6.20 ms avg latency, \
    31.00 ms max latency, 6 ms 50th, 11 ms 95th, 19 ms 99th, 30 ms 99.9th.\n";

#[test]
fn only_complete_progress_lines_after_the_warm_up_are_counted() {
    let count = |rest: &str| java::steady_record_count(&format!("{WARM_UP}{rest}"));
    assert_eq!(java::steady_record_count(PROGRESS), None);
    assert_eq!(count("50 records sent, 98"), None);
    assert_eq!(
        count(&format!("{PROGRESS}{PROGRESS}{SUMMARIES}")),
        Some(100)
    );
}

#[test]
fn the_summary_is_that_of_the_steady_state() {
    let expected = Summary {
        record_count: 1000,
        records_per_s: 998.5,
        record_us: Percentiles {
            p50: 6000.0,
            p99: 19_000.0,
        },
    };
    let output = format!("{WARM_UP}{PROGRESS}");
    assert_eq!(java::parse_summary(&output), None);
    assert_eq!(java::parse_summary(&(output + SUMMARIES)), Some(expected));
}

#[test]
fn cpu_time_is_divided_by_megabytes() {
    let cpu = Duration::from_millis(30);
    assert_eq!(meter::ms_per_mb(cpu, 12_000_000), Some(2.5));
    assert_eq!(meter::ms_per_mb(cpu, 0), None);
}
