//! Closed pipes, payloads, flame graphs, workload files and saved baselines.

use std::fs;

use super::*;

const WORKLOAD: &str = "\
name: two topics
topics: 2
partitionsPerTopic: 2
keyDistributor: RANDOM_NANO
messageSize: 100
useRandomizedPayloads: true
randomBytesRatio: 0.5
randomizedPayloadPoolSize: 10
subscriptionsPerTopic: 2
consumerPerSubscription: 1
producersPerTopic: 2
producerRate: 10000
testDurationMinutes: 1
warmupDurationMinutes: 0
";

#[test]
fn a_closed_pipe_changes_neither_the_files_nor_the_exit_status() {
    let directory = directory();
    let with_page = format!("{SHORT_RUN} --html page.html");
    for (arguments, code) in [(&*with_page, 0), ("e2e --record-size 35", 1)] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut command = bench(directory.path(), arguments);
        command.stdout(writer.try_clone().unwrap()).stderr(writer);
        assert_eq!(command.status().unwrap().code(), Some(code), "{arguments}");
    }
    assert!(
        fs::metadata(directory.path().join("page.html"))
            .unwrap()
            .len()
            > 0
    );
}

#[test]
fn the_compression_ratio_follows_the_payload() {
    let directory = directory();
    fs::write(directory.path().join("values"), "ab".repeat(1024)).unwrap();
    // One record in each batch keeps the ratio independent of timing.
    let run = format!("{SHORT_RUN} --verify --batch-size 1 --compression lz4")
        .replace("records 1000", "records 50");
    for (options, expected) in [
        ("--compressibility 0.5", 1.5..2.0),
        ("--payload-file values", 5.0..20.0),
    ] {
        let report = report(&mut bench(directory.path(), &format!("{run} {options}")));
        let ratio = report["compression_ratio"].as_f64().unwrap();
        assert!(expected.contains(&ratio), "{options}: {ratio}");
        assert_eq!(report["verified"]["rate"]["records"], 50);
    }
}

#[test]
fn a_flame_graph_has_the_stacks_of_the_broker() {
    let directory = directory();
    report(&mut bench(
        directory.path(),
        &format!("{SHORT_RUN} --rate 2k --flame f.svg"),
    ));
    let svg = fs::read_to_string(directory.path().join("f.svg")).unwrap();
    assert!(
        svg.contains("<title>node ") && svg.contains("<title>shard-0"),
        "{svg}"
    );
}

#[test]
fn every_subscription_of_a_workload_reads_its_whole_topic() {
    let directory = directory();
    fs::write(directory.path().join("w.yaml"), WORKLOAD).unwrap();
    let arguments = "e2e --workload w.yaml --records 1001 --shards 1 --raw-seconds 0 \
                     --max-bytes 10M -o group.initial.rebalance.delay.ms=0 \
                     -o offsets.topic.num.partitions=1";
    let report = report(&mut bench(directory.path(), arguments));
    let settings = ["topics", "partitions", "producers", "rate", "keys"];
    let settings = settings.map(|name| &report["settings"][name]);
    assert_eq!(json!(settings), json!([2, 2, 4, 10_000, 10_000]));
    assert_eq!(report["workload"]["name"], "two topics");
    assert_eq!(report["groups"], 4);
    assert_eq!(report["rate"]["records"], 1001);
    assert_eq!(report["verified"]["rate"]["records"], 2002);
}

#[test]
fn a_regression_has_its_own_exit_status() {
    let directory = directory();
    let mut saved = report(&mut bench(directory.path(), SHORT_RUN));
    saved["timeline"] = json!([]);
    saved["invalid"] = json!([]);
    for (mb_per_s, code) in [(1e-9, 0), (1e9, 3)] {
        saved["rate"]["mb_per_s"] = json!(mb_per_s);
        fs::write(directory.path().join("old.json"), saved.to_string()).unwrap();
        let arguments = format!("{SHORT_RUN} --baseline old.json");
        let output = bench(directory.path(), &arguments).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        // Steal time can make any run invalid, and such a run is not compared.
        let code = if text.starts_with("INVALID") { 1 } else { code };
        assert_eq!(output.status.code(), Some(code), "{text}");
        assert_eq!(text.contains("REGRESSION"), code == 3, "{text}");
    }
}

#[test]
fn an_unsuitable_baseline_is_rejected_before_the_run() {
    let directory = directory();
    let mut saved = report(&mut bench(directory.path(), SHORT_RUN));
    for (invalid, options, words) in [
        (json!(["steal"]), "--acks all", "is an invalid run"),
        (json!([]), "--acks 1", "its `acks` is"),
        (json!([]), "--class kill-safe", "its `mode` is"),
    ] {
        saved["invalid"] = invalid;
        fs::write(directory.path().join("old.json"), saved.to_string()).unwrap();
        let arguments = format!("{SHORT_RUN} --baseline old.json {options}");
        let output = bench(directory.path(), &arguments).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(error.contains(words), "{error}");
        assert!(output.stdout.is_empty(), "a run has printed its report");
    }
}

#[test]
fn consumers_wait_for_a_backlog_and_then_read_every_record() {
    let arguments = "e2e --backlog 150k --record-size 100 --rate 5k --seconds 0.1 --partitions 2 \
                     --warmup-seconds 0 --shards 1 --raw-seconds 0 --max-bytes 10M \
                     -o group.initial.rebalance.delay.ms=0 -o offsets.topic.num.partitions=1";
    let report = report(&mut bench(directory().path(), arguments));
    assert_eq!(report["backlog"]["records"], 1500);
    assert!(report["backlog"]["built_at_s"].is_f64());
    assert_eq!(
        report["verified"]["rate"]["records"],
        report["rate"]["records"]
    );
}

#[test]
fn a_workload_can_have_more_producers_than_threads() {
    let directory = directory();
    let workload = WORKLOAD.replace("producersPerTopic: 2", "producersPerTopic: 130");
    fs::write(directory.path().join("w.yaml"), workload).unwrap();
    let arguments = "e2e --workload w.yaml --records 520 --shards 1 --raw-seconds 0 \
                     --max-bytes 10M -o group.initial.rebalance.delay.ms=0 \
                     -o offsets.topic.num.partitions=1";
    let report = report(&mut bench(directory.path(), arguments));
    assert_eq!(report["settings"]["producers"], 260);
    assert_eq!(report["verified"]["rate"]["records"], 1040);
}

#[test]
fn topic_options_reach_the_broker() {
    let directory = directory();
    let run = |options| bench(directory.path(), &format!("{SHORT_RUN} {options}"));
    for (options, expected) in [
        ("--replication-factor 2", "replication factor"),
        ("--topic-config segment.bytes=1", "at least"),
    ] {
        let output = run(options).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap().to_lowercase();
        assert!(
            !output.status.success() && error.contains(expected),
            "{error}"
        );
    }
    let report = report(&mut run("--topic-config flush.before.ack=false"));
    assert_eq!(
        report["settings"]["topic_config"]["flush.before.ack"],
        "false"
    );
    assert_eq!(report["mode"], "kill-safe");
}
