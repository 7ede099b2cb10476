//! Tiered storage in DescribeLogDirs, `ringlog topic describe`, the profiler and the metrics.

use std::fs;

use kafka_protocol::messages::DescribeLogDirsRequest;
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::{Api, RemoteLog};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::broker::{TestBroker, directory};
use crate::cluster_harness::wait_for;
use crate::commands::config::{done, outcome_of};
use crate::monitoring::metrics::get;
use crate::records::batch;
use crate::topics::{FetchOptions, Topic, create, fetch_in, produce, records_of, versions};

const FETCH_VERSION: i16 = 12;

/// A broker with two topics of three records. Those of `tiered` have left the disk.
struct Tiered {
    broker: TestBroker,
    topic: Topic,
    remote_size: usize,
    settings: Vec<String>,
    parent: TempDir,
}

impl Tiered {
    fn start() -> Tiered {
        let parent = directory();
        let url = format!("file://{}/store", parent.path().display());
        let settings = vec![
            "shards=1".to_owned(),
            "remote.log.storage.system.enable=true".to_owned(),
            format!("remote.log.storage.url={url}"),
            "remote.log.manager.task.interval.ms=20".to_owned(),
            "remote.log.manager.task.retry.backoff.ms=20".to_owned(),
            "remote.log.manager.task.retry.backoff.max.ms=100".to_owned(),
        ];
        let broker = TestBroker::start(&Vec::from_iter(settings.iter().map(String::as_str)));
        let (mut wire, records) = (broker.connect(), batch(&["a", "b", "c"]));
        let plain = create(&mut wire, "plain", 1, &[]);
        let tiering = [
            ("remote.storage.enable", "true"),
            ("local.retention.ms", "1"),
        ];
        let topic = create(&mut wire, "tiered", 1, &tiering);
        produce(&mut wire, &plain, 0, &records);
        produce(&mut wire, &topic, 0, &records);
        let tiered = Tiered {
            broker,
            topic,
            remote_size: records.len(),
            settings,
            parent,
        };
        wait_for("the records to leave the disk", || {
            let described = tiered.describe("tiered --offsets");
            (described["partitions"][0]["local_log_start_offset"] == 3).then_some(())
        });
        tiered
    }

    /// Restarts the broker with a file in the place of the store's directory.
    fn restart_without_store(&mut self) {
        let store = self.parent.path().join("store");
        self.broker.stop();
        fs::rename(&store, self.parent.path().join("moved")).unwrap();
        fs::write(&store, "not a directory").unwrap();
        let settings = Vec::from_iter(self.settings.iter().map(String::as_str));
        self.broker.start_again(&settings);
    }

    fn restore_store(&self) {
        let store = self.parent.path().join("store");
        fs::remove_file(&store).unwrap();
        fs::rename(self.parent.path().join("moved"), store).unwrap();
    }

    fn run(&self, line: &str) -> String {
        done(&self.broker, &Vec::from_iter(line.split(' ')))
    }

    fn describe(&self, arguments: &str) -> Value {
        serde_json::from_str(&self.run(&format!("topic describe --json {arguments}"))).unwrap()
    }

    /// Fetches once, and returns the number of records.
    fn fetch(&self, offset: i64, max_wait_ms: i32) -> usize {
        let options = FetchOptions {
            max_wait_ms,
            ..FetchOptions::default()
        };
        let mut wire = self.broker.connect();
        let data = fetch_in(&mut wire, FETCH_VERSION, &self.topic, (0, offset), options);
        assert_eq!(data.error_code, 0);
        records_of(&data).len()
    }

    fn slow_fetches(&self) -> Vec<Value> {
        let page = get(
            self.broker.info().metrics_address.unwrap(),
            "/slow-requests",
        );
        let page: Value = serde_json::from_str(&page).unwrap();
        let requests = page["requests"].as_array().unwrap().iter();
        requests
            .filter(|it| it["api"] == "Fetch")
            .cloned()
            .collect()
    }
}

fn has_stage(request: &Value, stage: &str) -> bool {
    let stages = request["stages"].as_array().unwrap();
    stages.iter().any(|it| it["stage"] == stage)
}

