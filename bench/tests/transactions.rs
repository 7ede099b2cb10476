//! `bench produce` with transactions, against the embedded broker.

#![allow(clippy::disallowed_methods, reason = "it runs the binary")]

use std::process::{Command, Output};

use serde_json::Value;

fn produce(options: &str) -> Output {
    let common = "produce --raw-seconds 0 --warmup-seconds 0 --partitions 2 --shards 1 --json \
                  -o transaction.state.log.num.partitions=2";
    let mut command = Command::new(env!("CARGO_BIN_EXE_bench"));
    command.args(common.split(' ')).args(options.split(' '));
    let directory = ["--dir", env!("CARGO_TARGET_TMPDIR")];
    command.args(directory).output().unwrap()
}

fn report(options: &str) -> Value {
    let output = produce(options);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn every_transaction_is_counted_and_read_back() {
    let report = report("--records 50 --producers 2 --transaction-records 10 --spread --verify");
    let transactions = &report["transactions"];
    // Each producer commits 10, 10 and 5 records.
    assert_eq!(transactions["count"], 6);
    assert_eq!(transactions["commit_us"]["count"], 6);
    assert_eq!(transactions["protocol_version"], 2);
    assert_eq!(report["verified"]["rate"]["records"], 50);
}

#[test]
fn the_last_timed_transaction_is_committed() {
    let report = report("--records 50 --transaction-ms 30s --verify cold");
    assert_eq!(report["transactions"]["count"], 1);
    assert_eq!(report["verified"]["rate"]["records"], 50);
}

#[test]
fn a_transactional_id_requires_a_transaction_size() {
    let output = produce("--records 1 -X transactional.id=t");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains("--transaction-ms"), "{errors}");
    assert_eq!(output.status.code(), Some(1));
}
