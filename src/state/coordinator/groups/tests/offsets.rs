//! Committed offsets: limits, expiry, deleted topics and imported transactions.

use std::sync::Arc;

use ringlog_protocol::messages::{LeaveGroupResponse, TopicName};
use ringlog_protocol::types::{KafkaErrorCode, TopicId};

use super::harness::*;
use crate::coordinator::machine::{Loader, Output, StateMachine, StoredRecord};

const RETENTION: [&str; 2] = [
    "offsets.retention.minutes=1",
    "offsets.retention.check.interval.ms=1000",
];

#[test]
fn offsets_of_a_group_without_members_expire_after_the_commit() {
    let mut it = Harness::new(&RETENTION);
    it.commit(commit("", -1, "t", 1)).unwrap();
    it.pass(59_000);
    assert_eq!(it.offset("t"), Some(1));
    it.pass(1000);
    assert_eq!(it.state(), "absent");
    it.commit(commit("", -1, "t", 2).with_retention_time_ms(5000))
        .unwrap();
    it.restart();
    it.pass(5000);
    it.restart();
    assert_eq!(it.state(), "absent");
}

#[test]
fn subscribed_offsets_expire_only_after_the_group_has_become_empty() {
    let mut it = Harness::new(&RETENTION);
    it.create_topic("other", TopicId([2; 16]), 1);
    let a = it.stable_classic();
    it.commit(commit(&a, 1, "t", 1)).unwrap();
    it.commit(commit(&a, 1, "other", 1)).unwrap();
    for _ in 0..20 {
        it.pass(5000);
        it.heartbeat(&a, 1).unwrap();
    }
    assert_eq!((it.offset("t"), it.offset("other")), (Some(1), None));
    it.call::<LeaveGroupResponse>(leave(&a)).unwrap();
    it.restart();
    it.pass(59_000);
    assert_eq!(it.offset("t"), Some(1));
    it.pass(1000);
    assert_eq!(it.state(), "absent");
}

/// Lets time pass while a member of a consumer group sends heartbeats and commits nothing.
fn stay(it: &mut Harness, id: &str, epoch: i32, time_ms: i32) {
    for _ in 0..time_ms / 5000 {
        it.pass(5000);
        it.beat(beat(id, epoch, &[0, 1, 2, 3])).unwrap();
    }
}

#[test]
fn offsets_of_a_consumer_group_expire_only_after_it_has_become_empty() {
    for is_leaving in [true, false] {
        let mut it = Harness::new(&RETENTION);
        let (epoch, _) = it.beat(beat("a", 0, &[])).unwrap();
        it.commit(commit("a", epoch, "t", 1)).unwrap();
        stay(&mut it, "a", epoch, 100_000);
        if is_leaving {
            it.beat(beat("a", -1, &[])).unwrap();
        } else {
            it.pass(45_100);
        }
        assert_eq!(it.state(), "consumer Empty");
        it.restart();
        it.pass(58_000);
        assert_eq!(it.offset("t"), Some(1));
        it.pass(3000);
        assert_eq!(it.state(), "absent");
    }
}

#[test]
fn offsets_outlast_a_restart_of_the_only_member_that_reads_their_topic() {
    let mut it = Harness::new(&RETENTION);
    it.create_topic("other", TopicId([2; 16]), 1);
    let (epoch, _) = it.beat(beat("a", 0, &[])).unwrap();
    it.commit(commit("a", epoch, "t", 1)).unwrap();
    stay(&mut it, "a", epoch, 100_000);
    let other = Some(vec![TopicName(text("other"))]);
    it.beat(beat("b", 0, &[]).with_subscribed_topic_names(other))
        .unwrap();
    it.beat(beat("a", -1, &[])).unwrap();
    it.restart();
    it.pass(29_000);
    assert_eq!(it.offset("t"), Some(1));
}

#[test]
fn offsets_go_with_their_topic_even_if_the_tombstones_are_lost() {
    let mut it = Harness::new(&[]);
    it.commit(commit("", -1, "t", 1)).unwrap();
    let before_deletion = it.log.len();
    it.delete_topic(T);
    assert_eq!(it.offset("t"), None);
    assert_eq!(
        it.heartbeat("stranger", 1),
        Err(KafkaErrorCode::UNKNOWN_MEMBER_ID)
    );
    assert_eq!(
        it.state(),
        "classic Empty",
        "the group stays until the expiry check"
    );
    it.create_topic("t", TopicId([2; 16]), 1);
    it.log.truncate(before_deletion);
    it.restart();
    assert_eq!(it.offset("t"), None);
}

#[test]
fn at_the_memory_limit_existing_offsets_still_advance() {
    let mut it = Harness::new(&["group.coordinator.memory.bytes=1048576"]);
    it.create_topic("wide", TopicId([2; 16]), 300);
    let with_metadata = |partition, size| {
        let mut request = commit("", -1, "wide", 1);
        request.topics[0].partitions[0].partition_index = partition;
        request.topics[0].partitions[0].committed_metadata = Some(text(&"m".repeat(size)));
        request
    };
    assert_eq!(
        it.commit(with_metadata(0, 4097)),
        Err(KafkaErrorCode::OFFSET_METADATA_TOO_LARGE)
    );
    let rejected = (0..300).find_map(|partition| it.commit(with_metadata(partition, 4096)).err());
    assert_eq!(rejected, Some(KafkaErrorCode::INVALID_COMMIT_OFFSET_SIZE));
    assert!(it.coordinator.memory_size() <= 1 << 20);
    assert_eq!(it.commit(with_metadata(0, 4096)), Ok(()));
}

#[test]
fn the_last_record_that_is_not_aborted_wins_in_an_imported_log() {
    let mut it = Harness::new(&[]);
    for offset in 0..3 {
        it.commit(commit("", -1, "t", offset)).unwrap();
    }
    type Case = ([Option<i64>; 3], &'static [(i64, bool)], i64);
    let cases: [Case; 4] = [
        ([None, Some(7), Some(8)], &[(7, true), (8, false)], 1),
        ([None, Some(7), Some(8)], &[(8, true), (7, true)], 2),
        ([None, Some(7), None], &[(7, true)], 2),
        ([None, Some(7), Some(7)], &[], 0),
    ];
    for (producers, markers, expected) in cases {
        let mut loader = it.loader();
        for (record, transaction) in it.log.iter().zip(producers) {
            let (key, value) = (&record.key[..], record.value.as_deref());
            loader
                .replay(StoredRecord {
                    offset: 0,
                    transaction,
                    key,
                    value,
                })
                .unwrap();
        }
        for &(producer_id, is_commit) in markers {
            loader.end_transaction(producer_id, is_commit);
        }
        it.coordinator = loader.finish(it.now, Arc::new(it.image.clone()), &mut Output::default());
        assert_eq!(it.offset("t"), Some(expected), "{producers:?} {markers:?}");
    }
}
