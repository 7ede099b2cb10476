//! `e2e`, `sweep`, and the reports beyond text: HTML, HdrHistogram logs and the explanation.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use hdrhistogram::Histogram;
use hdrhistogram::serialization::Deserializer;
use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};

use super::*;

const QUICK_GROUP: &str = "-o group.initial.rebalance.delay.ms=0 -o offsets.topic.num.partitions=1";

fn short_e2e() -> String {
    format!("{} {QUICK_GROUP}", SHORT_RUN.replace("produce", "e2e"))
}

fn error(directory: &Path, arguments: &str) -> String {
    let output = bench(directory, arguments).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{arguments}");
    String::from_utf8(output.stderr).unwrap()
}

/// Checks that `page.html` is self-contained and has each of `parts`.
fn assert_page(directory: &Path, parts: &[&str]) {
    let page = fs::read_to_string(directory.join("page.html")).unwrap();
    for part in parts
        .iter()
        .chain(&["<polyline", "<h2>Settings", "<h2>Host"])
    {
        assert!(page.contains(part), "`{part}` is not in\n{page}");
    }
    for part in ["<script", "<link", "src=", "href=", "url(", "NaN"] {
        assert!(!page.contains(part), "`{part}` is in\n{page}");
    }
    assert!(page.starts_with("<!DOCTYPE html>") && page.ends_with("</html>"));
}

fn decode_base64(text: &str) -> Vec<u8> {
    let alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let digits = text.trim_end_matches('=').chars();
    let digits: Vec<usize> = digits.map(|it| alphabet.find(it).unwrap()).collect();
    let byte = |index: usize| {
        let (digit, used) = (index * 8 / 6, index * 8 % 6);
        ((digits[digit] << 6 | digits[digit + 1]) >> (4 - used)) as u8
    };
    (0..digits.len() * 6 / 8).map(byte).collect()
}

/// Checks that the intervals of each tag in `run.hlog` add up to the report's `TAG_us`.
fn assert_hdr_log(directory: &Path, report: &Value, tags: &[&str]) {
    let text = fs::read(directory.join("run.hlog")).unwrap();
    let (mut sums, mut start) = (BTreeMap::<String, Histogram<u64>>::new(), Duration::ZERO);
    for entry in IntervalLogIterator::new(&text) {
        match entry.unwrap() {
            LogEntry::StartTime(time) | LogEntry::BaseTime(time) => {
                assert!(time.as_secs() > 1_700_000_000);
            }
            LogEntry::Interval(interval) => {
                assert!(interval.start_timestamp() >= start);
                start = interval.start_timestamp();
                let bytes = decode_base64(interval.encoded_histogram());
                let part: Histogram<u64> =
                    Deserializer::new().deserialize(&mut &bytes[..]).unwrap();
                let sum = sums.entry(interval.tag().unwrap().as_str().to_owned());
                *sum.or_insert_with(|| Histogram::new_from(&part)) += &part;
            }
        }
    }
    assert_eq!(sums.keys().collect::<Vec<_>>(), tags);
    for (tag, sum) in sums {
        let summary = &report[format!("{tag}_us")];
        let ns = |name: &str| (summary[name].as_f64().unwrap() * 1e3).round() as u64;
        assert_eq!(summary["count"], sum.len(), "{tag}");
        assert_eq!(
            [ns("p50"), ns("max")],
            [sum.value_at_quantile(0.5), sum.max()]
        );
        assert_eq!(report["percentile_curves"][&tag][0][0], 0.0);
    }
}

/// Checks that the Produce requests of `count` brokers explain the report.
fn assert_explained(report: &Value, count: usize) {
    let profiles = report["broker_profiles"].as_array().unwrap().iter();
    let profiles: Vec<_> = profiles.filter(|it| it["api"] == "Produce").collect();
    assert_eq!(profiles.len(), count, "{report:#}");
    for request in profiles.iter().map(|it| &it["slowest"][0]) {
        let stages = request["stages"].as_array().unwrap().iter();
        let sum: u64 = stages.map(|it| it["us"].as_u64().unwrap()).sum();
        assert_eq!(request["total_us"], sum);
    }
    assert_ne!(report["explanation"]["attributed_to"], "unknown");
}

