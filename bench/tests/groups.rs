//! Every workload of `bench groups`, at a tiny scale, against a broker in this process.

#![allow(clippy::disallowed_methods, reason = "it runs the binary")]

use std::path::Path;
use std::process::{Command, Output};

use ringlog_broker::server::Broker;
use ringlog_config::BrokerConfig;
use ringlog_io::StopSignal;
use serde_json::Value;

fn start(directory: &Path) -> Broker {
    let settings = [
        &format!("log.dirs={}", directory.display()),
        "listeners=PLAINTEXT://127.0.0.1:0",
        "metrics.listener=",
        "shards=1",
        "offsets.topic.num.partitions=3",
        "group.initial.rebalance.delay.ms=100",
        "log.cleaner.backoff.ms=100",
    ];
    let config = BrokerConfig::load(None, &settings.map(str::to_owned)).unwrap();
    Broker::start(config, StopSignal::new()).unwrap()
}

fn bench(broker: &Broker, arguments: &str) -> Output {
    let address = broker.info().address.to_string();
    let mut command = Command::new(env!("CARGO_BIN_EXE_bench"));
    command.args(["groups", "--json", "-b", &address]);
    command.args(arguments.split(' ')).output().unwrap()
}

fn figure(broker: &Broker, arguments: &str, name: &str) -> f64 {
    let output = bench(broker, arguments);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments}: {errors}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    report[name].as_f64().unwrap()
}

#[test]
fn group_workloads_run_and_stored_offsets_are_verified() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let broker = start(directory.path());
    let commits = "commits --groups 4 --seconds 2 --warmup-seconds 0";
    assert!(figure(&broker, commits, "commits_per_s") > 0.0);
    let members = format!("members --groups 4 --broker-pid {}", std::process::id());
    assert_eq!(figure(&broker, &members, "members"), 12.0);
    assert_eq!(figure(&broker, "store --groups 10", "offsets"), 1000.0);
    broker.stop().unwrap();

    let broker = start(directory.path());
    assert_eq!(figure(&broker, "load --groups 10", "offsets"), 1000.0);
    let missing = bench(&broker, "load --groups 11");
    let errors = String::from_utf8_lossy(&missing.stderr);
    assert!(errors.contains("does not have the offsets"), "{errors}");
    broker.stop().unwrap();
}

#[test]
fn the_compaction_workload_ends_when_the_log_has_shrunk() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let broker = start(directory.path());
    let compaction = "compaction --megabytes 8 --rate 1000 --seconds 1 --warmup-seconds 1";
    assert!(figure(&broker, compaction, "produce_p99_compacting_ms") > 0.0);
    broker.stop().unwrap();
}
