//! `ringlog mirror` and the mirrors' metrics.

use std::fs::{self, File};

use kafka_protocol::messages::ListTransactionsRequest;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use super::fixture::{Pair, column};
use super::proxy::Proxy;
use crate::broker::directory;
use crate::cluster_harness::wait_for;
use crate::monitoring::metrics::page;
use crate::program::ringlog;
use crate::records::batch;
use crate::topics::{Topic, create, delete_records_in, produce};
use crate::transactor::{LONG_TIMEOUT_MS, Protocol, Transactor, committed_values};

/// Returns a pair that has copied the record `a`, and the source's topic.
fn mirrored() -> (Pair, Topic) {
    let pair = Pair::start();
    let topic = create(&mut pair.source.connect(), "t", 1, &[]);
    produce(&mut pair.source.connect(), &topic, 0, &batch(&["a"]));
    pair.create("t").done();
    pair.wait_for_ends(&[1]);
    pair.wait_for_state("copying");
    (pair, topic)
}

fn gauge(pair: &Pair, name: &str) -> u64 {
    let metrics = page(pair.destination.info().metrics_address.unwrap());
    metrics.sum(&format!("ringlog_mirror_{name}"), &[("mirror", "m")]) as u64
}

/// Starts `promote`, and interrupts it once it has printed `text`.
fn interrupt_promotion(pair: &Pair, text: &str) {
    interrupt_busy_promotion(pair, text, || ());
}

fn interrupt_busy_promotion(pair: &Pair, text: &str, meanwhile: impl Fn()) {
    let files = directory();
    let log = files.path().join("stderr");
    let arguments = format!(
        "mirror promote m --quiet-ms 1h -b {}",
        pair.destination.address()
    );
    let stderr = File::create(&log).unwrap();
    let mut child = ringlog()
        .args(arguments.split(' '))
        .stderr(stderr)
        .spawn()
        .unwrap();
    let has_printed = |text| fs::read_to_string(&log).unwrap().contains(text);
    wait_for(text, || {
        meanwhile();
        has_printed(text).then_some(())
    });
    kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGINT).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(130));
    assert!(has_printed("repeat the command"));
}

#[test]
fn a_promotion_waits_for_the_source_and_can_be_repeated() {
    let (mut pair, topic) = mirrored();
    interrupt_promotion(&pair, "Waiting until the source has had no new records");
    pair.source.stop();
    interrupt_promotion(&pair, "If the source is gone, use --force.");
    wait_for("the gauges", || {
        (gauge(&pair, "retrying_partitions") == 1 && gauge(&pair, "lag_seconds") > 0).then_some(())
    });
    let declined = pair.mirror("promote m --force");
    declined.failed("not confirmed");
    assert!(declined.stdout.contains("This may be missing"));
    assert_eq!(
        pair.mirror("status m --json").objects()[0]["phase"],
        "running"
    );

    pair.start_source(&[]);
    produce(&mut pair.source.connect(), &topic, 0, &batch(&["b"]));
    for arguments in ["promote m --quiet-ms 0", "promote m", "promote m --force"] {
        assert_eq!(pair.mirror(arguments).done(), "");
    }
    let copied = committed_values(&mut pair.destination.connect(), &pair.copy_of("t"), 0);
    assert_eq!(copied, ["a", "b"]);
}

#[test]
fn a_stop_is_reported_with_a_remedy_that_works() {
    let (pair, topic) = mirrored();
    pair.mirror("pause m").done();
    pair.wait_for_state("paused");
    pair.mirror("promote m").failed("ringlog mirror resume m");
    for value in ["b", "c"] {
        produce(&mut pair.source.connect(), &topic, 0, &batch(&[value]));
    }
    assert_eq!(
        delete_records_in(&mut pair.source.connect(), 2, "t", 0, 2),
        (0, 2)
    );
    pair.mirror("resume m").done();
    pair.wait_for_state("stopped");
    let fault = "1 partition stopped (t-0): the source has expired records that were not yet \
                 copied; continue without them with `mirror resume --skip-to-start";
    let status = pair.mirror("status --partitions").done();
    assert!(
        status.contains("\nt-0        stopped  1 ") && status.contains(fault),
        "{status}"
    );
    pair.mirror("promote m").failed(fault);
    assert_eq!(gauge(&pair, "stopped_partitions"), 1);

    pair.mirror("resume m --skip-to-start t:1")
        .failed("no partition t-1");
    let said = pair.mirror("resume m --skip-to-start t:0").stderr;
    assert!(said.contains("t-0 gives up offsets 1 to 1"), "{said}");
    pair.wait_for_ends(&[3]);
    assert_eq!(gauge(&pair, "stopped_partitions"), 0);
}

