//! The top creators of a real broker.

use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{FindCoordinatorRequest, OffsetCommitRequest};
use serde_json::Value;

use crate::eventually;
use crate::monitoring::metrics::get;
use crate::program::ringlog;
use crate::security::listeners::{log_in, start};
use crate::topics::{create, init_producer_id, new_producer, text, topic_name};
use crate::wire::Wire;

/// Commits an offset of the group `id`, and initializes the transactional ID `id`.
fn use_id(wire: &mut Wire, id: &str) {
    let topic = OffsetCommitRequestTopic::default()
        .with_name(topic_name("t"))
        .with_partitions(vec![OffsetCommitRequestPartition::default()]);
    let commit = OffsetCommitRequest::default()
        .with_group_id(text(id).into())
        .with_topics(vec![topic]);
    let find = FindCoordinatorRequest::default().with_key(text(id));
    eventually("the group coordinator", || {
        wire.call(3, &find);
        (wire.call(8, &commit).topics[0].partitions[0].error_code == 0).then_some(())
    });
    let init = init_producer_id(60_000).with_transactional_id(Some(text(id).into()));
    eventually("the transaction coordinator", || {
        wire.call(3, &find.clone().with_key_type(1));
        (wire.call(4, &init).error_code == 0).then_some(())
    });
}

#[test]
fn only_new_entries_count_and_no_name_reaches_the_public_pages() {
    let broker = start(&[
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
    ]);
    let (mut alice, mut bob) = (log_in(&broker, "alice"), log_in(&broker, "bob"));
    create(&mut alice, "t", 1, &[]);
    for id in ["a", "b", "c"] {
        use_id(&mut alice, id);
        use_id(&mut bob, id);
    }
    new_producer(&mut bob);
    let address = broker.info().metrics_address.unwrap();
    let page: Value = serde_json::from_str(&get(address, "/creators")).unwrap();
    let ranking = |kind: &str, by: &str| {
        let rows = page["creators"].as_array().unwrap().iter();
        let rows = rows.filter(|it| it["kind"] == kind && it["by"] == by);
        Vec::from_iter(rows.map(|it| format!("{} {}", it["name"].as_str().unwrap(), it["count"])))
    };
    assert_eq!(ranking("groups", "user"), ["User:alice 3"]);
    assert_eq!(ranking("transactional_ids", "user"), ["User:alice 3"]);
    assert_eq!(ranking("producers", "user"), ["User:alice 3", "User:bob 1"]);
    assert_eq!(ranking("producers", "address"), ["127.0.0.1 4"]);
    assert_eq!(
        ranking("handshakes", "user"),
        ["User:alice 1", "User:bob 1"]
    );
    assert_eq!(ranking("handshakes", "client_id"), ["it 2"]);
    for path in ["/metrics", "/status"] {
        assert!(!get(address, path).contains("User:alice"), "{path}");
    }
    let url = format!("http://{address}");
    let top = ringlog().args(["top", "--url", &url]).output().unwrap();
    let top = String::from_utf8(top.stdout).unwrap();
    let row = ["groups", "user", "User:alice", "3", "100%"];
    assert!(top.lines().any(|it| it.split_whitespace().eq(row)), "{top}");
}
