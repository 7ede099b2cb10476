//! Cases that the model test does not assert.

use std::collections::BTreeSet;
use std::ops::Range;

use ringlog_protocol::types::{KafkaErrorCode, Monotonic, Offset, TopicId, TopicIdPartition};

use crate::share_partition::sessions::PARTITIONS_PER_SESSION_MAX;
use crate::share_partition::{
    Acquisition, Limits, Lock, SessionKey, SessionRequest, SharePartition, ShareSessions,
    StoredState, parse_acknowledgements,
};

/// Returns a share partition in which holder 1 has acquired `batches`, and the acquired ranges.
fn holding(batches: &[(Offset, Offset)], batch_size: i64) -> (SharePartition, Vec<Range<Offset>>) {
    let limits = Limits {
        delivery_count_max: 5,
        record_locks_max: 100,
        has_dead_letter_topic: false,
    };
    let stored = StoredState {
        start_offset: 0,
        ranges: Vec::new(),
    };
    let mut partition = SharePartition::new(limits, &stored);
    let lock = Lock {
        holder: 1,
        expires_at: Monotonic::MAX,
    };
    let mut acquisition = Acquisition::new(lock, batch_size, None);
    for &(first, end) in batches {
        partition.acquire(first..end, &mut acquisition);
    }
    partition.settle();
    let ranges = acquisition.ranges.into_iter().map(|it| it.offsets);
    (partition, ranges.collect())
}

#[test]
fn acquired_ranges_end_at_the_first_batch_boundary_after_the_batch_size() {
    let (_, ranges) = holding(&[(0, 3), (3, 6), (6, 7), (7, 20), (20, 21)], 5);
    assert_eq!(ranges, [0..6, 6..20, 20..21]);
}

#[test]
fn acknowledgements_share_a_write_that_holds_only_the_start_offset() {
    let (mut partition, _) = holding(&[(0, 100)], 100);
    assert_eq!(partition.next_available(0), None);
    for offset in (0..60).rev() {
        let accept = parse_acknowledgements(&[(offset, offset, vec![1])]).unwrap();
        partition.acknowledge(1, &accept, Monotonic::MAX).unwrap();
    }
    assert_eq!(partition.next_available(0), Some(100..160));
    let write = partition.begin_write();
    assert_eq!((write.start_offset, write.ranges.len()), (60, 0));
    assert_eq!(partition.start_offset(), 0, "it is not durable yet");
    partition.end_write(true);
    assert_eq!(partition.start_offset(), 60);
    assert!(!partition.needs_write());
}

#[test]
fn batches_that_share_an_offset_are_rejected() {
    let (mut partition, _) = holding(&[(0, 10)], 10);
    let twice = parse_acknowledgements(&[(0, 4, vec![1]), (4, 9, vec![2])]).unwrap();
    let result = partition.acknowledge(1, &twice, Monotonic::MAX);
    assert_eq!(result, Err(KafkaErrorCode::INVALID_RECORD_STATE));
    assert!(!partition.needs_write());
}

#[test]
fn malformed_acknowledgements_are_rejected() {
    for batches in [
        vec![(5, 4, vec![1])],
        vec![(-2, 4, vec![1])],
        vec![(0, 0, vec![])],
        vec![(0, 2, vec![1, 1])],
        vec![(0, 1, vec![1, 5])],
        vec![(0, 0, vec![-1])],
        vec![(0, i64::MAX, vec![1])],
        vec![(i64::MIN, 0, vec![1, 1])],
        vec![(3, 5, vec![1]), (0, 2, vec![1])],
    ] {
        assert_eq!(parse_acknowledgements(&batches), None, "{batches:?}");
    }
}

fn key(member_id: &str) -> SessionKey {
    SessionKey {
        group_id: "g".into(),
        member_id: member_id.into(),
    }
}

fn partitions(indexes: Range<i32>) -> BTreeSet<TopicIdPartition> {
    let partition = |partition| TopicIdPartition {
        topic_id: TopicId([1; 16]),
        partition,
    };
    indexes.map(partition).collect()
}

fn fetch(epoch: i32, added: Range<i32>) -> SessionRequest {
    SessionRequest {
        epoch,
        is_fetch: true,
        added: partitions(added),
        ..SessionRequest::default()
    }
}

#[test]
fn a_replaced_session_keeps_its_holder_and_outlives_the_old_connection() {
    let (mut sessions, a) = (ShareSessions::new(1), key("a"));
    let (old, _) = sessions.begin_request(&a, 100, &fetch(0, 0..2)).unwrap();
    let (new, _) = sessions.begin_request(&a, 101, &fetch(0, 1..3)).unwrap();
    assert_eq!(new.holder, old.holder);
    assert_eq!(sessions.partitions(&a, old), None);
    assert!(sessions.disconnect(100).is_empty());
    assert_eq!(sessions.partitions(&a, new), Some(&partitions(1..3)));
    assert_eq!(sessions.disconnect(101), [("g".into(), new.holder)]);
    let (later, _) = sessions.begin_request(&a, 102, &fetch(0, 0..1)).unwrap();
    assert_ne!(later.holder, new.holder);
}

#[test]
fn a_request_that_exceeds_a_limit_changes_nothing() {
    let (mut sessions, a) = (ShareSessions::new(1), key("a"));
    let (ids, _) = sessions.begin_request(&a, 100, &fetch(0, 0..2)).unwrap();
    let limit = Err(KafkaErrorCode::SHARE_SESSION_LIMIT_REACHED);
    let too_many = 0..PARTITIONS_PER_SESSION_MAX as i32 + 1;
    let other = sessions.begin_request(&key("b"), 100, &fetch(0, 0..1));
    assert_eq!(other, limit);
    for epoch in [0, 1] {
        let request = fetch(epoch, too_many.clone());
        assert_eq!(sessions.begin_request(&a, 100, &request), limit);
    }
    let request = SessionRequest {
        forgotten: partitions(0..1),
        ..fetch(1, 1..3)
    };
    let (_, added) = sessions.begin_request(&a, 100, &request).unwrap();
    assert_eq!(added, Vec::from_iter(partitions(2..3)));
    assert_eq!(sessions.partitions(&a, ids), Some(&partitions(1..3)));
}
