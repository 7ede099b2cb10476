//! Offsets in transactions: visibility, order, fencing, deletion, memory and loading.

use std::sync::Arc;

use ringlog_protocol::batch::TransactionMarker;
use ringlog_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use ringlog_protocol::messages::offset_fetch_response::OffsetFetchResponseTopics;
use ringlog_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use ringlog_protocol::types::{KafkaErrorCode, ProducerId, TopicId};

use super::harness::*;
use crate::coordinator::groups::GroupCall;
use crate::coordinator::machine::{Loader, Output, StateMachine, StoredRecord};

impl Harness {
    fn commit_in(&mut self, producer_id: ProducerId, request: OffsetCommitRequest) -> Outcome<()> {
        let call = GroupCall::CommitInTransaction((producer_id, 0), request);
        let response: OffsetCommitResponse = self.call(call)?;
        let code = response.topics[0].partitions[0].error_code;
        KafkaErrorCode::error_of(code).map_or(Ok(()), Err)
    }

    fn end(&mut self, producer_id: ProducerId, is_commit: bool) {
        let marker = TransactionMarker {
            producer_id,
            producer_epoch: 0,
            coordinator_epoch: 0,
            is_commit,
            is_epoch_bumped: false,
        };
        self.call::<()>(GroupCall::EndTransaction(marker)).unwrap();
    }

    /// Fetches the offset of partition 0 of `t`.
    fn fetch(&mut self, require_stable: bool) -> Outcome<i64> {
        let topic = OffsetFetchRequestTopics::default().with_name(text("t").into());
        let topics = vec![topic.with_partition_indexes(vec![0])];
        let request = OffsetFetchRequestGroup::default().with_topics(Some(topics));
        let topics: Vec<OffsetFetchResponseTopics> =
            self.call(GroupCall::FetchOffsets(request, require_stable))?;
        let partition = &topics[0].partitions[0];
        let error = KafkaErrorCode::error_of(partition.error_code);
        error.map_or(Ok(partition.committed_offset), Err)
    }
}

fn of_t(offset: i64) -> OffsetCommitRequest {
    commit("", -1, "t", offset)
}

#[test]
fn a_pending_offset_becomes_visible_only_at_its_commit_marker() {
    let mut it = Harness::new(&[]);
    it.commit(of_t(1)).unwrap();
    let size = it.coordinator.memory_size();
    for (is_commit, expected) in [(false, 1), (true, 2)] {
        it.commit_in(7, of_t(2)).unwrap();
        it.end(8, true);
        assert_eq!(it.fetch(false), Ok(1));
        assert_eq!(it.fetch(true), Err(KafkaErrorCode::UNSTABLE_OFFSET_COMMIT));
        assert!(it.coordinator.memory_size() > size);
        it.end(7, is_commit);
        assert_eq!(it.fetch(true), Ok(expected));
        assert_eq!(it.coordinator.memory_size(), size);
    }
}

#[test]
fn classic_members_are_fenced_by_their_generation() {
    let mut it = Harness::new(&[]);
    let by = |id: &str, generation| commit(id, generation, "t", 1);
    for (version, error) in [
        (5, KafkaErrorCode::ILLEGAL_GENERATION),
        (6, KafkaErrorCode::GROUP_ID_NOT_FOUND),
    ] {
        it.api_version = version;
        assert_eq!(it.commit_in(7, by("a", 1)), Err(error));
    }
    assert_eq!(it.state(), "absent");
    let (id, token) = it.start_join();
    it.joined(token);
    assert_eq!(
        it.commit_in(7, by(&id, 0)),
        Err(KafkaErrorCode::ILLEGAL_GENERATION)
    );
    assert_eq!(
        it.commit_in(7, by("a", 1)),
        Err(KafkaErrorCode::UNKNOWN_MEMBER_ID)
    );
    assert_eq!(it.fetch(true), Ok(-1));
    assert_eq!(
        it.commit(by(&id, 1)),
        Err(KafkaErrorCode::REBALANCE_IN_PROGRESS)
    );
    assert_eq!(it.commit_in(7, by(&id, 1)), Ok(()));
    assert_eq!(it.commit_in(7, by("", -1)), Ok(()));
}

#[test]
fn consumer_members_are_fenced_by_their_epoch() {
    let mut it = Harness::new(&[]);
    let (epoch, _) = it.beat(beat("a", 0, &[])).unwrap();
    it.api_version = 3;
    let by = |id: &str, epoch| commit(id, epoch, "t", 1);
    assert_eq!(
        it.commit_in(7, by("a", epoch + 1)),
        Err(KafkaErrorCode::STALE_MEMBER_EPOCH)
    );
    assert_eq!(
        it.commit_in(7, by("b", epoch)),
        Err(KafkaErrorCode::UNKNOWN_MEMBER_ID)
    );
    assert_eq!(it.commit_in(7, by("a", epoch)), Ok(()));
    assert_eq!(it.commit_in(7, by("", -1)), Ok(()));
}