#[test]
fn produce_and_consume_write_pages_and_a_log() {
    let directory = directory();
    let path = directory.path();
    fs::write(path.join("page.html"), "old ".repeat(1 << 18)).unwrap();
    let options = "--rate 1500 --producers 2 --keep --html page.html --hdr-log run.hlog";
    let produced = report(&mut bench(path, &format!("{SHORT_RUN} {options}")));
    assert_page(
        path,
        &["Latency by percentile", "The slowest requests", "flush"],
    );
    assert_hdr_log(path, &produced, &["batch", "record"]);
    assert_explained(&produced, 1);
    let (mut count, mut previous_s) = (0.0, 0.0);
    for point in produced["timeline"].as_array().unwrap() {
        let t_s = point["t_s"].as_f64().unwrap();
        count += point["records_per_s"].as_f64().unwrap() * (t_s - previous_s);
        previous_s = t_s;
    }
    assert_eq!(count.round(), 1000.0);

    let kept = produced["kept"].as_str().unwrap();
    let consume = format!("consume --dir {kept} --shards 1 --raw-seconds 0 --html page.html");
    report(&mut bench(path, &consume));
    assert_page(
        path,
        &["Consume benchmark", "none lost", "Fetch requests on node"],
    );
}

#[test]
fn latency_explains_only_the_measured_records() {
    let directory = directory();
    let arguments = "latency --records 30 --warmup-records 7 --shards 1 --raw-seconds 0 \
                     --html page.html --hdr-log run.hlog";
    let report = report(&mut bench(directory.path(), arguments));
    assert_page(
        directory.path(),
        &["Latency benchmark", "Explanation of p99.9"],
    );
    assert_hdr_log(directory.path(), &report, &["acknowledged", "consumed"]);
    assert_explained(&report, 1);
    assert_eq!(report["broker_profiles"][0]["requests"], 30);
}

#[test]
fn a_bad_output_file_is_reported_before_the_run_and_a_failed_run_keeps_old_files() {
    let directory = directory();
    let path = directory.path();
    for command in ["produce", "e2e", "latency", "sweep", "consume --dir kept"] {
        let text = error(path, &format!("{command} --html missing/page.html"));
        assert!(
            text.contains("--html: cannot write missing/page.html"),
            "{text}"
        );
    }
    assert!(error(path, "produce --hdr-log .").contains("--hdr-log: cannot write"));
    assert!(error(path, "produce --html a --hdr-log ./a").contains("the same file"));
    assert_eq!(fs::read_dir(path).unwrap().count(), 0);
    fs::write(path.join("old"), "old").unwrap();
    error(
        path,
        &format!("{SHORT_RUN} -o shards=x --html old --hdr-log new"),
    );
    assert_eq!(fs::read_to_string(path.join("old")).unwrap(), "old");
    assert!(!path.join("new").exists());
}

#[test]
fn a_group_consumes_every_record_while_it_is_produced() {
    let directory = directory();
    let path = directory.path();
    for options in [
        "--producers 2 --consumers 2 -X heartbeat.interval.ms=50",
        "--transaction-records 300 -X group.protocol=consumer \
         -o transaction.state.log.num.partitions=1",
    ] {
        let arguments = format!(
            "{} {options} --html page.html --hdr-log run.hlog",
            short_e2e()
        );
        let report = report(&mut bench(path, &arguments));
        for pointer in [
            "/rate/records",
            "/consumed/records",
            "/verified/rate/records",
        ] {
            assert_eq!(report.pointer(pointer).unwrap(), 1000, "{pointer}");
        }
        assert_hdr_log(path, &report, &["batch", "end_to_end", "record"]);
        assert_page(path, &["End-to-end p99", "1,000 records: none lost"]);
    }
    assert!(error(path, "e2e --record-size 35").contains("at least 36"));
}

