//! `ringlog consume --queue`, and share groups in `ringlog group`.

use std::time::Duration;

use ringlog::client::{
    AcknowledgeType, AcknowledgementMode, Client, ShareConsumer, ShareConsumerOptions,
};
use serde_json::{Value, json};

use crate::broker::TestBroker;
use crate::consumers::{create_topic, fill, with_client};
use crate::eventually;
use crate::program::run_against;
use crate::share_worker::SETTINGS;

/// Starts a broker whose topic `t` has the records a, b, c and d.
fn start(more: &[&str]) -> TestBroker {
    let broker = TestBroker::start(&[&SETTINGS[..], more].concat());
    with_client(broker.address(), async |client: Client| {
        create_topic(&client, "t", 1).await;
        fill(&client, "t", &["a", "b", "c", "d"]).await;
    });
    broker
}

fn describe(broker: &TestBroker) -> Value {
    let url = broker.info().metrics_address.unwrap();
    let ran = run_against(
        broker,
        &format!("group describe q --json --metrics-url {url}"),
    );
    serde_json::from_str(&ran.done()).unwrap()
}

#[test]
fn a_queue_accepts_only_what_was_printed_and_can_be_reset() {
    let broker = start(&[]);
    let run = |line: &str| run_against(&broker, line);
    assert_eq!(
        run("consume -t t --queue q -o beginning -c 1").done(),
        "a\n"
    );
    assert_eq!(run("consume -t t --queue q -c 2").done(), "b\nc\n");
    run("consume -t t --queue q -o 2").failed("must be beginning or end");

    assert_eq!(run("group list --type share").done(), "q\n");
    let group = describe(&broker);
    assert_eq!(group["type"], "share");
    assert_eq!(group["members"], json!([]));
    assert_eq!(group["partitions"][0]["start_offset"], 3, "{group}");
    assert_eq!(group["partitions"][0]["backlog"], 1, "{group}");
    assert_eq!(group["partitions"][0]["redelivered"], 0, "{group}");
    assert!(run("group describe").done().contains("IN-FLIGHT"));

    let reset = run("group reset-offsets q --all-topics --shift-by -2 --execute --json");
    assert_eq!(reset.objects()[0]["new_offset"], 1);
    reset.done();
    assert_eq!(describe(&broker)["partitions"][0]["backlog"], 3);
    assert_eq!(run("consume -t t --queue q -c 3").done(), "b\nc\nd\n");

    run("group delete-offsets q --topic t:0").failed("whole topics");
    run("group delete-offsets q --topic t").done();
    assert_eq!(describe(&broker)["partitions"], json!([]));
    run("group delete q").done();
    run("group describe q").failed("group `q` does not exist");

    run("group reset-offsets q --queue -t t --to-offset 2 --execute").done();
    assert_eq!(describe(&broker)["partitions"][0]["backlog"], 2);
    assert_eq!(run("consume -t t --queue q -c 2").done(), "c\nd\n");
}

#[test]
fn describe_counts_redeliveries_and_the_delivery_limit() {
    let broker = start(&["group.share.delivery.count.limit=2"]);
    let line = "config alter --group q --set share.auto.offset.reset=earliest";
    run_against(&broker, line).done();
    with_client(broker.address(), async |client: Client| {
        let mut options = ShareConsumerOptions::for_group("q");
        options.acknowledgement_mode = AcknowledgementMode::Explicit;
        let consumer = ShareConsumer::new(&client, options).unwrap();
        consumer.subscribe(&["t"]).unwrap();
        let mut count = 0;
        while count < 8 {
            let records = consumer.poll(Duration::from_secs(30)).await.unwrap();
            assert!(!records.is_empty(), "only {count} deliveries");
            for record in &records {
                let released = consumer.acknowledge(record, AcknowledgeType::Release);
                released.unwrap();
            }
            count += records.len();
        }
        consumer.close().await.unwrap();
    });
    let partition = eventually("the records to be archived", || {
        let partition = describe(&broker)["partitions"][0].clone();
        (partition["backlog"] == 0).then_some(partition)
    });
    assert_eq!(partition["in_flight"], 0, "{partition}");
    assert_eq!(partition["redelivered"], 4, "{partition}");
    assert_eq!(partition["delivery_limit_reached"], 4, "{partition}");
}
