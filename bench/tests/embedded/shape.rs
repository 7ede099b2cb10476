//! `--shape`: replays a file, and records the replay.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::record::{error_of, load, record};
use super::{bench, directory, report, start_broker};

pub(super) const SHORT_REPLAY: &str = "--shape shape.json --warmup-seconds 0 --raw-seconds 0";

/// Writes half a second of three topics, as a Windows editor would save it: 600 records in two
/// flows with two groups, none, and 200 in transactions without a group.
pub(super) fn write_shape(directory: &Path) {
    let flow = |codec, kind, producers: Value, by_partition: &[u64], stored_bytes: u64| {
        let records: u64 = by_partition.iter().sum();
        let by_interval = [1, 0, 2, 1, 0].map(|it| it * records / 4);
        json!({
            "codec": codec, "kind": kind, "producers": producers,
            "transactions": if kind == "transactional" { 4 } else { 0 },
            "aborted_transactions": 0, "fill_ms": 5,
            "key_bytes": 8 * records, "header_bytes": 12 * records, "stored_bytes": stored_bytes,
            "records_by_interval": by_interval, "records_by_partition": by_partition,
            "mixes": [{
                "interval_records_max": records,
                "classes": [[records / 10, records, 200 * records]],
            }],
        })
    };
    let topic = |partitions: u64, groups: u64, flows: &[Value]| {
        json!({
            "partitions": partitions, "replication_factor": 1, "groups": groups, "flows": flows,
        })
    };
    let first = [
        flow("none", "plain", Value::Null, &[0, 200, 0], 47_000),
        flow("zstd", "idempotent", json!(2), &[300, 0, 100], 30_000),
    ];
    let last = [flow("lz4", "transactional", json!(1), &[100, 100], 25_000)];
    let topics = [topic(3, 2, &first), topic(1, 1, &[]), topic(2, 0, &last)];
    let shape = json!({
        "format": "ringlog-bench-shape", "version": 1, "interval_ms": 100, "topics": topics,
    });
    let text = format!("\u{feff}{shape:#}\n").replace('\n', "\r\n");
    fs::write(directory.join("shape.json"), text).unwrap();
}

#[test]
fn a_recording_of_a_replay_has_the_shape() {
    let directory = directory();
    let broker = start_broker(&directory);
    let (directory, address) = (directory.path(), broker.info().address.to_string());
    write_shape(directory);
    let topics = load(directory, &address, "e2e --shape shape.json");
    let topics = topics.replace("topics ", "").replace(' ', "");
    let arguments = format!("-b {address} --topic {topics}");
    let (shape, _) = record(directory, &arguments, "again.json");
    let topics = shape["topics"].as_array().unwrap();
    let sizes = topics.iter().map(|it| [&it["partitions"], &it["groups"]]);
    assert_eq!(
        json!(Vec::from_iter(sizes)),
        json!([[3, 2], [1, 0], [2, 0]])
    );
    let flows = topics.iter().flat_map(|it| it["flows"].as_array().unwrap());
    let fields = ["codec", "kind", "records_by_partition", "transactions"];
    let found = Vec::from_iter(flows.map(|flow| fields.map(|it| &flow[it])));
    let expected = json!([
        ["none", "plain", [0, 200, 0], 0],
        ["zstd", "idempotent", [300, 0, 100], 0],
        ["lz4", "transactional", [100, 100], 4],
    ]);
    assert_eq!(json!(found), expected);
    let flow = &topics[0]["flows"][1];
    assert_eq!([&flow["key_bytes"], &flow["header_bytes"]], [3200, 4800]);
}

#[test]
fn a_recording_of_release_0_7_is_replayed() {
    let directory = directory();
    let broker = start_broker(&directory);
    let (directory, address) = (directory.path(), broker.info().address.to_string());
    let sample = include_str!("../../../tests/data/shape-1.json");
    fs::write(directory.join("shape.json"), sample).unwrap();
    let topics = load(directory, &address, "e2e --shape shape.json");
    let topics = topics.replace("topics ", "").replace(' ', "");
    let arguments = format!("-b {address} --topic {topics}");
    let (replayed, _) = record(directory, &arguments, "again.json");
    let recorded = serde_json::from_str(sample).unwrap();
    assert_eq!(counts(&replayed), counts(&recorded));
}

/// Returns the figures of each topic that a replay reproduces exactly.
fn counts(shape: &Value) -> Vec<Value> {
    let of_flow = |flow: &Value| {
        let fields = ["codec", "kind", "transactions", "key_bytes", "header_bytes"];
        let by_partition = flow["records_by_partition"].as_array().unwrap().iter();
        let by_partition = Vec::from_iter(by_partition.map(|it| it.as_u64().unwrap()));
        let is_used = Vec::from_iter(by_partition.iter().map(|&it| it > 0));
        let record_count: u64 = by_partition.iter().sum();
        json!([fields.map(|it| &flow[it]), record_count, is_used])
    };
    let topics = shape["topics"].as_array().unwrap().iter().map(|topic| {
        let flows = Vec::from_iter(topic["flows"].as_array().unwrap().iter().map(of_flow));
        json!([topic["partitions"], topic["groups"], flows])
    });
    topics.collect()
}

