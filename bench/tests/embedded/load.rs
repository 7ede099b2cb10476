//! A run applies its options and properties, or says that it does not.

use std::fs;

use super::*;

const OFFSET_COMMIT: i16 = 8;

/// Runs `produce`, and returns each producer's records by partition.
fn placement(options: &str) -> Value {
    let directory = directory();
    let report = report(&mut bench(
        directory.path(),
        &format!("{SHORT_RUN} --keep {options}"),
    ));
    let kept = directory.path().join(report["kept"].as_str().unwrap());
    let manifest: Value =
        serde_json::from_slice(&fs::read(kept.join("kept.json")).unwrap()).unwrap();
    manifest["written"]["counts"].clone()
}

#[test]
fn partitioner_properties_override_the_key() {
    let class = "org.apache.kafka.clients.producer.RoundRobinPartitioner";
    assert_eq!(
        placement(&format!("--keys 1 -X partitioner.class={class}")),
        json!([[500, 500]])
    );
    // A batch holds 126 records.
    assert_eq!(
        placement("--keys 1 -X partitioner.ignore.keys=true"),
        json!([[504, 496]])
    );
}

#[test]
fn consumers_commit_with_a_driver_file_that_turns_automatic_commits_off() {
    let directory = directory();
    let broker = start_broker(&directory);
    let file = "replicationFactor: 1\nconsumerConfig: enable.auto.commit=false\n";
    fs::write(directory.path().join("d.yaml"), file).unwrap();
    let external = format!("-b {}", broker.info().address);
    let run = SHORT_RUN
        .replace("produce", "e2e")
        .replace("--shards 1", &external);
    for (options, commits) in [
        ("-X enable.auto.commit=false", false),
        ("--driver d.yaml", true),
    ] {
        report(&mut bench(directory.path(), &format!("{run} {options}")));
        let apis = broker.snapshot().unwrap().apis;
        assert_eq!(apis.contains_key(&OFFSET_COMMIT), commits);
    }
    broker.stop().unwrap();
}

#[test]
fn a_report_names_what_the_run_did_not_apply() {
    let run = SHORT_RUN.replace("10000000", "100000");
    let arguments = format!(
        "{run} -X fetch.min.bytes=2 -X client.rack=a -X bootstrap.servers=127.0.0.1:1 \
         -o num.io.threads=3"
    );
    let report = report(&mut bench(directory().path(), &arguments));
    let warnings = report["warnings"].to_string();
    for key in ["fetch.min", "client.rack", "bootstrap", "num.io.threads"] {
        assert!(warnings.contains(key), "{key}: {warnings}");
    }
    assert_eq!(report["ended_by"], "--max-bytes 100000");
}
