//! `bench` with its embedded broker, run from outside the repository.

#![allow(clippy::disallowed_methods, reason = "it runs the binary")]

#[path = "embedded/agents.rs"]
mod agents;
#[path = "embedded/load.rs"]
mod load;
#[path = "embedded/options.rs"]
mod options;
#[path = "embedded/record.rs"]
mod record;
#[path = "embedded/replay.rs"]
mod replay;
#[path = "embedded/reports.rs"]
mod reports;
#[path = "embedded/shape.rs"]
mod shape;

use std::path::Path;
use std::process::{Command, Output};

use ringlog_broker::server::Broker;
use ringlog_config::BrokerConfig;
use ringlog_io::StopSignal;
use serde_json::{Value, json};
use tempfile::TempDir;

const SHORT_RUN: &str = "produce --records 1000 --partitions 2 --shards 1 --warmup-seconds 0 \
                         --max-bytes 10000000 --raw-seconds 0";

fn directory() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

fn start_broker(directory: &TempDir) -> Broker {
    let settings = [
        &format!("log.dirs={}/data", directory.path().display()),
        "listeners=PLAINTEXT://127.0.0.1:0",
        "metrics.listener=127.0.0.1:0",
        "shards=1",
        "group.initial.rebalance.delay.ms=0",
        "offsets.topic.num.partitions=1",
    ];
    let config = BrokerConfig::load(None, &settings.map(str::to_owned)).unwrap();
    Broker::start(config, StopSignal::new()).unwrap()
}

fn bench(current_directory: &Path, arguments: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_bench"));
    command
        .env_clear()
        .current_dir(current_directory)
        .args(arguments.split(' '));
    command
}

fn report(command: &mut Command) -> Value {
    let Output {
        status,
        stdout,
        stderr,
    } = command.arg("--json").output().unwrap();
    assert!(status.success(), "{}", String::from_utf8_lossy(&stderr));
    serde_json::from_slice(&stdout).unwrap()
}

#[test]
fn a_cold_verification_works_in_any_directory() {
    let (empty, cache) = (directory(), directory());
    let arguments = format!("{SHORT_RUN} --acks all --verify cold");
    // Not even root can write to /proc.
    for current_directory in [empty.path(), Path::new("/proc")] {
        let mut command = bench(current_directory, &arguments);
        let report = report(command.env("XDG_CACHE_HOME", cache.path()));
        assert_eq!(report["verified"]["rate"]["records"], 1000);
        assert_eq!(report["verified"]["is_cold"], true);
        assert_eq!(report["class"], "P (the broker's default)");
        assert_eq!(report["mode"], "power-safe");
    }
    assert!(empty.path().join("bench-data").is_dir());
    assert!(cache.path().join("ringlog-bench").is_dir());
}

#[test]
fn each_dir_becomes_a_log_directory_and_is_cleaned_up() {
    let directory = directory();
    let arguments = format!("{SHORT_RUN} --dir a --dir b --verify cold");
    let report = report(&mut bench(directory.path(), &arguments));
    assert_eq!(report["verified"]["rate"]["records"], 1000);
    let broker = report["broker"].as_str().unwrap();
    assert!(broker.contains("2 log directories"), "{broker}");
    for name in ["a", "b"] {
        let mut left = std::fs::read_dir(directory.path().join(name)).unwrap();
        assert!(left.all(|it| it.unwrap().path().is_file()));
    }
    let kept = bench(directory.path(), &format!("{arguments} --keep")).output();
    assert!(String::from_utf8_lossy(&kept.unwrap().stderr).contains("only one --dir"));
}

#[test]
fn options_override_properties_and_the_report_shows_the_result() {
    let directory = directory();
    let file = "acks=1\nlinger.ms=1\nbatch.size=1000\nbootstrap.servers=127.0.0.1:1\n";
    std::fs::write(directory.path().join("client.properties"), file).unwrap();
    let arguments = format!(
        "{SHORT_RUN} --class kill-safe --command-config client.properties -X linger.ms=2 \
         -X batch.size=2000 --batch-size 3000"
    );
    let report = report(&mut bench(directory.path(), &arguments));
    let settings = ["acks", "idempotent", "linger_ms", "batch_size"];
    let settings = settings.map(|name| &report["settings"][name]);
    assert_eq!(json!(settings), json!(["1", false, 2, 3000]));
    assert_eq!(
        json!([report["class"], report["mode"]]),
        json!(["K", "kill-safe"])
    );
}

