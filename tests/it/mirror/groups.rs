//! How groups' offsets are read, and compared before a promotion.

use std::sync::mpsc;

use kafka_protocol::messages::{
    ApiKey, ConsumerGroupHeartbeatRequest, FindCoordinatorRequest, GroupId, OffsetFetchRequest,
};
use ringlog_protocol::types::KafkaErrorCode;

use super::control::{commit, committed, mirror_five, promote};
use super::fixture::Pair;
use super::proxy::Proxy;
use crate::cluster_harness::wait_for;
use crate::program::run_against;
use crate::topics::{create, text, topic_name};

#[test]
fn groups_share_a_request_if_the_source_supports_that() {
    let mut pair = Pair::start();
    let proxy = Proxy::before(&mut pair);
    mirror_five(&pair);
    let follow = |offsets: [(&str, i64); 2]| {
        for (group, offset) in offsets {
            commit(&pair.source, group, "t", offset);
        }
        let mut wire = pair.destination.connect();
        for (group, offset) in offsets {
            wait_for(group, || {
                committed(&mut wire, group).filter(|it| *it == offset)
            });
        }
    };
    let (sender, counts) = mpsc::channel();
    proxy.edit::<OffsetFetchRequest>(move |it| {
        sender.send(it.groups.len()).ok();
    });
    follow([("a", 1), ("b", 2)]);
    assert_eq!(counts.try_iter().max(), Some(2));

    pair.mirror("pause m").done();
    proxy.limit(ApiKey::OffsetFetch, 7);
    pair.mirror("resume m").done();
    follow([("a", 3), ("b", 4)]);
}

/// Adds a member to a group at the destination.
fn subscribe(pair: &Pair, group: &str, topic: &str) {
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_member_id(text("member"))
        .with_rebalance_timeout_ms(300_000)
        .with_subscribed_topic_names(Some(vec![topic_name(topic)]))
        .with_topic_partitions(Some(Vec::new()));
    let mut wire = pair.destination.connect();
    wait_for("a member", || {
        wire.call(3, &FindCoordinatorRequest::default().with_key(text(group)));
        (wire.call(1, &request).error_code == 0).then_some(())
    });
}

#[test]
fn a_group_that_reads_another_topic_here_gets_its_offset() {
    let pair = Pair::start();
    mirror_five(&pair);
    pair.wait_for("a round", |it| !it["offsets_age_ms"].is_null());
    assert!(
        pair.mirror("status")
            .done()
            .contains("none; the source shows no group")
    );
    create(&mut pair.destination.connect(), "moved", 1, &[]);
    subscribe(&pair, "g", "moved");
    commit(&pair.source, "g", "t", 2);
    pair.wait_for("the group", |it| it["source_group_count"] == 1);
    pair.mirror("promote m --quiet-ms 0").done();
    assert_eq!(committed(&mut pair.destination.connect(), "g"), Some(2));
}

#[test]
fn a_promotion_needs_a_waiver_for_each_group_that_would_skip_records() {
    let pair = Pair::start();
    mirror_five(&pair);
    subscribe(&pair, "early", "t");
    commit(&pair.destination, "ahead", "t", 4);
    commit(&pair.destination, "lagging", "t", 1);
    for group in ["early", "ahead", "lagging"] {
        commit(&pair.source, group, "t", 2);
    }
    let waiving =
        |groups: &str| pair.mirror(&format!("promote m --quiet-ms 0 --waive-group {groups}"));
    pair.mirror("promote m --quiet-ms 0")
        .failed("2 of the source's groups");
    waiving("early").failed("`ahead` (t-0: 2 at the source, 4 here)");
    waiving("ahead").failed("`early` (t-0: 2 at the source, no offset here)");
    let view = pair.wait_for("the report", |it| it["skipping_groups"][1] == "early");
    assert_eq!(view["phase"], "running");
    waiving("early --waive-group ahead").done();
}

#[test]
fn a_promotion_needs_a_waiver_for_a_share_group_with_unfinished_records() {
    let pair = Pair::start();
    mirror_five(&pair);
    for (group, offset) in [("busy", 2), ("drained", 5)] {
        let reset = format!("group reset-offsets {group} --queue --topic t --to-offset {offset}");
        run_against(&pair.source, &format!("{reset} --execute")).done();
    }
    pair.mirror("promote m --quiet-ms 0")
        .failed("unfinished records: `busy` (t-0 from offset 2).");
    pair.mirror("promote m --quiet-ms 0 --waive-group busy")
        .done();
}

#[test]
fn a_promotion_does_not_begin_while_a_group_cannot_be_read() {
    let mut pair = Pair::start();
    let proxy = Proxy::before(&mut pair);
    mirror_five(&pair);
    pair.wait_for_state("copying");
    proxy.edit::<OffsetFetchRequest>(|response| {
        for group in &mut response.groups {
            group.error_code = KafkaErrorCode::GROUP_AUTHORIZATION_FAILED.code();
        }
    });
    commit(&pair.source, "g", "t", 2);
    let error = promote(&mut pair.destination.connect(), false).unwrap_err();
    assert!(error.contains("group `g`"), "{error}");
}