#[test]
fn a_throttled_mirror_shows_what_it_lacks() {
    let pair = Pair::start();
    let mut wire = pair.source.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    for _ in 0..8 {
        produce(&mut wire, &topic, 0, &batch(&["x".repeat(500_000)]));
    }
    pair.create("t --rate-limit 1").done();
    let view = pair.wait_for("a batch", |it| {
        it["partitions"][0]["end_offset"].as_u64() > Some(0)
    });
    let lag = column(&view, "lag_records")[0].as_u64().unwrap();
    assert!(lag > 1 && gauge(&pair, "lag_records") == lag, "{view}");
    interrupt_promotion(&pair, &format!("Waiting: {lag} records left to copy"));
    let text = pair.mirror("promote m --force --yes").done();
    assert!(
        text.contains(&format!("{lag} records that the source is known to have")),
        "{text}"
    );
}

#[test]
fn options_reach_the_broker_and_mistakes_are_explained() {
    let pair = Pair::start();
    assert!(pair.mirror("status").stderr.contains("no mirrors"));
    for command in ["status", "pause", "resume", "promote", "delete"] {
        pair.mirror(&format!("{command} m"))
            .failed("does not exist");
    }
    pair.create("*").failed("regular expression");
    pair.create("t -c retention.ms").failed("KEY=VALUE");
    pair.create("t --source-config source.properties")
        .failed("absolute");
    pair.create("a,b").failed("not a list with commas");
    let created = pair.create("a|b --groups g.* -r 1 -c retention.ms=1d");
    assert!(
        created.stderr.contains("such as 'orders|logs-.*'"),
        "{}",
        created.stderr
    );
    let spec = &pair.mirror("status --json").objects()[0]["spec"];
    assert_eq!(
        json!([spec["groups"], spec["replication_factor"], spec["configs"]]),
        json!(["g.*", 1, {"retention.ms": "86400000"}])
    );
    pair.mirror("delete m").done();
    assert_eq!(pair.mirror("status --json").done(), "");
}

#[test]
fn a_promotion_names_the_topic_that_is_still_written() {
    let (pair, topic) = mirrored();
    interrupt_busy_promotion(&pair, "new records in t.", || {
        produce(&mut pair.source.connect(), &topic, 0, &batch(&["beat"]));
    });
}

#[test]
fn a_promotion_first_names_the_open_transactions() {
    let mut pair = Pair::start();
    let proxy = Proxy::before(&mut pair);
    // Kafka leaves out the IDs that the user may not describe.
    proxy.edit::<ListTransactionsRequest>(|it| {
        it.transaction_states
            .retain(|it| it.transactional_id.as_str() != "hidden")
    });
    let mut wire = pair.source.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    for id in ["job", "hidden"] {
        Transactor::init(&mut wire, id, Protocol::Old, LONG_TIMEOUT_MS).write(
            &mut wire,
            (&topic, 0),
            "open",
        );
    }
    pair.create("t").done();
    pair.wait_for_ends(&[2]);
    for (option, step) in [("--force", "Proceed?"), ("--quiet-ms 0", "has started")] {
        let said = pair.mirror(&format!("promote m {option}")).stderr;
        let (before, _) = said.split_once(step).unwrap();
        assert!(
            before.contains("transactional ID `job`") && before.contains("does not list"),
            "{said}"
        );
    }
}
