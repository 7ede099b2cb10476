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

#[test]
fn counts_cover_the_requests_of_the_run() {
    let directory = directory();
    let broker = start_broker(&directory);
    let external = format!("-b {} --no-profile", broker.info().address);
    // The second external run must not count the first.
    for target in ["--shards 1", &external, &external] {
        let arguments = format!(
            "produce {target} --counts --records 20 --record-size 1000 --partitions 1 \
             --batch-size 1 --in-flight 1 --warmup-seconds 0 --raw-seconds 0 --max-bytes 1M"
        );
        let report = report(&mut bench(directory.path(), &arguments));
        let (counts, warnings) = (&report["counts"], report["warnings"].to_string());
        let expected = json!({"total": 20, "per_request": 1.0, "per_mb": 1000.0});
        assert_eq!(counts["produce_requests"], expected, "{warnings}");
        assert!(
            counts["broker_writes"]["total"].as_u64() >= Some(20),
            "{counts}"
        );
        for name in ["device_writes", "file_system_commits", "system_calls"] {
            let is_excused = warnings.contains(&name.replace('_', " "));
            assert_eq!(counts[name].is_null(), is_excused, "{name}: {warnings}");
        }
    }
    broker.stop().unwrap();
}

#[test]
fn a_steady_run_is_measured_only_after_retention_has_deleted() {
    let directory = directory();
    let run = "produce --steady 1M --partitions 1 --shards 1 --seconds 0.1 --warmup-seconds 0 \
               --raw-seconds 0 --buffer-memory 1Mi -o log.retention.check.interval.ms=20";
    // No disk holds this cap.
    let report = report(&mut bench(
        directory.path(),
        &format!("{run} --max-bytes 9000T"),
    ));
    assert_eq!(
        report["settings"]["topic_config"]["retention.bytes"],
        "1000000"
    );
    assert!(report["steady"]["fill_bytes"].as_u64() >= Some(1_000_000));
    assert!(report["rate"]["records"].as_u64() > Some(0));
    let never = format!("{run} --max-bytes 3M --rate 5k --topic-config retention.bytes=-1");
    let output = bench(directory.path(), &never).output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(
        !output.status.success() && error.contains("before its steady state"),
        "{error}"
    );
}

#[test]
fn a_search_sizes_itself_by_an_external_broker_and_reports_its_resources() {
    let directory = directory();
    let broker = start_broker(&directory);
    let arguments = format!(
        "produce -b {} --find-producers --verify --max-bytes 1M --warmup-seconds 0 --raw-seconds 0",
        broker.info().address
    );
    let report = report(&mut bench(directory.path(), &arguments));
    let trials = report["producer_trials"].as_array().unwrap();
    assert_eq!(
        json!([trials[0]["producers"], trials[1]["producers"]]),
        json!([1, 2])
    );
    let (settings, node) = (&report["settings"], &report["nodes"][0]);
    assert_eq!(settings["producers"], trials[trials.len() - 2]["producers"]);
    assert_eq!(settings["partitions"], 8);
    assert_eq!(
        report["verified"]["rate"]["records"],
        report["rate"]["records"]
    );
    assert_eq!(node["cpu_count"], report["host"]["core_count"]);
    assert!(node["memory_bytes"].as_u64() > Some(0), "{node}");
    assert!(report["cpu"]["broker_ms_per_mb"].as_f64() > Some(0.0));
    broker.stop().unwrap();
}

#[test]
fn records_that_retention_or_compaction_removed_are_not_lost() {
    let run = "produce --partitions 1 --shards 1 --keys 5 --rate 400 --seconds 1 --linger-ms 0 \
               --warmup-seconds 0 --raw-seconds 0 --max-bytes 10M --topic-config segment.ms=50 \
               -o log.cleaner.backoff.ms=20 -o log.retention.check.interval.ms=20 \
               --verify";
    for settings in [
        "-o log.cleanup.policy=compact",
        "--topic-config retention.ms=200",
    ] {
        let directory = directory();
        let mut command = bench(directory.path(), &format!("{run} {settings}"));
        // The broker may not have removed anything yet.
        let mut reports = std::iter::repeat_with(|| report(&mut command)).take(10);
        let report = reports.find(|it| it["verified"]["faults"]["removed"] != 0);
        let report = report.expect(settings);
        let counts = ["/verified/faults/removed", "/verified/rate/records"];
        let counts = counts.map(|it| report.pointer(it).unwrap().as_u64().unwrap());
        assert_eq!(
            counts[0] + counts[1],
            report["rate"]["records"],
            "{settings}"
        );
    }
}
