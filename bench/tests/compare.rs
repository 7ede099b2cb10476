//! `bench compare` with real brokers. `bench` itself is the Ringlog program.

#![allow(clippy::disallowed_methods, reason = "it runs the binary")]

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::TempDir;

const BENCH: &str = env!("CARGO_BIN_EXE_bench");
const DOCUMENT: &str =
    "before\n<!-- bench compare: begin -->\nstale\n<!-- bench compare: end -->\nafter\n";

/// Returns a directory that holds `results.md`.
fn directory() -> TempDir {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    fs::write(directory.path().join("results.md"), DOCUMENT).unwrap();
    directory
}

fn compare(directory: &Path, options: &str) -> Command {
    let mut command = Command::new(BENCH);
    command.current_dir(directory).arg("compare");
    command.args(options.split_whitespace());
    if !options.contains("--from") {
        command.arg("--drain-seconds=0");
    }
    command
}

/// Compares the brokers `one` and `two`, and writes to `results.md` and `page.html`.
fn two_brokers(directory: &Path, second_setting: &str, options: &str) -> Command {
    let mut command = compare(directory, options);
    command.args(["--ringlog", &format!("one={BENCH} -o shards=1")]);
    command.args(["--ringlog", &format!("two={BENCH} -o {second_setting}")]);
    command.args("--dir runs --max-bytes 200000000 --warmup-seconds 0".split(' '));
    command.args(["--update", "results.md", "--html", "page.html"]);
    command
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Saves `result` as `counted.json` with its invalid runs counted, because a busy machine can make
/// any run invalid. Returns it with the resulting rows.
fn with_every_run(directory: &Path, result: &[u8]) -> Value {
    let text = str::from_utf8(result).unwrap();
    let text = text.replace("\"is_excluded\": true", "\"is_excluded\": false");
    fs::write(directory.join("counted.json"), text).unwrap();
    let mut command = compare(directory, "--from counted.json --json");
    serde_json::from_slice(&command.output().unwrap().stdout).unwrap()
}

/// Asserts that no process works in `directory`, and that no run's data is left.
fn assert_cleaned_up(directory: &Path) {
    let directory = fs::canonicalize(directory).unwrap();
    for process in fs::read_dir("/proc").unwrap().flatten() {
        let current = fs::read_link(process.path().join("cwd"));
        assert!(!current.is_ok_and(|it| it.starts_with(&directory)));
    }
    let mut entries = fs::read_dir(directory.join("runs")).unwrap().flatten();
    assert!(!entries.any(|entry| entry.path().is_dir()));
}

fn assert_no_output(directory: &Path) {
    let document = fs::read_to_string(directory.join("results.md")).unwrap();
    assert_eq!(document, DOCUMENT);
    assert!(!directory.join("page.html").exists());
}

#[test]
fn two_brokers_are_compared_and_the_saved_result_renders_the_same() {
    let directory = directory();
    let directory = directory.path();
    let options = "--workloads kill-safe,idle --rounds 2 --seconds 0.3 --raw-seconds 0.05 \
                   --save result.json";
    let ran = two_brokers(directory, "shards=2", options)
        .output()
        .unwrap();
    let progress = stderr(&ran);
    assert!(ran.status.success(), "{progress}");
    assert_cleaned_up(directory);
    let runs = progress
        .lines()
        .filter_map(|it| it.split_once("kill-safe on "));
    let order: Vec<&str> = runs.map(|(_, rest)| &rest[..3]).collect();
    assert_eq!(order, ["one", "two", "two", "one"]);

    let read = |name: &str| fs::read_to_string(directory.join(name)).unwrap();
    fs::write(directory.join("again.md"), DOCUMENT).unwrap();
    let options = "--from result.json --update again.md --html again.html";
    let again = compare(directory, options).output().unwrap();
    assert_eq!(again.stdout, ran.stdout, "{}", stderr(&again));
    assert_eq!(read("again.md"), read("results.md"));
    assert_eq!(read("again.html"), read("page.html"));

    let result = with_every_run(directory, read("result.json").as_bytes());
    let options = "--from counted.json --update results.md --html page.html --svg chart.svg";
    let counted = compare(directory, options).output().unwrap();
    assert!(counted.status.success(), "{}", stderr(&counted));
    let rate = |broker: &str, round: usize| {
        let report = &result["workloads"][0]["reports"][broker][round];
        assert_eq!(report["mode"], "kill-safe");
        report["rate"]["mb_per_s"].as_f64().unwrap()
    };
    let expected = (rate("two", 0) / rate("one", 0) + rate("two", 1) / rate("one", 1)) / 2.0;
    let ratio = result["summary"][0]["ratios"]["two"]["median"].as_f64();
    assert!((ratio.unwrap() / expected - 1.0).abs() < 1e-9, "{ratio:?}");
    let document = read("results.md");
    assert!(document.starts_with("before\n") && document.ends_with("after\n"));
    for part in ["| two / one |", "disk limit (%)", "% of a core", "shards=2"] {
        assert!(document.contains(part), "{document}");
    }
    let disk = result["workloads"][0]["reports"]["one"][0]["disk"]["bytes_per_byte"].as_f64();
    let has_no_device = document.contains("cannot count disk bytes");
    assert!(disk >= Some(1.0) || has_no_device, "{disk:?}");
    assert!(read("page.html").contains("Throughput: two relative to one"));
    assert!(read("chart.svg").contains("two relative to one"));
}

#[test]
fn a_heading_follows_the_brokers_settings_and_an_invalid_run_has_no_figures() {
    let directory = directory();
    let directory = directory.path();
    let options = "--workloads produce --class kill-safe --rounds 1 --seconds 0.1 --json \
                   --raw-seconds 0";
    let mut command = two_brokers(directory, "log.flush.interval.messages=1", options);
    // No producer reaches this rate.
    command.args([
        "-o",
        "shards=1",
        "--options=produce=--partitions 1 --rate 1000GB/s",
    ]);
    let ran = command.output().unwrap();
    assert!(ran.status.success(), "{}", stderr(&ran));
    let result: Value = serde_json::from_slice(&ran.stdout).unwrap();
    assert!(result["summary"].as_array().unwrap().is_empty());
    let invalid = result["invalid"].to_string();
    assert!(invalid.contains("on one: left out because"), "{invalid}");
    with_every_run(directory, &ran.stdout);
    let rendered = compare(directory, "--from counted.json").output().unwrap();
    let text = String::from_utf8(rendered.stdout).unwrap();
    let heading = "Unequal durability: one acknowledges without a flush (kill-safe); two flushes";
    assert!(text.contains(heading), "{text}");
}

#[test]
fn tls_and_acl_workloads_run_on_their_own_brokers() {
    let directory = directory();
    let options = "--workloads fetch-tls,kill-safe-16k-acls --rounds 1 --seconds 0.1 --json \
                   --raw-seconds 0 --warmup-seconds 0 --dir runs --max-bytes 200000000 -o shards=1";
    let mut command = compare(directory.path(), options);
    let ran = command.args(["--ringlog", BENCH]).output().unwrap();
    let progress = stderr(&ran);
    assert!(ran.status.success(), "{progress}");
    assert_cleaned_up(directory.path());
    assert_eq!(progress.matches("starting Ringlog").count(), 3);
    let result = with_every_run(directory.path(), &ran.stdout);
    let fetched = &result["workloads"][2]["reports"]["Ringlog"][0]["verified"];
    assert!(fetched["rate"]["records"].as_u64() > Some(0), "{fetched}");
    let rows = result["summary"].as_array().unwrap();
    let has_row = |field: &str, value: &str| rows.iter().any(|row| row[field] == value);
    assert!(has_row("label", "Throughput / own without ACLs"));
    assert!(has_row("figure", "fetch_mb_per_s"));
}

#[test]
fn a_queue_workload_accepts_every_record() {
    let directory = directory();
    let options = "--workloads queue --rounds 1 --seconds 0.1 --json --raw-seconds 0 \
                   --warmup-seconds 0 --dir runs --max-bytes 200000000 -o shards=1";
    let mut command = compare(directory.path(), options);
    let ran = command.args(["--ringlog", BENCH]).output().unwrap();
    assert!(ran.status.success(), "{}", stderr(&ran));
    let result = with_every_run(directory.path(), &ran.stdout);
    let report = &result["workloads"][0]["reports"]["Ringlog"][0];
    assert_eq!(report["verified"]["is_queue"], true);
    assert_eq!(
        report["verified"]["rate"]["records"],
        report["rate"]["records"]
    );
    assert_eq!(result["summary"][0]["figure"], "accepted_per_s");
}

#[test]
fn workloads_restart_their_broker_and_run_on_three_nodes() {
    let directory = directory();
    let options = "--workloads offsets-load,replicated-transactions --rounds 1 --seconds 1 --json \
                   --options offsets-load=--groups=5 --warmup-seconds 0 --dir runs \
                   --max-bytes 200000000 -o shards=1 -o transaction.state.log.num.partitions=1";
    let mut command = compare(directory.path(), options);
    let ran = command.args(["--ringlog", BENCH]).output().unwrap();
    assert!(ran.status.success(), "{}", stderr(&ran));
    assert_cleaned_up(directory.path());
    let result = with_every_run(directory.path(), &ran.stdout);
    for (row, figure) in [(1, "offsets_start_s"), (2, "transactions_per_s")] {
        let row = &result["summary"][row];
        assert_eq!(row["figure"], figure);
        assert!(row["values"]["Ringlog"]["median"].as_f64() > Some(0.0));
    }
}

#[test]
fn prepared_requests_reach_every_leader() {
    let directory = directory();
    let options = "--workloads replay-replicated --rounds 1 --seconds 0.1 --json --raw-seconds 0 \
                   --options replay-replicated=--batch-size=1 --warmup-seconds 0 --dir runs \
                   --max-bytes 900M -o shards=1";
    let mut command = compare(directory.path(), options);
    let ran = command.args(["--ringlog", BENCH]).output().unwrap();
    assert!(ran.status.success(), "{}", stderr(&ran));
    let result = with_every_run(directory.path(), &ran.stdout);
    let report = &result["workloads"][0]["reports"]["Ringlog"][0];
    assert_eq!(report["leaders"], 3);
    assert_eq!(report["replication_factor"], 3);
    assert_eq!(result["summary"][2]["figure"], "machine_cpu_ms_per_mb");
}

#[test]
fn an_invalid_round_is_repeated_and_left_out_on_all_brokers() {
    let directory = directory();
    // --max-bytes ends every run early, and no producer reaches this rate.
    let options = "--workloads fetch --rounds 1 --strict --attempts 2 --warm-memory 1M --json";
    let mut command = two_brokers(directory.path(), "shards=1", options);
    command.arg("--options=fetch=--partitions 1 --max-bytes 100k --rate 1G");
    let ran = command.output().unwrap();
    let progress = stderr(&ran);
    assert!(ran.status.success(), "{progress}");
    let runs = progress
        .lines()
        .filter_map(|it| it.strip_prefix("round 1/1: fetch on "));
    assert_eq!(
        Vec::from_iter(runs.map(|it| &it[..3])),
        ["one", "two", "one", "two"]
    );
    let result: Value = serde_json::from_slice(&ran.stdout).unwrap();
    assert!(result["summary"].as_array().unwrap().is_empty());
    let exclusions = result["exclusions"].to_string();
    for effect in ["a round was repeated", "round 1 is left out"] {
        assert!(exclusions.contains(effect), "{exclusions}");
    }
}

#[test]
fn a_broker_that_cannot_start_changes_nothing() {
    let directory = directory();
    let ran = two_brokers(directory.path(), "shards=many", "").output();
    let ran = ran.unwrap();
    let told = stderr(&ran);
    assert_eq!(ran.status.code(), Some(1), "{told}");
    assert!(
        told.contains("cannot start two") && told.contains("many"),
        "{told}"
    );
    assert_cleaned_up(directory.path());
    assert_no_output(directory.path());
}

#[test]
fn ctrl_c_stops_the_brokers_and_changes_nothing() {
    let directory = directory();
    let options = "--workloads kill-safe-20mb --rounds 100 --seconds 0.2";
    let mut command = two_brokers(directory.path(), "shards=1", options);
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    let progress = BufReader::new(child.stderr.take().unwrap());
    let mut lines = progress.lines().map(Result::unwrap);
    assert!(lines.any(|line| line.starts_with("round 1/100")));
    kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGINT).unwrap();
    assert!(lines.any(|line| line.contains("interrupted")));
    assert_eq!(child.wait().unwrap().code(), Some(1));
    assert_cleaned_up(directory.path());
    assert_no_output(directory.path());
}

#[test]
fn missing_tools_are_named() {
    let directory = directory();
    let directory = directory.path();
    let told = || {
        let mut command = compare(directory, "--kafka");
        command.env_remove("JAVA_HOME").env("PATH", directory);
        stderr(&command.env("XDG_CACHE_HOME", directory).output().unwrap())
    };
    assert!(told().contains("no `java`"), "{}", told());
    std::os::unix::fs::symlink(BENCH, directory.join("java")).unwrap();
    assert!(told().contains("no `mvn`"), "{}", told());
    let mut backlog = compare(directory, "--workloads librdkafka-backlog");
    let error = stderr(&backlog.env("PATH", directory).output().unwrap());
    assert!(error.contains("no `kcat`"), "{error}");
}