#[test]
fn a_pending_offset_keeps_its_partition_and_group_from_expiring() {
    let mut it = Harness::new(&[
        "offsets.retention.minutes=1",
        "offsets.retention.check.interval.ms=1000",
    ]);
    it.commit(of_t(1)).unwrap();
    it.commit_in(7, of_t(2)).unwrap();
    it.pass(120_000);
    it.end(7, false);
    assert_eq!(it.fetch(true), Ok(1));
    it.pass(1000);
    assert_eq!(it.state(), "absent");
}

#[test]
fn a_commit_marker_does_not_restore_the_offset_of_a_deleted_topic() {
    let mut it = Harness::new(&[]);
    it.commit_in(7, of_t(2)).unwrap();
    it.delete_topic(T);
    it.create_topic("t", TopicId([2; 16]), 1);
    assert_eq!(it.log.last().unwrap().value, None);
    it.end(7, true);
    assert_eq!(it.fetch(true), Ok(-1));
}

#[test]
fn at_the_memory_limit_one_transaction_can_advance_an_existing_offset() {
    let mut it = Harness::new(&["group.coordinator.memory.bytes=1048576"]);
    it.commit(of_t(1)).unwrap();
    let rejected = (0..10_000).find_map(|id| Some((id, it.commit_in(id, of_t(2)).err()?)));
    let (count, error) = rejected.unwrap();
    assert_eq!(error, KafkaErrorCode::INVALID_COMMIT_OFFSET_SIZE);
    assert!(it.coordinator.memory_size() < (1 << 20) + 1024);
    (0..count).for_each(|id| it.end(id, false));
    it.create_topic("wide", TopicId([2; 16]), 10_000);
    let is_full = (0..10_000).any(|partition| {
        let mut request = commit("", -1, "wide", 1);
        request.topics[0].partitions[0].partition_index = partition;
        it.commit(request).is_err()
    });
    assert!(is_full);
    assert_eq!(it.commit_in(7, of_t(3)), Ok(()));
    assert_eq!(
        it.commit_in(8, of_t(4)),
        Err(KafkaErrorCode::INVALID_COMMIT_OFFSET_SIZE)
    );
}

/// An entry of the log: a record's index with its transaction, or a marker.
enum Entry {
    Record(usize, Option<ProducerId>),
    Marker(ProducerId, bool),
}

fn reload(it: &mut Harness, entries: &[Entry]) {
    let mut loader = it.loader();
    for entry in entries {
        match *entry {
            Entry::Marker(id, is_commit) => loader.end_transaction(id, is_commit),
            Entry::Record(index, transaction) => {
                let (key, value) = (&it.log[index].key[..], it.log[index].value.as_deref());
                let record = StoredRecord {
                    offset: 0,
                    transaction,
                    key,
                    value,
                };
                loader.replay(record).unwrap();
            }
        }
    }
    it.coordinator = loader.finish(it.now, Arc::new(it.image.clone()), &mut Output::default());
}

#[test]
fn the_last_committed_record_wins_across_deletions_and_reloads() {
    for seed in 0..100 {
        let (mut random, mut it) = (fastrand::Rng::with_seed(seed), Harness::new(&[]));
        // The offsets written since the last deletion, each with its open transaction.
        let mut model: Vec<(i64, Option<ProducerId>)> = Vec::new();
        let mut entries = Vec::new();
        for offset in 0..60 {
            let (id, written, mut transaction) = (random.i64(0..3), it.log.len(), None);
            match random.u8(..12) {
                0 | 1 => {
                    it.commit(of_t(offset)).unwrap();
                    model.push((offset, None));
                }
                2..=5 => {
                    it.commit_in(id, of_t(offset)).unwrap();
                    transaction = Some(id);
                    model.push((offset, transaction));
                }
                6..=9 => {
                    let is_commit = random.bool();
                    it.end(id, is_commit);
                    entries.push(Entry::Marker(id, is_commit));
                    model.retain(|(_, of)| is_commit || *of != Some(id));
                    for (_, of) in &mut model {
                        of.take_if(|of| *of == id);
                    }
                }
                10 if it.call::<()>(GroupCall::Delete).is_ok() => model.clear(),
                _ => reload(&mut it, &entries),
            }
            entries.extend((written..it.log.len()).map(|at| Entry::Record(at, transaction)));
            let committed = model.iter().rfind(|(_, of)| of.is_none());
            assert_eq!(
                it.fetch(false),
                Ok(committed.map_or(-1, |it| it.0)),
                "{seed}"
            );
            let is_pending = model.iter().any(|(_, of)| of.is_some());
            assert_eq!(it.fetch(true).is_err(), is_pending, "seed {seed}");
        }
    }
}