#[test]
fn overrides_reach_the_broker_of_a_consume_run() {
    let directory = directory();
    let produced = report(&mut bench(directory.path(), &format!("{SHORT_RUN} --keep")));
    let kept = produced["kept"].as_str().unwrap();
    let consume = format!("consume --dir {kept} --raw-seconds 0 --records 1000 -o");
    let consumed = report(&mut bench(directory.path(), &format!("{consume} shards=1")));
    let broker = consumed["broker"].as_str().unwrap();
    assert!(broker.starts_with("embedded, 1 shards"), "{broker}");
    let rejected = bench(directory.path(), &format!("{consume} shards=x\r"))
        .output()
        .unwrap();
    let error = String::from_utf8(rejected.stderr).unwrap();
    assert!(
        error.contains("invalid configuration") && !error.contains('\r'),
        "{error}"
    );
}

#[test]
fn a_read_reports_the_bytes_of_each_fetch_path() {
    let directory = directory();
    for (options, path) in [
        ("hot", "memory"),
        ("cold", "sendfile"),
        ("cold -o fetch.path=splice", "splice"),
        ("cold -o fetch.path=direct", "direct"),
    ] {
        let arguments = format!("{SHORT_RUN} --verify {options}");
        let report = report(&mut bench(directory.path(), &arguments));
        let bytes = &report["verified"]["fetch_path_bytes"];
        assert!(bytes[path].as_u64().unwrap() > 800_000, "{bytes}");
    }
}

#[test]
fn a_run_on_tmpfs_warns_that_nothing_is_durable() {
    let memory = tempfile::tempdir_in("/dev/shm").unwrap();
    let arguments =
        format!("{SHORT_RUN} --verify cold").replace("raw-seconds 0", "raw-seconds 1ms");
    let report = report(&mut bench(memory.path(), &arguments));
    assert_eq!(report["verified"]["rate"]["records"], 1000);
    let warning = report["warnings"][0].as_str().unwrap();
    assert!(warning.contains("nothing is durable"), "{warning}");
    assert_eq!(report["share_of_appends"], Value::Null);
    let findings = report["host"]["tune_findings"].as_array().unwrap();
    assert!(
        findings
            .iter()
            .any(|it| it["check"] == "fs.type" && it["current"] == "tmpfs")
    );
    let warning = report["warnings"][1].as_str().unwrap();
    assert!(warning.contains("may not be power-safe"), "{warning}");
}

#[test]
fn the_embedded_broker_has_the_default_tail_cache() {
    let directory = directory();
    let report = report(&mut bench(directory.path(), SHORT_RUN));
    let broker = report["broker"].as_str().unwrap();
    assert!(!broker.contains("tail.cache"), "{broker}");
}

#[test]
fn a_group_reads_every_record_once() {
    let directory = directory();
    let produced = report(&mut bench(directory.path(), &format!("{SHORT_RUN} --keep")));
    let consume = format!(
        "consume --dir {} --raw-seconds 0 --consumers 2 -X heartbeat.interval.ms=50 \
         -o shards=1 -o group.initial.rebalance.delay.ms=0 \
         -o group.consumer.min.heartbeat.interval.ms=50 \
         -o group.consumer.heartbeat.interval.ms=50 --group",
        produced["kept"].as_str().unwrap()
    );
    for options in ["g", "-X group.protocol=consumer"] {
        let consumed = report(&mut bench(
            directory.path(),
            &format!("{consume} {options}"),
        ));
        assert_eq!(consumed["rate"]["records"], 1000, "{options}");
    }
    let repeated = bench(directory.path(), &format!("{consume} g")).output();
    let error = String::from_utf8(repeated.unwrap().stderr).unwrap();
    assert!(error.contains("group `g` already has offsets"), "{error}");
}

#[test]
fn three_brokers_store_three_copies_and_verify_after_a_restart() {
    let directory = directory();
    let cluster = "--brokers 3 --broker-rtt-ms 2 --idle-partitions 1";
    let arguments = format!("{SHORT_RUN} --acks all {cluster} --verify cold");
    let replicated = report(&mut bench(directory.path(), &arguments));
    assert_eq!(replicated["verified"]["rate"]["records"], 1000);
    assert_eq!(replicated["replication_factor"], 3);
    assert_eq!(replicated["settings"]["idle_partitions"], 1);
    assert_eq!(replicated["settings"]["broker_rtt_ms"], 2);
    assert!(replicated["cpu"]["broker_ms_per_mb"].is_number());
    let single = report(&mut bench(directory.path(), SHORT_RUN));
    assert!(single.get("replication_factor").is_none());
}
