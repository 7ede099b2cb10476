//! `bench record` against a broker that `bench produce` has loaded.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ringlog_client::client::{Client, ClientOptions, Producer, ProducerOptions, ProducerRecord};
use ringlog_io::{self as io, Reactor, ReactorOptions};
use serde_json::{Value, json};

use super::{bench, directory, report, start_broker};

/// Runs a load that keeps its topic, and returns the topic's name.
pub(super) fn load(directory: &Path, address: &str, arguments: &str) -> String {
    let common = "--keep --warmup-seconds 0 --raw-seconds 0 --no-profile";
    let arguments = format!("{arguments} -b {address} {common}");
    let report = report(&mut bench(directory, &arguments));
    report["kept"].as_str().unwrap().replace("topic ", "")
}

/// Records to `file`, and returns its contents and the summary.
pub(super) fn record(directory: &Path, arguments: &str, file: &str) -> (Value, String) {
    let arguments = format!("record --seconds 2m {arguments} --output {file}");
    let output = bench(directory, &arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let shape = serde_json::from_slice(&fs::read(directory.join(file)).unwrap());
    (shape.unwrap(), String::from_utf8(output.stdout).unwrap())
}

pub(super) fn error_of(directory: &Path, arguments: &str) -> String {
    let output = bench(directory, arguments).output().unwrap();
    assert!(!output.status.success(), "{arguments}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn a_recording_counts_the_load_and_names_topics_only_on_request() {
    let directory = directory();
    let broker = start_broker(&directory);
    let (directory, address) = (directory.path(), broker.info().address.to_string());
    let arguments = "e2e --records 600 --partitions 3 --producers 2 --keys 1 --record-size 200 \
                     --compression zstd --transaction-records 100";
    let topic = load(directory, &address, arguments);
    let (shape, summary) = record(directory, &format!("-b {address} --all-topics"), "a.json");
    assert!(!shape.to_string().contains(&topic), "{shape}");
    assert_eq!(shape["topics"].as_array().unwrap().len(), 1);
    assert_eq!(shape["topics"][0]["groups"], 1);
    let flow = &shape["topics"][0]["flows"][0];
    let fields = ["codec", "kind", "transactions", "key_bytes"].map(|it| &flow[it]);
    assert_eq!(json!(fields), json!(["zstd", "transactional", 6, 4800]));
    for words in [
        "200 bytes of value",
        "3 times the mean",
        "do not show `acks`",
    ] {
        assert!(summary.contains(words), "{summary}");
    }
    let arguments = format!("-b {address} --topic {topic} --names");
    let (named, _) = record(directory, &arguments, "a.json");
    assert_eq!(named["topics"][0]["name"], topic);

    let saved = fs::read(directory.join("a.json")).unwrap();
    for (options, words) in [
        ("--topic missing --output a.json", "topic `missing`"),
        ("--all-topics --ago 1d --output a.json", "no records"),
        ("--all-topics --output no/a.json", "does not exist"),
        ("--all-topics --output data", "not a regular file"),
    ] {
        let error = error_of(directory, &format!("record -b {address} {options}"));
        assert!(error.contains(words), "{error}");
    }
    assert_eq!(fs::read(directory.join("a.json")).unwrap(), saved);
    assert_eq!(fs::read_dir(directory).unwrap().count(), 2);
    // The recording of `missing` has not created it.
    let (shape, _) = record(directory, &format!("-b {address} --all-topics"), "a.json");
    assert_eq!(shape["topics"].as_array().unwrap().len(), 1);
}

/// Writes to `now` and, with timestamps of three days ago, to `backfill`, until `is_done` is set.
async fn write_two_topics(reactor: Reactor, address: String, is_done: Arc<AtomicBool>) {
    let mut options = ClientOptions::default();
    options.bootstrap_servers = vec![address];
    options.allow_auto_create_topics = true;
    let client = Client::connect(&reactor, options).await.unwrap();
    let producer = Producer::new(&client, ProducerOptions::default()).unwrap();
    let deadline = reactor.now() + Duration::from_secs(120);
    while !is_done.load(Ordering::Relaxed) && reactor.now() < deadline {
        for (name, age_ms) in [("backfill", 3 * 86_400_000), ("now", 0)] {
            let topic = producer.topic(name).await.unwrap();
            let record = ProducerRecord {
                value: Some(b"v"),
                timestamp: Some(reactor.wall_clock() - age_ms),
                ..ProducerRecord::default()
            };
            topic.send(&record).await.unwrap();
        }
        producer.flush().await;
    }
}

#[test]
fn a_busy_topic_with_old_timestamps_gets_a_warning() {
    let directory = directory();
    let broker = start_broker(&directory);
    let (address, is_done) = (broker.info().address.to_string(), Arc::default());
    let arguments = format!("record -b {address} --topic backfill,now --output a.json");
    let shared = Arc::clone(&is_done);
    let options = ReactorOptions {
        shard_count: 1,
        cpus: Vec::new(),
        ..ReactorOptions::default()
    };
    let write = move |reactor| write_two_topics(reactor, address.clone(), Arc::clone(&shared));
    let writer = io::start(options, write).unwrap();
    // A recording fails until both topics exist and have records.
    let run = || bench(directory.path(), &arguments).output().unwrap();
    let output = (std::iter::repeat_with(run).take(100)).find(|it| it.status.success());
    is_done.store(true, Ordering::Relaxed);
    writer.join();
    let summary = String::from_utf8(output.unwrap().stdout).unwrap();
    let words = Vec::from_iter(summary.split_whitespace()).join(" ");
    for expected in ["WARNING backfill grows by", "timestamps 3 days behind"] {
        assert!(words.contains(expected), "{summary}");
    }
}
