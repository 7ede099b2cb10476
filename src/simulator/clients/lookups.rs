//! Checks offset lookups by timestamp and by leader epoch against the records that were read.

use ringlog_client::client::{Admin, ClientError, OffsetSpec};
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use ringlog_protocol::messages::{OffsetForLeaderEpochRequest, TopicName};
use ringlog_protocol::types::{PartitionIndex, TopicId};

use super::cast::Cast;
use super::inspector::Read;
use crate::checker::Invariant;
use crate::tiering::TieringEvent;
use crate::wire::Wire;

const OFFSET_FOR_LEADER_EPOCH_VERSION: i16 = 4;

/// Checks that a lookup of a record's timestamp finds the first record at or after it.
pub(super) async fn by_time(
    cast: &Cast,
    admin: &Admin,
    topic_id: TopicId,
    (name, partition): (&str, PartitionIndex),
    read: &Read,
) -> Result<(), ClientError> {
    if read.times.is_empty() {
        return Ok(());
    }
    let (_, wanted) = read.times[cast.ledger.below(read.times.len() as u64) as usize];
    let first = read.times.iter().find(|(_, time)| *time >= wanted);
    let expected = first.map(|(offset, _)| *offset);
    let asked = [(partition, OffsetSpec::Timestamp(wanted))];
    let found = admin.list_offsets(name, &asked).await?[0];
    if found == expected {
        if let (Some(store), Some(offset)) = (&cast.ledger.store, found) {
            store.count_if_remote(TieringEvent::RemoteLookup, (name, partition), offset);
        }
        return Ok(());
    }
    let earliest = [(partition, OffsetSpec::Earliest)];
    // Retention may have deleted the record meanwhile.
    if admin.list_offsets(name, &earliest).await?[0] <= expected {
        let fault = Invariant::Answers.broken(format!(
            "the first offset at or after timestamp {wanted} is {found:?}, expected {expected:?}"
        ));
        let fault = cast
            .ledger
            .topics
            .borrow()
            .named(topic_id, partition, fault);
        cast.ledger.violated(fault);
    }
    Ok(())
}

/// Reports a response that contradicts the records read, unless they may have been deleted since.
fn wrong(cast: &Cast, topic_id: TopicId, partition: PartitionIndex, text: String) {
    let mut topics = cast.ledger.topics.borrow_mut();
    let checker = topics.partition_mut(topic_id, partition);
    if !checker.is_ok_and(|checker| checker.may_be_deleted()) {
        let fault = Invariant::Answers.broken(text);
        let fault = topics.named(topic_id, partition, fault);
        cast.ledger.violated(fault);
    }
}

/// The epoch of a batch that was read ends where the next one begins, or with the log.
pub(super) async fn by_epoch(
    cast: &Cast,
    topic_id: TopicId,
    (name, partition): (&str, PartitionIndex),
    read: &Read,
) {
    if read.epochs.is_empty() {
        return;
    }
    let (_, wanted) = read.epochs[cast.ledger.below(read.epochs.len() as u64) as usize];
    let next = read.epochs.iter().find(|(_, epoch)| *epoch > wanted);
    let Ok(mut wire) = Wire::connect(&cast.reactor, cast.ledger.scenario.address).await else {
        return;
    };
    let asked = OffsetForLeaderPartition::default()
        .with_partition(partition)
        .with_leader_epoch(wanted);
    let topic = OffsetForLeaderTopic::default()
        .with_topic(TopicName(StrBytes::from_string(name.to_owned())))
        .with_partitions(vec![asked]);
    let request = OffsetForLeaderEpochRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![topic]);
    let reply = wire.call(OFFSET_FOR_LEADER_EPOCH_VERSION, &request).await;
    wire.close();
    let Some(Ok(response)) = cast.ledger.check(reply) else {
        return;
    };
    let parts = response.topics.iter().flat_map(|topic| &topic.partitions);
    let found: Vec<_> = parts
        .map(|part| (part.error_code, part.leader_epoch, part.end_offset))
        .collect();
    let is_right = match (&found[..], next) {
        (&[(0, epoch, end)], Some((next, _))) => epoch == wanted && end == *next,
        // More may have come since.
        (&[(0, epoch, end)], None) => epoch == wanted && end >= read.offsets.end,
        _ => false,
    };
    if !is_right {
        let text =
            format!("epoch {wanted} ends at {found:?}, but the next epoch starts at {next:?}");
        wrong(cast, topic_id, partition, text);
    }
}