#[test]
fn end_to_end_latency_counts_from_when_a_record_was_due() {
    // All records are due at once, and the producer can hold only a few of them. The last one is
    // therefore as late as the run is long.
    let options = "--rate 1000000000 --batch-size 16384 --buffer-memory 65536 --request-size 32768";
    let report = report(&mut bench(
        directory().path(),
        &format!("{} {options}", short_e2e()),
    ));
    let elapsed_us = report["consumed"]["elapsed_s"].as_f64().unwrap() * 1e6;
    let longest_us = report["end_to_end_us"]["max"].as_f64().unwrap();
    assert!(
        (longest_us + 250.0 - elapsed_us).abs() < elapsed_us / 100.0,
        "{report:#}"
    );
    assert!(report["warnings"].to_string().contains("% of --rate"));
}

#[test]
fn a_local_cluster_explains_its_latency_on_every_leader() {
    let arguments = short_e2e().replace("partitions 2", "partitions 3") + " --brokers 3";
    let report = report(&mut bench(directory().path(), &arguments));
    assert_eq!(report["consumed"]["records"], 1000);
    assert_explained(&report, 3);
}

#[test]
fn an_external_broker_explains_its_latency_with_or_without_the_metrics_url() {
    let directory = directory();
    let broker = start_broker(&directory);
    let (address, metrics) = (
        broker.info().address,
        broker.info().metrics_address.unwrap(),
    );
    let produce = SHORT_RUN.replace("--shards 1", &format!("-b {address}"));
    let with_url = format!("{produce} --metrics-url http://{metrics}");
    assert_explained(&report(&mut bench(directory.path(), &with_url)), 1);
    assert_explained(&report(&mut bench(directory.path(), &produce)), 1);
    let unexplained = report(&mut bench(
        directory.path(),
        &format!("{produce} --no-profile"),
    ));
    assert!(
        unexplained["explanation"]
            .to_string()
            .contains("--metrics-url")
    );
    let text = error(
        directory.path(),
        &format!("{produce} --metrics-url http://{address}"),
    );
    assert!(
        text.contains(&format!("--metrics-url http://{address}")),
        "{text}"
    );
    broker.stop().unwrap();
}

#[test]
fn a_sweep_reports_each_workload() {
    let directory = directory();
    // No broker meets a bound of one nanosecond, so each search descends to the lowest rate.
    let arguments = "sweep --p99-ms 0.000001 --partitions 1,2 --min-rate 400 --max-rate 800 \
                     --seconds 0.1 --warmup-seconds 0 --shards 1 --max-bytes 10000000 \
                     --html page.html";
    let report = report(&mut bench(directory.path(), arguments));
    assert_eq!(report["results"].as_array().unwrap().len(), 2);
    for (index, partitions) in [(0, 1), (1, 2)] {
        let result = &report["results"][index];
        let rates = [0, 1].map(|step| &result["steps"][step]["offered_per_s"]);
        assert_eq!(json!(rates), json!([800, 400]));
        assert_eq!(
            json!([result["highest"], result["ended_by"]]),
            json!([null, "min_rate"])
        );
        assert_eq!(result["run"]["settings"]["partitions"], partitions);
    }
    assert_page(
        directory.path(),
        &["No rate", "p99 latency by offered rate"],
    );
}

#[test]
fn a_sizing_runs_its_load_in_each_mode() {
    let directory = directory();
    let broker = start_broker(&directory);
    let arguments = format!(
        "sweep --rate 0.1MB/s --record-size 100 --groups 2 --class power-safe,kill-safe -b {} \
         --partitions 2 --producers 1 --max-steps 1 --seconds 0.1 --warmup-seconds 0 \
         --html page.html",
        broker.info().address
    );
    let report = report(&mut bench(directory.path(), &arguments));
    // Whether the steps pass, or count at all, depends on the machine.
    let modes = [0, 1].map(|index| &report["modes"][index]["mode"]);
    assert_eq!(json!(modes), json!(["power-safe", "kill-safe"]));
    assert_eq!(report["rate_per_s"], 1000);
    assert_eq!(report["groups"], 2);
    let version = format!("Ringlog {}", env!("CARGO_PKG_VERSION"));
    assert_eq!(report["broker_version"], version);
    assert!(report["date"].as_str().unwrap().ends_with(" UTC"));
    let page = std::fs::read_to_string(directory.path().join("page.html")).unwrap();
    for part in [
        "0.1 MB/s of 100-byte records",
        "2 groups",
        &version,
        "Kernel",
    ] {
        assert!(page.contains(part), "{part}");
    }
    broker.stop().unwrap();
}
