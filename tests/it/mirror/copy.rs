//! The batches that a mirror copies, and the markers of its promotion.

use std::fs;
use std::process::Command;

use ringlog_protocol::batch::{BatchIter, Codec, CrcCheck, HEAD_SIZE};
use ringlog_protocol::types::KafkaErrorCode;

use super::fixture::{Pair, SETTINGS, column};
use crate::broker::directory;
use crate::cluster_harness::wait_for;
use crate::records::{batch, compressed, sequenced, timed};
use crate::topics::{
    ACKS_ALL, FetchOptions, Topic, create, delete_records_in, fetch_in, produce, produce_in,
    start_offset, values,
};
use crate::transactor::{Protocol, Transactor, committed_values};
use crate::wire::Wire;

/// The batches from offset 1 on, without their leader epochs.
fn batches(wire: &mut Wire, topic: &Topic) -> Vec<(i64, Vec<u8>)> {
    let records = fetch_in(wire, 12, topic, (0, 1), FetchOptions::default())
        .records
        .unwrap();
    let batches = BatchIter::new(&records, CrcCheck::Verify);
    batches
        .map(|it| (it.base_offset, it.bytes()[HEAD_SIZE..].to_vec()))
        .collect()
}

#[test]
fn batches_and_log_starts_follow_and_clients_change_nothing() {
    let mut pair = Pair::start_with(
        &["log.retention.check.interval.ms=3600000"],
        &["log.retention.check.interval.ms=10"],
    );
    let mut from = pair.source.connect();
    let topic = create(&mut from, "t", 2, &[]);
    for partition in [0, 1] {
        produce(
            &mut from,
            &topic,
            partition,
            &compressed(&["a", "b"], Codec::Zstd),
        );
    }
    // One start lies inside a batch, and the other at the end.
    assert_eq!(delete_records_in(&mut from, 2, "t", 0, 1), (0, 1));
    assert_eq!(delete_records_in(&mut from, 2, "t", 1, 2), (0, 2));
    // The destination's own retention would remove what the source keeps.
    pair.create("t --config retention.ms=1").done();
    pair.wait_for_ends(&[2, 2]);
    pair.destination
        .restart(&[&SETTINGS[..], &["log.retention.check.interval.ms=10"]].concat());
    produce(
        &mut from,
        &topic,
        0,
        &timed(&[crate::records::now()], Codec::Gzip),
    );
    produce(&mut from, &topic, 1, &batch(&["c"]));
    pair.wait_for_ends(&[3, 3]);
    assert_eq!(delete_records_in(&mut from, 2, "t", 1, 3), (0, 3));

    let (copy, mut to) = (pair.copy_of("t"), pair.destination.connect());
    wait_for("the log starts", || {
        ([0, 1].map(|it| start_offset(&mut to, &copy, it)) == [1, 3]).then_some(())
    });
    let read_only = KafkaErrorCode::POLICY_VIOLATION.code();
    assert_eq!(
        produce_in(&mut to, 12, ACKS_ALL, &copy, 0, &batch(&["x"])).error_code,
        read_only
    );
    assert_eq!(delete_records_in(&mut to, 2, "t", 0, 3).0, read_only);
    let mut local = Transactor::init(&mut to, "local", Protocol::Old, 60_000);
    assert_eq!(local.add(&mut to, &copy, 0), 0);
    local.complete(&mut to, false);
    assert_eq!(batches(&mut to, &copy).len(), 2);
    assert_eq!(batches(&mut to, &copy), batches(&mut from, &topic));
}

#[test]
fn a_promotion_aborts_open_transactions_and_forgets_the_producers() {
    let mut pair = Pair::start();
    let mut from = pair.source.connect();
    let topic = create(&mut from, "t", 1, &[]);
    let mut transactor = Transactor::init(&mut from, "app", Protocol::Old, 600_000);
    for (value, is_commit) in [("committed", true), ("aborted", false)] {
        transactor.write(&mut from, (&topic, 0), value);
        transactor.complete(&mut from, is_commit);
    }
    transactor.write(&mut from, (&topic, 0), "open");
    produce(&mut from, &topic, 0, &sequenced((7, 0), 0, &["theirs"]));
    pair.create("t").done();
    pair.wait_for_ends(&[6]);
    let copy = pair.copy_of("t");
    assert_eq!(
        committed_values(&mut pair.destination.connect(), &copy, 0),
        ["committed"]
    );

    pair.mirror("promote m --force --yes").done();
    pair.destination.restart(&SETTINGS);
    let mut to = pair.destination.connect();
    // With the source's producer state, this would count as a duplicate.
    assert_eq!(
        produce(&mut to, &copy, 0, &sequenced((7, 0), 0, &["ours"])),
        7
    );
    assert_eq!(
        committed_values(&mut to, &copy, 0),
        ["committed", "theirs", "ours"]
    );
}

#[test]
fn a_restarted_leader_notices_that_the_source_has_replaced_records() {
    let (mut pair, backup) = (Pair::start(), directory());
    let topic = create(&mut pair.source.connect(), "t", 2, &[]);
    let (path, saved) = (
        pair.source.directory().to_owned(),
        backup.path().join("copy"),
    );
    pair.source.stop();
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([&path, &saved])
            .status()
            .unwrap()
            .success()
    );
    pair.start_source(&[]);
    produce(&mut pair.source.connect(), &topic, 0, &batch(&["lost"]));
    pair.create("t").done();
    pair.wait_for_ends(&[1, 0]);

    pair.destination.stop();
    pair.source.stop();
    fs::remove_dir_all(&path).unwrap();
    fs::rename(&saved, &path).unwrap();
    pair.start_source(&[]);
    for partition in [0, 0, 1] {
        produce(
            &mut pair.source.connect(),
            &topic,
            partition,
            &batch(&["other"]),
        );
    }
    pair.destination.start_again(&SETTINGS);
    let view = pair.wait_for("the stop", |it| {
        column(it, "state") == ["stopped", "copying"]
    });
    assert!(
        column(&view, "reason")[0].to_string().contains("truncated"),
        "{view}"
    );
    pair.wait_for_ends(&[1, 1]);
    assert_eq!(
        values(&mut pair.destination.connect(), &pair.copy_of("t"), 0),
        ["lost"]
    );
}