fn cells(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

#[test]
fn only_tiered_partitions_have_a_tagged_field_in_describe_log_dirs() {
    let tiered = Tiered::start();
    let request = DescribeLogDirsRequest::default().with_topics(None);
    for version in versions(Api::DescribeLogDirs) {
        let response = tiered.broker.connect().call(version, &request);
        let tags = |name: &str| {
            let mut topics = response.results[0].topics.iter();
            let topic = topics.find(|it| it.name.as_str() == name).unwrap();
            &topic.partitions[0].unknown_tagged_fields
        };
        assert!(tags("plain").is_empty(), "v{version}");
        let size = RemoteLog::from_tags(tags("tiered")).and_then(|it| it.size);
        let expected = (version >= 2).then_some(tiered.remote_size as u64);
        assert_eq!(size, expected, "v{version}");
    }
}

#[test]
fn topic_describe_shows_remote_figures_only_for_tiered_topics() {
    let tiered = Tiered::start();
    let size = tiered.remote_size;
    let described = tiered.describe("tiered --sizes --offsets");
    let partition = &described["partitions"][0];
    assert_eq!(described["remote_size_bytes"], size);
    assert_eq!(partition["remote_size_bytes"], size);
    assert_eq!(partition["log_start_offset"], 0);

    let text = tiered.run("topic describe tiered --sizes --offsets");
    let ending = format!(
        "RemoteSize: {size}\tLogStartOffset: 0\tHighWatermark: 3\tLocalLogStartOffset: 3\n"
    );
    assert!(text.ends_with(&ending), "{text}");

    let table = tiered.run("topic describe plain tiered --table");
    let rows: Vec<_> = table.lines().map(cells).collect();
    assert_eq!(rows[0][8..], ["LOCAL-LOG-START-OFFSET", "REMOTE-BYTES"]);
    assert_eq!(rows[1][8..], ["-", "-"]);
    assert_eq!(rows[2][8..], ["3", &size.to_string()]);

    for form in ["--sizes --offsets", "--sizes --offsets --json", "--table"] {
        let text = tiered.run(&format!("topic describe plain {form}"));
        let text = text.replace(&tiered.broker.directory().display().to_string(), "");
        let text = text.to_lowercase();
        assert!(
            !text.contains("remote") && !text.contains("local"),
            "{text}"
        );
    }
}

#[test]
fn commands_work_while_the_log_start_is_unavailable() {
    let mut tiered = Tiered::start();
    tiered.restart_without_store();
    let described = tiered.describe("tiered --sizes --offsets");
    let keys = ["log_start_offset", "remote_size_bytes", "high_watermark"];
    let values = keys.map(|key| described["partitions"][0].get(key).unwrap());
    assert_eq!(json!(values), json!([null, null, 3]));
    let text = tiered.run("topic describe tiered --sizes --offsets");
    assert!(
        text.contains("RemoteSize: ?\tLogStartOffset: -\t"),
        "{text}"
    );

    let reset = cells("group reset-offsets g -t tiered --to-latest --json");
    let (code, plan, warnings) = outcome_of(&tiered.broker, &reset);
    assert_eq!(code, 0, "{warnings}");
    assert!(plan.contains(":3"), "{plan}");

    // The responses to this consumer have a log start offset of -1.
    let mut wire = tiered.broker.connect();
    produce(&mut wire, &tiered.topic, 0, &batch(&["d"]));
    assert_eq!(tiered.run("consume -t tiered -o 3 -c 1"), "d\n");

    tiered.restore_store();
    let all = tiered.run("consume -t tiered -o beginning -c 4");
    assert_eq!(all, "a\nb\nc\nd\n");
}

#[test]
fn the_profiler_tells_a_wait_for_the_store_from_a_long_poll() {
    let mut tiered = Tiered::start();
    assert_eq!(tiered.fetch(3, 20), 0);
    let long_poll = wait_for("the long poll", || tiered.slow_fetches().pop());
    assert!(has_stage(&long_poll, "wait_records"), "{long_poll}");
    assert!(!has_stage(&long_poll, "read_remote"), "{long_poll}");

    assert_eq!(tiered.fetch(0, 60_000), 3);
    wait_for("the download's stage", || {
        let mut fetches = tiered.slow_fetches().into_iter();
        fetches.find(|it| has_stage(it, "read_remote"))
    });
    let snapshot = tiered.broker.snapshot();
    let served = snapshot.counter(Counter::FetchedBytesRemote);
    assert_eq!(served, tiered.remote_size as u64);

    tiered.restart_without_store();
    // On a busy machine, a shard that was descheduled takes the blame for some fetches.
    let waited = wait_for("the cause", || {
        assert_eq!(tiered.fetch(0, 100), 0);
        let mut fetches = tiered.slow_fetches().into_iter();
        fetches.find(|it| it["cause"] == "remote")
    });
    let explanation = waited["explanation"].as_str().unwrap();
    assert!(explanation.contains("the remote store"), "{waited}");
    assert_eq!(waited["delay_us"], waited["total_us"]);
}