#[test]
fn a_scaled_replay_is_verified_in_every_topic() {
    let directory = directory();
    let directory = directory.path();
    write_shape(directory);
    let arguments = format!("produce {SHORT_REPLAY} --shards 1 --scale 2 -X batch.size=1");
    let scaled = report(&mut bench(directory, &format!("{arguments} --verify cold")));
    assert_eq!(scaled["rate"]["records"], 1600);
    assert_eq!(scaled["verified"]["rate"]["records"], 1600);
    assert_eq!(scaled["settings"]["producers"], 8);
    assert_eq!(scaled["settings"]["rate"], 3200);
    let topics = scaled["shape"]["topics"].as_array().unwrap();
    let elapsed_s = scaled["rate"]["elapsed_s"].as_f64().unwrap();
    let counts = topics.iter().map(|it| {
        assert!(it["record_p99_us"].as_f64() > Some(0.0), "{it}");
        let count = it["replayed"]["records_per_s"].as_f64().unwrap() * elapsed_s;
        json!([it["index"], count.round() as u64])
    });
    assert_eq!(Value::from_iter(counts), json!([[0, 1200], [2, 400]]));
    let warnings = scaled["warnings"].to_string();
    assert!(warnings.contains("overrides batch.size"), "{warnings}");
    let capped = report(&mut bench(
        directory,
        &format!("{arguments} --max-bytes 160k"),
    ));
    assert_eq!(capped["rate"]["records"], 800);
    assert_eq!(capped["ended_by"], "--max-bytes 160000");
}

#[test]
fn a_sweep_lowers_the_scale_and_reports_each_step() {
    let directory = directory();
    let directory = directory.path();
    write_shape(directory);
    let arguments = "sweep --shape shape.json --p99-ms 0.000001 --seconds 0.3 --max-steps 2 \
                     --warmup-seconds 0 --shards 1 --html a.html";
    let swept = report(&mut bench(directory, arguments));
    let result = &swept["results"][0];
    let steps = result["steps"].as_array().unwrap().iter();
    let steps = Vec::from_iter(steps.map(|it| [&it["scale"], &it["offered_per_s"]]));
    assert_eq!(json!(steps), json!([[1.0, 2000], [0.5, 1000]]));
    assert_eq!([&result["partitions"], &result["producers"]], [6, 3]);
    let page = fs::read_to_string(directory.join("a.html")).unwrap();
    assert!(page.contains("this host does not carry 0.5 times your peak"));
}

#[test]
fn a_comparison_replays_the_shape_with_its_groups() {
    let directory = directory();
    let broker = start_broker(&directory);
    let (directory, address) = (directory.path(), broker.info().address);
    write_shape(directory);
    let arguments = format!(
        "compare --shape shape.json --scale 2 --no-ringlog --broker a={address} --workloads shape \
         --options shape=--acks=1 --rounds 1 --seconds 0.5 --warmup-seconds 0 --max-bytes 10M"
    );
    let compared = report(&mut bench(directory, &arguments));
    let workload = &compared["workloads"][0];
    assert_eq!(
        workload["title"],
        "shape --acks=1, default mode, shape.json at scale 2"
    );
    let run = &workload["reports"]["a"][0];
    assert_eq!([&run["groups"], &run["settings"]["rate"]], [2, 3200]);
    assert_eq!(run["settings"]["acks"], "1");
    // A busy machine can make the run invalid, which leaves it out of `summary`.
    assert_eq!(workload["figures"][1], "end_to_end_p99_ms");
    assert!(run["end_to_end_us"]["p99"].as_f64() > Some(0.0));
}

#[test]
fn a_bad_shape_or_a_contradicting_option_is_rejected() {
    let directory = directory();
    let directory = directory.path();
    write_shape(directory);
    let text = fs::read_to_string(directory.join("shape.json")).unwrap();
    fs::write(directory.join("short.json"), &text[..200]).unwrap();
    let newer = text.replace("\"version\": 1", "\"version\": 2");
    fs::write(directory.join("newer.json"), newer).unwrap();
    for (arguments, words) in [
        ("produce --shape short.json", "EOF while parsing"),
        ("e2e --shape newer.json", "upgrade bench"),
        ("produce --shape missing.json", "cannot read missing.json"),
        ("produce --shape shape.json --rate 5", "cannot be used with"),
        ("produce --scale 2 --keys 5", "cannot be used with"),
        ("produce --scale 2", "--shape"),
        ("e2e --shape shape.json --html shape.json", "the same file"),
        ("sweep --max-scale 2", "--shape"),
        ("sweep --shape shape.json --max-rate 500", "cannot be used"),
        ("sweep --shape shape.json --producers 1,2", "one number"),
        ("compare --shape newer.json", "upgrade bench"),
        ("compare --shape shape.json --workloads idle", "from shape,"),
        (
            "compare --shape shape.json --save shape.json",
            "two options",
        ),
        ("produce --shape shape.json --scale 0", "from 0.001"),
        ("produce --shape shape.json --keep", "several topics"),
        ("e2e --shape shape.json --consumers 4000", "at most 4096"),
    ] {
        let error = error_of(directory, arguments);
        assert!(error.contains(words), "{arguments}: {error}");
    }
}
